//! Byte streams on a link, and between servers. The opener sends a request, and the other end consents or refuses.

use super::{ANSWER_TIMEOUT, frames};
use coracle_client::token_bucket::{Rate, TokenBucket};
use futures::future::BoxFuture;
use quinn::{Connection, RecvStream, SendStream, VarInt};
use serde::{Deserialize, Serialize};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The consent may queue behind a download on a slow link.
const CONSENT_TIMEOUT: Duration = Duration::from_secs(20);

pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// `shutdown` ends the writing half cleanly. A drop without it causes an error at the other end.
pub type Stream = Box<dyn ByteStream>;

/// Serves a stream until it ends.
pub(crate) type Handler = Arc<dyn Fn(Stream) -> BoxFuture<'static, ()> + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StreamKind {
    /// From the hub to the site's API.
    Api,
    /// From a site to the hub's release channel.
    Channel,
    /// Of a later version.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OpenError {
    #[error("the hub has no such site")]
    UnknownSite,
    #[error("the site is not approved")]
    NotApproved,
    #[error("the site is not connected to the hub")]
    NotConnected,
    #[error("several clusters are connected with the site's key")]
    Ambiguous,
    #[error("the other end of the link does not offer this")]
    Unsupported,
    #[error("too many streams are open between site and hub")]
    Busy,
    #[error("the link between site and hub does not answer")]
    #[serde(other)]
    Broken,
}

/// Sends the request and waits for the consent.
pub(crate) async fn request(
    mut stream: Stream,
    request: &impl Serialize,
) -> Result<Stream, OpenError> {
    let exchange = async {
        frames::write(&mut stream, request).await?;
        frames::read::<Result<(), OpenError>>(&mut stream).await
    };
    match timeout(CONSENT_TIMEOUT, exchange).await {
        Ok(Ok(consent)) => consent.map(|()| stream),
        _ => Err(OpenError::Broken),
    }
}

/// Answers a request. Returns the value if the stream goes on.
pub(crate) async fn consent<T>(stream: &mut Stream, decision: Result<T, OpenError>) -> Option<T> {
    let answer = decision.as_ref().map(|_| ()).map_err(|error| *error);
    frames::write(stream, &answer).await.ok()?;
    if answer.is_err() {
        stream.shutdown().await.ok()?;
    }
    decision.ok()
}

pub(crate) async fn open(connection: &Connection, kind: StreamKind) -> Result<Stream, OpenError> {
    let opened = timeout(ANSWER_TIMEOUT, connection.open_bi())
        .await
        .map_err(|_| OpenError::Busy)?;
    let (send, receive) = opened.map_err(|_| OpenError::NotConnected)?;
    request(LinkStream::boxed(send, receive), &kind).await
}

/// The streams that the other end may open. Further ones wait.
#[derive(Clone, Copy)]
pub(crate) struct StreamLimits {
    pub open_max: u32,
    pub rate: Rate,
}

/// Serves the streams that the other end opens, until the connection ends. Dropping the future ends them all.
pub(crate) async fn accept_all(
    connection: &Connection,
    limits: StreamLimits,
    find_handler: Arc<dyn Fn(StreamKind) -> Result<Handler, OpenError> + Send + Sync>,
) {
    let started = Instant::now();
    let mut bucket = TokenBucket::default();
    let mut tasks = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = connection.accept_bi(), if tasks.len() < limits.open_max as usize => accepted,
            Some(_) = tasks.join_next() => continue,
        };
        let Ok((send, receive)) = accepted else {
            return;
        };
        while !bucket.take(limits.rate, started.elapsed()) {
            sleep(limits.rate.interval).await;
        }

        let mut stream = LinkStream::boxed(send, receive);
        let find_handler = find_handler.clone();
        tasks.spawn(coracle_containment::task(
            "stream of a hub link",
            async move {
                if let Ok(Ok(kind)) = timeout(CONSENT_TIMEOUT, frames::read(&mut stream)).await
                    && let Some(handler) = consent(&mut stream, find_handler(kind)).await
                {
                    handler(stream).await;
                }
            },
        ));
    }
}

struct LinkStream {
    send: SendStream,
    receive: RecvStream,
    is_finished: bool,
}

impl LinkStream {
    fn boxed(send: SendStream, receive: RecvStream) -> Stream {
        // The control stream goes first.
        let _ = send.set_priority(-1);
        Box::new(LinkStream {
            send,
            receive,
            is_finished: false,
        })
    }
}

impl Drop for LinkStream {
    fn drop(&mut self) {
        if !self.is_finished {
            let _ = self.send.reset(VarInt::from_u32(0));
        }
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.receive), context, buffer)
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send), context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_finished = true;
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), context)
    }
}
