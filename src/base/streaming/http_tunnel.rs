//! HTTP/1.1 over a mesh stream between two nodes, client and server side: requests to a node's kubelet.
//!
//! The mesh already authenticates and encrypts the stream. For upgraded connections (exec, attach, port-forward),
//! [`forward`] connects the client's connection with the stream.

use crate::forward::forward;
use axum::body::Body;
use http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// A node that opened a stream but sends no complete request header within this time has lost its connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends one request over `stream`, which serves only this request.
pub async fn send_request(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    mut request: Request<Body>,
) -> Result<Response<Body>, hyper::Error> {
    request
        .headers_mut()
        .insert(header::HOST, HeaderValue::from_static("node"));
    forward(stream, request).await
}

/// Answers requests on `stream` until the other side closes it.
pub async fn serve_requests<F, Answer>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    handle: F,
) where
    F: Fn(Request<Body>) -> Answer,
    Answer: Future<Output = Response<Body>>,
{
    let service = hyper::service::service_fn(|request: Request<Incoming>| {
        let answer = handle(request.map(Body::new));
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let serving = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    if let Err(error) = serving.await {
        tracing::debug!("a stream between nodes ended: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_request_and_its_answer_pass() {
        let (here, there) = tokio::io::duplex(64);
        let serving = tokio::spawn(serve_requests(there, |request| async move {
            let path = request.uri().path().to_owned();
            let body = axum::body::to_bytes(request.into_body(), 1024).await;
            let text = format!("{path} {}", String::from_utf8_lossy(&body.unwrap()));
            let mut response = Response::new(Body::from(text));
            *response.status_mut() = StatusCode::ACCEPTED;
            response
        }));
        let request = Request::post("/exec")
            .body(Body::from("x".repeat(500)))
            .unwrap();
        let response = send_request(here, request).await.unwrap();
        assert_eq!(response.status(), StatusCode::ACCEPTED);
        let body = axum::body::to_bytes(response.into_body(), 1024)
            .await
            .unwrap();
        assert_eq!(body, format!("/exec {}", "x".repeat(500)));
        serving.await.unwrap();
    }

    /// A handler that upgrades the connection and echoes everything.
    async fn echo(mut request: Request<Body>) -> Response<Body> {
        let upgrading = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrading.await.unwrap()));
            tokio::io::copy(&mut from, &mut to).await.unwrap();
            to.shutdown().await.unwrap();
        });
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("echo"));
        response
    }

    #[tokio::test]
    async fn an_upgraded_connection_reaches_the_other_node() {
        let (client, server) = tokio::io::duplex(64);
        // Like an API server that forwards a request to another node's kubelet.
        tokio::spawn(serve_requests(server, |request| async move {
            let (here, there) = tokio::io::duplex(64);
            tokio::spawn(serve_requests(there, echo));
            send_request(here, request).await.unwrap()
        }));
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(client))
            .await
            .unwrap();
        tokio::spawn(connection.with_upgrades());
        let request = Request::get("/exec")
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "echo")
            .body(Body::empty())
            .unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        let upgraded = hyper::upgrade::on(response).await.unwrap();
        let (mut from, mut to) = tokio::io::split(TokioIo::new(upgraded));
        let text = "there and back again, ".repeat(20);
        let sending = async {
            to.write_all(text.as_bytes()).await.unwrap();
            to.shutdown().await.unwrap();
        };
        let mut back = String::new();
        let (read, ()) = tokio::join!(from.read_to_string(&mut back), sending);
        read.unwrap();
        assert_eq!(back, text);
    }
}
