//! Calls a server.

use crate::frames::{self, MESSAGE_BYTES_MAX, Reader};
use crate::status::{Code, Status};
use bytes::Bytes;
use http::{Method, header};
use http_body_util::Full;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;

/// gRPC allows 8 digits.
const TIMEOUT_MS_MAX: u128 = 99_999_999;
/// Flow control windows, and so the bytes that a server can make us buffer. The least is HTTP/2's initial size (RFC 9113,
/// section 6.9.2).
const WINDOW_BYTES_MIN: u32 = 65_535;
const WINDOW_BYTES_MAX: u32 = 2 << 20;

/// A connection to a server. It closes with the last clone, and with the last [`Messages`] of its calls. It does not
/// reconnect: for rare calls, connect each time.
#[derive(Clone)]
pub struct Client {
    sender: SendRequest<Full<Bytes>>,
    authority: Arc<str>,
    user_agent: Option<&'static str>,
    message_bytes_max: usize,
    _connection: Arc<AbortOnDropHandle<()>>,
}

impl Client {
    /// Connects to the socket `path`. Whether a gRPC server is behind it shows with the first call.
    pub async fn connect(path: &Path) -> Result<Client, Status> {
        // Does not wait: a Unix socket refuses at once, and also if its backlog is full.
        let connected = match UnixStream::connect(path).await {
            Ok(stream) => Client::over(stream, "localhost", MESSAGE_BYTES_MAX).await,
            Err(error) => Err(Status::unavailable(&error)),
        };
        connected.map_err(|mut status| {
            status.message = format!("cannot connect to {}: {}", path.display(), status.message);
            status
        })
    }

    /// Speaks HTTP/2 over `stream` to the host `authority`. Refuses messages longer than `message_bytes_max`.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        authority: &str,
        message_bytes_max: usize,
    ) -> Result<Client, Status> {
        let window = u32::try_from(message_bytes_max).unwrap_or(u32::MAX);
        let window = window.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(window)
            .initial_connection_window_size(window)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| Status::unavailable(&error))?;
        let connection = tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(Client {
            sender,
            authority: authority.into(),
            user_agent: None,
            message_bytes_max,
            _connection: Arc::new(AbortOnDropHandle::new(connection)),
        })
    }

    pub fn with_user_agent(mut self, user_agent: &'static str) -> Client {
        self.user_agent = Some(user_agent);
        self
    }

    /// A unary call. `method` is a path: `/v1beta1.DevicePlugin/Allocate`.
    pub async fn call<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        timeout: Duration,
    ) -> Result<M, Status> {
        let answered = async {
            let mut messages: Messages<M> = self.send(method, request, Some(timeout)).await?;
            let message = messages.next().await?;
            let message = message
                .ok_or_else(|| Status::new(Code::Internal, "the response has no message"))?;
            // The status comes after the message.
            messages.next().await?;
            Ok(message)
        };
        tokio::time::timeout(timeout, answered)
            .await
            .unwrap_or_else(|_| {
                let text = format!("no answer within {timeout:?}");
                Err(Status::new(Code::DeadlineExceeded, text))
            })
    }

    /// A call that is answered with any number of messages, without a deadline. Waits for the server's headers, which
    /// many servers send only with the first message.
    pub async fn stream<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<Messages<M>, Status> {
        self.send(method, request, None).await
    }

    async fn send<M>(
        &self,
        method: &str,
        request: &impl Message,
        timeout: Option<Duration>,
    ) -> Result<Messages<M>, Status> {
        let mut http = http::Request::builder()
            .method(Method::POST)
            .uri(format!("http://{}{method}", self.authority))
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers");
        if let Some(user_agent) = self.user_agent {
            http = http.header(header::USER_AGENT, user_agent);
        }
        if let Some(timeout) = timeout {
            let milliseconds = timeout.as_millis().min(TIMEOUT_MS_MAX);
            http = http.header("grpc-timeout", format!("{milliseconds}m"));
        }
        let http = http
            .body(Full::new(frames::encode(request)))
            .map_err(|error| Status::new(Code::Internal, error.to_string()))?;
        let sent = self.sender.clone().send_request(http).await;
        let response = sent.map_err(|error| Status::unavailable(&error))?;
        match Status::from_headers(response.headers()) {
            Some(status) if status.code != Code::Ok => return Err(status),
            None if response.status() != http::StatusCode::OK => {
                return Err(Status::from_http(response.status()));
            }
            _ => {}
        }
        Ok(Messages {
            has_status: response.headers().contains_key("grpc-status"),
            reader: Reader::new(response.into_body(), self.message_bytes_max),
            _client: self.clone(),
            _message: PhantomData,
        })
    }
}

/// The messages that answer a call. Dropping it cancels the call.
pub struct Messages<M> {
    reader: Reader,
    /// The headers have the status already, because there is no message.
    has_status: bool,
    _client: Client,
    _message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Messages<M> {
    /// The next message; `None` after the server ended the call without an error.
    pub async fn next(&mut self) -> Result<Option<M>, Status> {
        if let Some(message) = self.reader.next().await? {
            return frames::decode(message).map(Some);
        }
        let trailers = self.reader.trailers.as_ref();
        match trailers.and_then(Status::from_headers) {
            Some(status) if status.code != Code::Ok => Err(status),
            None if !self.has_status => {
                Err(Status::new(Code::Internal, "the response has no status"))
            }
            _ => Ok(None),
        }
    }
}
