//! Sends a request on a pooled or new connection, and waits for the head of the response.
//!
//! An endpoint may close an idle connection just when a request is sent on it. Idempotent requests without a body are
//! then repeated. Others must not be (RFC 9110, section 9.2.2), so they avoid connections that may be about to close.

use super::connection::{Connection, EndpointError, Target};
use super::download::Download;
use super::pool::{Idle, Pool};
use super::tunnel::Tunnel;
use super::upload::{Progress, blame};
use crate::client::Client;
use crate::error_response::ForwardError;
use crate::headers;
use axum::body::{Body, HttpBody};
use coracle_ingress_rules::upstream::{Dialect, UpstreamOptions};
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderValue, Request, Response, StatusCode, Uri, Version, header};
use hyper::upgrade::OnUpgrade;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::time::Instant;

/// A running endpoint accepts at once, even over a slow link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// From the request's last byte to the response's headers. Traefik has no such limit.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);
/// Far below the keep-alive timeouts of servers, which begin at a second. A busy route still reuses its connections.
const SAFE_IDLE_MAX: Duration = Duration::from_millis(40);
/// Time to notice that an endpoint closes after its first response without saying so.
const FIRST_REUSE_DELAY: Duration = Duration::from_millis(10);

pub struct Call<'a> {
    request: &'a mut Request<Body>,
    /// `None`: a request of the ingress itself.
    client: Option<&'a Client>,
    options: &'a UpstreamOptions,
    upload: Option<Progress>,
    upgrade: Option<OnUpgrade>,
}

impl<'a> Call<'a> {
    /// Puts the request into the form of the endpoint's protocol.
    pub fn new(
        request: &'a mut Request<Body>,
        client: Option<&'a Client>,
        options: &'a UpstreamOptions,
        is_http2: bool,
        is_tls: bool,
    ) -> Result<Call<'a>, ForwardError> {
        if is_http2 {
            let path = request
                .uri()
                .path_and_query()
                .cloned()
                .unwrap_or_else(|| PathAndQuery::from_static("/"));
            let host = request
                .headers_mut()
                .remove(header::HOST)
                .ok_or(ForwardError::InvalidTarget)?;
            let scheme = if is_tls { Scheme::HTTPS } else { Scheme::HTTP };
            let uri = Uri::builder()
                .scheme(scheme)
                .authority(host.as_bytes())
                .path_and_query(path)
                .build();
            *request.uri_mut() = uri.map_err(|_| ForwardError::InvalidTarget)?;
            *request.version_mut() = Version::HTTP_2;
        } else {
            *request.version_mut() = Version::HTTP_11;
        }

        let mut call = Call {
            request,
            client,
            options,
            upload: None,
            upgrade: None,
        };
        let Some(client) = client else {
            return Ok(call);
        };
        if is_http2 && client.accepts_trailers {
            call.request
                .headers_mut()
                .insert(header::TE, HeaderValue::from_static("trailers"));
        }
        if let Some(protocol) = &client.upgrade {
            headers::set_upgrade(call.request.headers_mut(), protocol.clone());
            call.upgrade = Some(hyper::upgrade::on(&mut *call.request));
        }

        let may_pause = is_http2 && headers::is_grpc(call.request.headers());
        call.upload = Progress::observe(call.request.body_mut(), client, options, may_pause)?;
        Ok(call)
    }

    pub fn is_http2(&self) -> bool {
        self.request.version() == Version::HTTP_2
    }

    /// Can be called again after an error that [`EndpointError::is_before_request`].
    pub async fn send(
        &mut self,
        pool: &Arc<Pool>,
        target: &Target,
    ) -> Result<Response<Body>, ForwardError> {
        let is_repeatable =
            self.request.method().is_idempotent() && self.request.body().is_end_stream();
        let mut pooled = match pool.take(target) {
            // HTTP/2 announces the end of a connection.
            Some(idle) if is_repeatable || target.is_http2 => Some(idle.connection),
            Some(idle) => unless_closing(idle).await,
            None => None,
        };

        loop {
            let mut connection = if let Some(mut connection) = pooled.take() {
                connection.was_reused = true;
                connection
            } else {
                let timeout = self.options.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
                Box::pin(Connection::open(target, timeout))
                    .await
                    .map_err(|error| error.at(target.address))?
            };
            if let Some(response) = self.attempt(&mut connection, is_repeatable).await? {
                return self.finish(response, connection, pool);
            }
        }
    }

    /// `None`: a reused connection was closed, and the request can be sent on a new one.
    async fn attempt(
        &mut self,
        connection: &mut Connection,
        is_repeatable: bool,
    ) -> Result<Option<Response<()>>, ForwardError> {
        if let Some(upload) = &self.upload {
            upload.restart();
        }
        connection.start(self.request);
        let started = Instant::now();
        let has_default =
            self.options.dialect != Dialect::Traefik && self.options.deadline.is_none();
        let default = has_default.then_some(ANSWER_TIMEOUT);
        let timeout = self.options.read_timeout.or(default);

        let answer = poll_fn(|context| {
            if let Poll::Ready(answer) = connection.poll_head(context, self.request) {
                return Poll::Ready(Ok(answer));
            }
            let sent_at = match &self.upload {
                Some(upload) => ready!(upload.poll_end(context, connection))?,
                None => started,
            };
            let Some(timeout) = timeout else {
                return Poll::Pending;
            };
            ready!(connection.poll_deadline(context, sent_at + timeout));
            Poll::Ready(Err(
                EndpointError::ReadTimeout(timeout).at(connection.target.address)
            ))
        });

        match answer.await? {
            Ok(response) => Ok(Some(response)),
            Err(error)
                if connection.was_reused
                    && (is_repeatable || matches!(error, EndpointError::Unsent)) =>
            {
                Ok(None)
            }
            Err(error) => Err(blame(error, self.upload.as_ref(), connection)),
        }
    }

    fn finish(
        &mut self,
        mut response: Response<()>,
        connection: Box<Connection>,
        pool: &Arc<Pool>,
    ) -> Result<Response<Body>, ForwardError> {
        *response.version_mut() = Version::HTTP_11;
        let timeout = self.options.read_timeout;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            headers::clean_response(response.headers_mut());
            let download =
                |()| Download::new(connection, pool.clone(), self.upload.take(), timeout);
            return Ok(response.map(download).map(Body::new));
        }

        let address = connection.target.address;
        let protocol = headers::upgrade(response.headers());
        let (Some(client), Some(upgrade), Some(protocol)) =
            (self.client, self.upgrade.take(), protocol)
        else {
            return Err(EndpointError::UnwantedUpgrade.at(address));
        };
        headers::clean_response(response.headers_mut());
        headers::set_upgrade(response.headers_mut(), protocol);

        let tunnel = Tunnel {
            client: upgrade,
            endpoint: connection
                .into_stream()
                .ok_or(EndpointError::IncompleteRequest.at(address))?,
            counters: client.counters(),
            idle_timeout: timeout,
        };
        *client.tunnel.lock() = Some(Box::new(tunnel));
        Ok(response.map(|()| Body::empty()))
    }
}

/// Closes a doubtful connection: left open, it would block an endpoint that serves only one at a time.
async fn unless_closing(idle: Idle) -> Option<Box<Connection>> {
    let Idle {
        mut connection,
        since,
    } = idle;
    if !connection.was_reused && since.elapsed() < FIRST_REUSE_DELAY {
        poll_fn(|context| connection.poll_deadline(context, since + FIRST_REUSE_DELAY)).await;
    }
    (since.elapsed() < SAFE_IDLE_MAX && connection.is_ready()).then_some(connection)
}
