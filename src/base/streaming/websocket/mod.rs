//! The server's end of a WebSocket, which takes messages of any length in bounded memory. Client libraries send a whole
//! file as one message, and tungstenite would collect all of it.

mod splitter;

pub use splitter::{Framing, Splitter};
pub use tokio_tungstenite::tungstenite::Message;

use axum::body::Body;
use axum::extract::{FromRequestParts, WebSocketUpgrade};
use bytes::BytesMut;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, Join, ReadBuf, ReadHalf, WriteHalf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

const READ_BUFFER_BYTES: usize = 8 * 1024;
const WRITE_BUFFER_BYTES_MAX: usize = 128 * 1024;

pub type WebSocket = WebSocketStream<Join<SplitReader, WriteHalf<TokioIo<Upgraded>>>>;

/// A valid request for a WebSocket.
pub struct Upgrade {
    connection: OnUpgrade,
    response: Response<Body>,
    /// Empty if the client has named none.
    pub protocol: String,
}

impl Upgrade {
    /// Chooses one of `protocols`, in order of preference. The empty one is for clients that name none.
    pub async fn negotiate(request: Request<Body>, protocols: &[&'static str]) -> Option<Upgrade> {
        let (mut head, _) = request.into_parts();
        let connection = head.extensions.get::<OnUpgrade>()?.clone();
        let named = protocols.iter().copied().filter(|name| !name.is_empty());
        let checked = WebSocketUpgrade::from_request_parts(&mut head, &()).await;
        let checked = checked.ok()?.protocols(named);

        let key = head.headers.get(header::SEC_WEBSOCKET_KEY)?;
        let mut response = Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(header::CONNECTION, "upgrade")
            .header(header::UPGRADE, "websocket")
            .header(
                header::SEC_WEBSOCKET_ACCEPT,
                derive_accept_key(key.as_bytes()),
            );
        let protocol = checked.selected_protocol();
        if let Some(protocol) = protocol {
            response = response.header(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        } else if head.headers.contains_key(header::SEC_WEBSOCKET_PROTOCOL)
            || !protocols.contains(&"")
        {
            return None;
        }

        Some(Upgrade {
            connection,
            response: response.body(Body::empty()).ok()?,
            protocol: protocol
                .map_or(Ok(""), HeaderValue::to_str)
                .ok()?
                .to_owned(),
        })
    }

    /// Returns the response, after which `serve` runs as a task.
    pub fn accept<F>(
        self,
        framing: Framing,
        serve: impl FnOnce(WebSocket) -> F + Send + 'static,
    ) -> Response<Body>
    where
        F: Future<Output = ()> + Send,
    {
        tokio::spawn(async move {
            match self.connection.await {
                Ok(connection) => serve(open(connection, framing).await).await,
                Err(error) => tracing::debug!(%error, "the connection was not upgraded"),
            }
        });
        self.response
    }
}

async fn open(connection: Upgraded, framing: Framing) -> WebSocket {
    let (connection, writer) = tokio::io::split(TokioIo::new(connection));
    let reader = SplitReader {
        connection,
        splitter: Splitter::new(framing),
        input: BytesMut::new(),
        output: BytesMut::new(),
    };
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        // Write immediately.
        .write_buffer_size(0)
        .max_write_buffer_size(WRITE_BUFFER_BYTES_MAX);
    WebSocketStream::from_raw_socket(tokio::io::join(reader, writer), Role::Server, Some(config))
        .await
}

/// A close frame with the code for a normal end, so that the client does not report a broken connection.
pub fn normal_close() -> Message {
    Message::Close(Some(CloseFrame {
        code: CloseCode::Normal,
        reason: "".into(),
    }))
}

/// Reads a connection through a [`Splitter`].
pub struct SplitReader {
    connection: ReadHalf<TokioIo<Upgraded>>,
    splitter: Splitter,
    input: BytesMut,
    output: BytesMut,
}

impl AsyncRead for SplitReader {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.output.is_empty() {
            let mut read = ReadBuf::new(buffer.initialize_unfilled());
            ready!(Pin::new(&mut this.connection).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            this.input.extend_from_slice(read.filled());
            this.splitter.split(&mut this.input, &mut this.output)?;
        }

        let count = this.output.len().min(buffer.remaining());
        buffer.put_slice(&this.output.split_to(count));
        Poll::Ready(Ok(()))
    }
}
