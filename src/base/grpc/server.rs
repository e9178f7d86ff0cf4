//! Answers calls.

use crate::authority::copy_with_valid_authority;
use crate::frames::{self, Reader};
use crate::status::{Code, Status};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

/// Maximum number of connections. Clients of a kubelet are the plugins of one node, each with one.
const CONNECTIONS_MAX: usize = 64;
/// Maximum number of concurrent calls of a connection.
const CALLS_MAX: u32 = 16;
/// Bytes of a connection that the server has not read yet.
const COPY_BYTES: usize = 16 * 1024;
/// Delay after an error. Usually the process is out of file descriptors, until connections close.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// A call: its method, such as `/v1beta1.Registration/Register`, and its message.
#[derive(Debug)]
pub struct Request {
    pub method: String,
    message: Bytes,
}

impl Request {
    pub fn message<M: Message + Default>(&self) -> Result<M, Status> {
        frames::decode(self.message.clone())
    }

    /// The answer to a method that the server does not have.
    pub fn unimplemented(&self) -> Status {
        let text = format!("unknown method {}", self.method);
        Status::new(Code::Unimplemented, text)
    }
}

type Frames = BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

/// The answer to a call.
pub struct Reply(Frames);

impl Reply {
    pub fn message(message: &impl Message) -> Reply {
        let frame = Ok(Frame::data(frames::encode(message)));
        Reply(futures::stream::iter([frame, Ok(trailers(None))]).boxed())
    }

    /// Any number of messages. An error ends the call.
    pub fn stream<M: Message + 'static>(
        messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
    ) -> Reply {
        // `None` stands for the end.
        let messages = messages.map(Some).chain(futures::stream::iter([None]));
        let frames = messages.scan(false, |is_over, message| {
            let frame = match message {
                _ if *is_over => None,
                Some(Ok(message)) => Some(Frame::data(frames::encode(&message))),
                Some(Err(status)) => Some(trailers(Some(&status))),
                None => Some(trailers(None)),
            };
            *is_over = frame.as_ref().is_none_or(Frame::is_trailers);
            std::future::ready(frame.map(Ok))
        });
        Reply(frames.boxed())
    }
}

fn trailers(error: Option<&Status>) -> Frame<Bytes> {
    let headers = error.map_or_else(
        || Status::new(Code::Ok, "").to_headers(),
        Status::to_headers,
    );
    Frame::trailers(headers)
}

/// Answers the calls that arrive at `listener` with `answer` until the future is dropped, which closes all connections.
pub async fn serve<A, F>(listener: UnixListener, answer: A)
where
    A: Fn(Request) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<Reply, Status>> + Send + 'static,
{
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = tokio::task::JoinSet::new();
    // The semaphore is never closed.
    while let Ok(place) = room.clone().acquire_owned().await {
        match listener.accept().await {
            Ok((socket, _)) => {
                let answer = answer.clone();
                connections.spawn(async move {
                    serve_connection(socket, answer).await;
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!("cannot accept a gRPC connection: {error}");
                tokio::time::sleep(ERROR_DELAY).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn serve_connection<A, F>(socket: UnixStream, answer: A)
where
    A: Fn(Request) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<Reply, Status>> + Send + 'static,
{
    let service = service_fn(move |request: http::Request<Incoming>| {
        let answer = answer.clone();
        async move {
            let reply = answer_http(request, answer).await;
            let mut response = match reply {
                Ok(Reply(frames)) => Response::new(StreamBody::new(frames)),
                Err(status) => {
                    let mut response =
                        Response::new(StreamBody::new(futures::stream::empty().boxed()));
                    *response.headers_mut() = status.to_headers();
                    response
                }
            };
            let grpc = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(header::CONTENT_TYPE, grpc);
            Ok::<_, Infallible>(response)
        }
    });
    let (requests, responses) = socket.into_split();
    let (valid, copy) = tokio::io::duplex(COPY_BYTES);
    let copying = async {
        // Its end closes `copy`, so that the server sees the end of the connection.
        let _ = copy_with_valid_authority(requests, copy).await;
        std::future::pending::<Infallible>().await
    };
    let serving = http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(CALLS_MAX)
        .serve_connection(TokioIo::new(tokio::io::join(valid, responses)), service);
    let served = tokio::select! {
        served = serving => served,
        never = copying => match never {},
    };
    if let Err(error) = served {
        tracing::debug!("a gRPC connection failed: {error}");
    }
}

async fn answer_http<A, F>(request: http::Request<Incoming>, answer: A) -> Result<Reply, Status>
where
    A: Fn(Request) -> F,
    F: Future<Output = Result<Reply, Status>>,
{
    let method = request.uri().path().to_string();
    let timeout = timeout(request.headers());
    let answered = async {
        let mut reader = Reader::new(request.into_body(), crate::MESSAGE_BYTES_MAX);
        let message = reader.next().await?;
        let message =
            message.ok_or_else(|| Status::new(Code::Internal, "the request has no message"))?;
        answer(Request { method, message }).await
    };
    match timeout {
        Some(timeout) => tokio::time::timeout(timeout, answered)
            .await
            .unwrap_or_else(|_| Err(Status::new(Code::DeadlineExceeded, "too late"))),
        None => answered.await,
    }
}

/// The client's deadline: up to 8 digits and a unit.
fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let value: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(value.checked_mul(3600)?),
        "M" => Duration::from_secs(value.checked_mul(60)?),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    })
}
