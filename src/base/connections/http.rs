//! Serves a connection of HTTP/1.1 or HTTP/2, with or without TLS, with limits and graceful shutdown.

use super::header_timer::HeaderTimer;
use super::lingering;
use axum::body::{Body, HttpBody};
use futures::stream::{FuturesUnordered, StreamExt};
use http::{Method, Request, Response, Version, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Time for the TLS handshake and for the headers of a request. Slower clients are gone or hostile.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// HTTP/2 pings also detect dead peers behind a proxy, where TCP keepalive only reaches the proxy.
const PING_INTERVAL: Duration = Duration::from_mins(1);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Time to answer running requests when the client's access ends. One of them may be the reason, and may need several
/// writes on a slow disk: the removal of the node whose certificate the client uses.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// At a stop, a connection younger than this may still send its first request. Clients repeat a request only on a
/// connection that they have used before.
const FIRST_REQUEST_TIME: Duration = Duration::from_millis(500);
const FIRST_REQUEST_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The unread rest of a request's body that is discarded: twenty times the largest that the API takes. Beyond it, only clients
/// that read while they send get their answer.
const DISCARDED_BYTES_MAX: usize = 64 << 20;

/// Limits per connection.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimits {
    /// Maximum number of concurrent HTTP/2 streams.
    pub streams_max: u32,
    /// Maximum size in bytes and number of headers of a request; `None`: the defaults of hyper. The size also
    /// limits how much of each response is buffered for a slow client.
    pub head: Option<(usize, usize)>,
    /// Time for running requests to finish when the node stops.
    pub drain: Duration,
    /// The clients are those of any web site. They get header names with capitals, on which small devices rely, and no
    /// HTTP/2 pings, which a paused download cannot answer. The handler itself enables [`lingering`].
    pub is_web_proxy: bool,
}

/// Why the server closed a connection.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    #[error("TLS handshake failed: {0}")]
    Handshake(#[source] std::io::Error),
    #[error("TLS handshake timed out")]
    SlowHandshake,
    #[error("no request arrived in time")]
    NoRequest,
    #[error("the client's access ended")]
    AccessEnded,
    #[error("{0}")]
    Protocol(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Accepts TLS. The result has the client's certificate if it sent one.
pub async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    socket: S,
    tls: Arc<ServerConfig>,
) -> Result<TlsStream<S>, CloseReason> {
    let accepting = TlsAcceptor::from(tls).accept(socket);
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await;
    accepted
        .map_err(|_| CloseReason::SlowHandshake)?
        .map_err(CloseReason::Handshake)
}

/// Runs each HTTP/2 stream as a task whose panic ends only that stream.
#[derive(Clone)]
struct StreamExecutor;

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        tokio::spawn(coracle_containment::task("connection", stream));
    }
}

/// The answer to HEAD has no content (RFC 9110, section 9.3.2). hyper ensures that only for HTTP/1.
fn remove_body(response: &mut Response<Body>) {
    let body = std::mem::take(response.body_mut());
    if let Some(length @ 1..) = body.size_hint().exact() {
        let header = response.headers_mut().entry(header::CONTENT_LENGTH);
        header.or_insert(length.into());
    }
}

/// Answers requests with `answer` until the client closes the connection, `outstayed` completes, or `stop`. After
/// `outstayed`, running requests are still answered, but watches and other long responses end.
pub async fn serve<F>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    limits: ConnectionLimits,
    answer: impl Fn(Request<Body>) -> F,
    outstayed: impl Future<Output = ()>,
    stop: CancellationToken,
) -> Result<(), CloseReason>
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let has_asked = AtomicBool::new(false);
    let unanswered = TaskTracker::new();
    let service = hyper::service::service_fn(|request: Request<Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        let is_http2_head =
            request.method() == Method::HEAD && request.version() == Version::HTTP_2;
        let mut request = request.map(|body| {
            // An empty body needs no allocation.
            if body.is_end_stream() {
                Body::empty()
            } else {
                Body::new(body)
            }
        });
        if !limits.is_web_proxy {
            lingering::enable(&mut request, DISCARDED_BYTES_MAX, || ());
        }
        let answering = answer(request);
        let counted = unanswered.token();
        async move {
            let mut response = answering.await;
            if is_http2_head {
                remove_body(&mut response);
            }
            drop(counted);
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = auto::Builder::new(StreamExecutor);
    let mut http1 = builder.http1();
    http1
        .timer(HeaderTimer::default())
        .title_case_headers(limits.is_web_proxy)
        .header_read_timeout(HEADER_TIMEOUT);
    if let Some((bytes, headers)) = limits.head {
        http1.max_buf_size(bytes).max_headers(headers);
    }
    let mut http2 = builder.http2();
    http2
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .keep_alive_interval((!limits.is_web_proxy).then_some(PING_INTERVAL))
        .keep_alive_timeout(PING_TIMEOUT);
    if let Some((bytes, _)) = limits.head {
        http2.max_header_list_size(u32::try_from(bytes).unwrap_or(u32::MAX));
        http2.max_send_buf_size(bytes);
    }
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(serving);
    // hyper's timeout for headers covers only HTTP/1.
    let silent = async {
        tokio::time::sleep(HEADER_TIMEOUT).await;
        if has_asked.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    let first_request_due = Instant::now() + FIRST_REQUEST_TIME;
    let stopped = async {
        stop.cancelled().await;
        while !has_asked.load(Ordering::Relaxed) && Instant::now() < first_request_due {
            tokio::time::sleep(FIRST_REQUEST_POLL_INTERVAL).await;
        }
    };
    // The set polls these only when one of them wakes, and not for each request.
    let mut interrupted = FuturesUnordered::from_iter([async {
        tokio::select! {
            () = silent => Some(CloseReason::NoRequest),
            () = outstayed => Some(CloseReason::AccessEnded),
            () = stopped => None,
        }
    }]);
    let reason = tokio::select! {
        result = serving.as_mut() => return result.map_err(CloseReason::Protocol),
        Some(reason) = interrupted.next() => reason,
    };
    match reason {
        Some(CloseReason::AccessEnded) => {
            serving.as_mut().graceful_shutdown();
            let answered = async {
                unanswered.close();
                let _ = tokio::time::timeout(LAST_ANSWER_TIMEOUT, unanswered.wait()).await;
                // The answer still has to be sent.
                tokio::time::sleep(limits.drain).await;
            };
            tokio::select! {
                _ = serving.as_mut() => {}
                () = answered => {}
            }
            Err(CloseReason::AccessEnded)
        }
        Some(reason) => Err(reason),
        None => {
            serving.as_mut().graceful_shutdown();
            // Streams that are still open after the drain time are closed.
            let drained = tokio::time::timeout(limits.drain, serving.as_mut()).await;
            drained.unwrap_or(Ok(())).map_err(CloseReason::Protocol)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::body::Frame;
    use std::pin::Pin;
    use std::task::{Context, Poll};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Reads until the end of a response without a body.
    async fn read_response(client: &mut tokio::io::DuplexStream) -> String {
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            let byte = client.read_u8().await;
            response.push(byte.expect("the server closed the connection"));
        }
        String::from_utf8(response).unwrap()
    }

    #[tokio::test]
    async fn connections_outlive_requests_that_are_refused_unread() {
        let (mut client, server) = tokio::io::duplex(1024);
        let limits = ConnectionLimits {
            streams_max: 10,
            head: None,
            drain: Duration::ZERO,
            is_web_proxy: false,
        };
        let answer = |_: Request<Body>| async {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = http::StatusCode::FORBIDDEN;
            response
        };
        let stop = CancellationToken::new();
        tokio::spawn(serve(server, limits, answer, std::future::pending(), stop));
        for _ in 0..3 {
            let head = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\n";
            client.write_all(head).await.unwrap();
            // The body comes later than the headers, when the handler has already answered.
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            client.write_all(b"body").await.unwrap();
            assert!(read_response(&mut client).await.starts_with("HTTP/1.1 403"));
        }
    }

    /// The client reads only after it has sent everything, as Python's does.
    #[tokio::test]
    async fn a_large_body_is_discarded_up_to_a_limit() {
        for (bytes, is_taken) in [(7 << 20, true), (2 * DISCARDED_BYTES_MAX, false)] {
            let (mut client, server) = tokio::io::duplex(1 << 20);
            let limits = ConnectionLimits {
                streams_max: 10,
                head: None,
                drain: Duration::ZERO,
                is_web_proxy: false,
            };
            let answer = |_: Request<Body>| async { Response::new(Body::empty()) };
            let stop = CancellationToken::new();
            tokio::spawn(serve(server, limits, answer, std::future::pending(), stop));

            let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            let sent = client.write_all(&vec![0; bytes]).await;
            assert_eq!(sent.is_ok(), is_taken);
            assert!(read_response(&mut client).await.starts_with("HTTP/1.1 200"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_gets_its_answer_during_a_stop() {
        let (mut client, server) = tokio::io::duplex(1024);
        let limits = ConnectionLimits {
            streams_max: 10,
            head: None,
            drain: Duration::from_secs(1),
            is_web_proxy: false,
        };
        let answer = |_: Request<Body>| async { Response::new(Body::empty()) };
        let stop = CancellationToken::new();
        stop.cancel();
        tokio::spawn(serve(server, limits, answer, std::future::pending(), stop));

        tokio::time::sleep(FIRST_REQUEST_TIME / 2).await;
        let head = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
        client.write_all(head).await.unwrap();

        assert!(read_response(&mut client).await.starts_with("HTTP/1.1 200"));
    }

    #[tokio::test(start_paused = true)]
    async fn each_head_has_its_own_timeout() {
        let (mut client, server) = tokio::io::duplex(1024);
        let limits = ConnectionLimits {
            streams_max: 10,
            head: None,
            drain: Duration::ZERO,
            is_web_proxy: false,
        };
        let answer = |request: Request<Body>| async move {
            if request.uri() == "/slow" {
                tokio::time::sleep(HEADER_TIMEOUT * 2).await;
            }
            Response::new(Body::empty())
        };
        let stop = CancellationToken::new();
        tokio::spawn(serve(server, limits, answer, std::future::pending(), stop));

        for path in ["/", "/", "/slow", "/"] {
            tokio::time::sleep(HEADER_TIMEOUT * 2 / 3).await;
            let head = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            assert!(read_response(&mut client).await.starts_with("HTTP/1.1 200"));
        }

        let started = Instant::now();
        client.write_all(b"GET /").await.unwrap();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(started.elapsed(), HEADER_TIMEOUT);
    }

    #[tokio::test]
    async fn head_over_http2_gets_no_body() {
        let (client, server) = tokio::io::duplex(1024);
        let limits = ConnectionLimits {
            streams_max: 10,
            head: None,
            drain: Duration::ZERO,
            is_web_proxy: false,
        };
        let answer = |_: Request<Body>| async { Response::new(Body::from("ok")) };
        let stop = CancellationToken::new();
        tokio::spawn(serve(server, limits, answer, std::future::pending(), stop));
        let connecting =
            hyper::client::conn::http2::handshake(StreamExecutor, TokioIo::new(client));
        let (mut sender, connection) = connecting.await.unwrap();
        tokio::spawn(connection);

        for (method, expected) in [("HEAD", ""), ("GET", "ok")] {
            let request = Request::builder().method(method).uri("http://a/");
            let request = request.body(Body::empty()).unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!(response.headers()[header::CONTENT_LENGTH], "2");
            let body = axum::body::to_bytes(Body::new(response.into_body()), 10);
            assert_eq!(body.await.unwrap(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_clients_of_a_web_proxy_may_stop_reading() {
        // The preface, empty SETTINGS, and HEADERS for `GET http://a/`.
        const REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
            \0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x41\x01a";

        for is_web_proxy in [false, true] {
            let (mut client, server) = tokio::io::duplex(1024);
            let limits = ConnectionLimits {
                streams_max: 10,
                head: None,
                drain: Duration::ZERO,
                is_web_proxy,
            };
            let answer = |_: Request<Body>| async { Response::new(Body::new(Endless)) };
            client.write_all(REQUEST).await.unwrap();

            let serving = serve(
                server,
                limits,
                answer,
                std::future::pending(),
                CancellationToken::new(),
            );
            let ended = tokio::time::timeout(Duration::from_hours(1), serving).await;
            assert_eq!(ended.is_err(), is_web_proxy);
        }
    }

    /// The body of a watch without events.
    struct Endless;

    impl hyper::body::Body for Endless {
        type Data = hyper::body::Bytes;
        type Error = Infallible;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
            Poll::Pending
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_request_that_ends_the_access_is_answered() {
        // The time until the connection ends, in milliseconds.
        for (path, milliseconds) in [("/own-node", 3000), ("/watch", 500)] {
            let (mut client, server) = tokio::io::duplex(1024);
            let limits = ConnectionLimits {
                streams_max: 10,
                head: None,
                drain: Duration::from_millis(500),
                is_web_proxy: false,
            };
            let end = CancellationToken::new();
            let access = end.clone();
            let answer = move |request: Request<Body>| {
                access.cancel();
                async move {
                    if request.uri() == "/watch" {
                        return Response::new(Body::new(Endless));
                    }
                    tokio::time::sleep(Duration::from_secs(3)).await;
                    Response::new(Body::empty())
                }
            };
            let (stop, started) = (CancellationToken::new(), Instant::now());
            let serving = serve(server, limits, answer, end.cancelled_owned(), stop);
            let serving = tokio::spawn(serving);
            let head = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            assert!(read_response(&mut client).await.starts_with("HTTP/1.1 200"));
            assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
            assert!(matches!(
                serving.await.unwrap(),
                Err(CloseReason::AccessEnded)
            ));
            assert_eq!(started.elapsed(), Duration::from_millis(milliseconds));
        }
    }
}
