//! The client's side of a request: admits it, hands it to the pipeline, and follows the response to its last byte.

use super::access_log::AccessLog;
use super::client::{Client, Origin};
use super::error_response::{ForwardError, error_response, grpc_status, translate_to_grpc};
use super::forward::Forwarder;
use super::metrics::count_response_bytes;
use super::pipeline::Pipeline;
use super::shares::{self, Shares, StreamPermit};
use super::trusted_proxies::TrustedProxies;
use super::{headers, lingering};
use axum::body::{Body, Bytes, HttpBody};
use coracle_connections::{ClientWait, Protection};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::{Frame, SizeHint};
use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// What both listeners share.
pub struct Server {
    pipeline: Pipeline,
    proxies: TrustedProxies,
    pub forwarder: Arc<Forwarder>,
    pub access_log: Arc<AccessLog>,
}

impl Server {
    pub fn new(pipeline: Pipeline, forwarder: Arc<Forwarder>, proxies: TrustedProxies) -> Server {
        Server {
            pipeline,
            proxies,
            forwarder,
            access_log: Arc::default(),
        }
    }

    pub fn shares(&self) -> &Shares {
        &self.pipeline.shares
    }

    pub async fn answer(
        self: Arc<Self>,
        mut request: Request<Body>,
        origin: Arc<Origin>,
    ) -> Response<Body> {
        lingering::enable(&mut request, &origin.connection);
        let client = match Client::identify(&mut request, &origin, &self.proxies) {
            Ok(client) => client,
            Err(error) => return error_response(StatusCode::BAD_REQUEST, error),
        };
        let mut exchange = Exchange {
            started: Instant::now(),
            is_grpc: request.version() == Version::HTTP_2 && headers::is_grpc(request.headers()),
            status: None,
            body: Body::empty(),
            body_bytes: 0,
            access_log: self.access_log.clone(),
            client_wait: None,
            _protection: client.connection.protect(),
            stream: None,
            client,
        };
        let is_get = request.method() == Method::GET;
        let is_http1 = request.version() != Version::HTTP_2;

        let mut response = self
            .pipeline
            .handle(request, &exchange.client, &origin)
            .await;
        if shares::is_stream(is_get, &response) {
            if !Box::pin(exchange.begin_stream(self.shares())).await {
                response = shares::refusal();
            }
        } else if is_http1 && self.shares().connections.is_full() {
            // Clients that send one request after the other are never idle, and would keep all new ones out.
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        exchange.status = Some(response.status());
        if exchange.is_grpc {
            translate_to_grpc(&mut response);
        }

        exchange.client_wait = Some(origin.connection.wait_for_client());
        response.map(|body| {
            exchange.body = body;
            Body::new(exchange)
        })
    }
}

/// A request in progress, and then the body of its response. It is counted when it is dropped.
struct Exchange {
    client: Client,
    started: Instant,
    is_grpc: bool,
    status: Option<StatusCode>,
    body: Body,
    body_bytes: u64,
    access_log: Arc<AccessLog>,
    /// Set unless the response waits for the endpoint.
    client_wait: Option<ClientWait>,
    /// Clients of the ingress have no credentials, so only connections with a request in progress are protected.
    _protection: Protection,
    /// Set for an event stream. A tunnel holds its own.
    stream: Option<StreamPermit>,
}

impl Exchange {
    /// Moves the request to its backend's share of streams, and starts its tunnel. Returns whether there was room.
    async fn begin_stream(&mut self, shares: &Shares) -> bool {
        let Some(request) = self.client.share.take() else {
            return true;
        };
        let connection = self.client.connection.clone();
        let Some(stream) = shares.admit_stream(request, &connection).await else {
            return false;
        };

        if let Some(tunnel) = self.client.tunnel.get_mut().take() {
            let protection = connection.protect();
            tokio::spawn(tunnel.run(connection, protection, stream));
        } else {
            self.stream.replace(stream);
        }
        true
    }
}

impl HttpBody for Exchange {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if polled.is_pending() {
            self.client_wait = None;
        } else if self.client_wait.is_none() {
            self.client_wait = Some(self.client.connection.wait_for_client());
        }

        Poll::Ready(match ready!(polled) {
            Some(Ok(frame)) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                self.body_bytes += bytes as u64;
                count_response_bytes(&self.client.counters(), bytes);
                Some(Ok(frame))
            }
            Some(Err(error)) if self.is_grpc => {
                let cause = error.source().and_then(|cause| cause.downcast_ref());
                let status = cause.map_or(StatusCode::BAD_GATEWAY, ForwardError::status);
                Some(Ok(Frame::trailers(grpc_status(status, &error.to_string()))))
            }
            end => end,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Some(request) = self.client.logged.get() {
            self.access_log.add(
                request,
                self.status,
                self.body_bytes,
                self.started.elapsed(),
            );
        }
        if let Some(counters) = self.client.counters().upgrade() {
            counters.count_request(self.status, self.started.elapsed());
        }
    }
}
