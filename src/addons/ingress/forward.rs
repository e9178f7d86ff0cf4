//! Forwards one request to an endpoint of its backend, and returns the response.

use super::backend_tls::{Settings, SettingsCache};
use super::client::Client;
use super::endpoints::{self, Destination, Endpoint, Unavailable};
use super::error_response::{ForwardError, error_response};
use super::external::{Resolver, count_hop};
use super::headers;
use super::shares::service_name;
use super::sticky::Affinity;
use super::upstream::{Call, Pool, RequestBuffers, Target, Tls};
use axum::body::{Body, HttpBody};
use coracle_connections::body::until;
use coracle_ingress_rules::upstream::{Backend, BackendProtocol, BackendTls, UpstreamOptions};
use coracle_network::catalog::{Catalog, Kind};
use futures::FutureExt;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Response, header};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Endpoints to try per request, because one may just have stopped.
const TRIES_MAX: usize = 3;
/// Services share this many rotations. With a single one, requests that alternate between two Services, such as a
/// sign-in and its application, would skip half of their endpoints.
const ROTATIONS: usize = 61;

pub struct Forwarder {
    catalog: Catalog,
    pool: Arc<Pool>,
    node: HeaderValue,
    pub tls_settings: SettingsCache,
    buffers: RequestBuffers,
    turns: [AtomicUsize; ROTATIONS],
    pub resolver: Resolver,
}

struct Answer<'a> {
    response: Response<Body>,
    endpoint: Endpoint<'a>,
}

impl Forwarder {
    /// `connections_max` is the limit of clients' connections, which sizes the pool.
    pub fn new(
        catalog: Catalog,
        connections_max: usize,
        node: &str,
        tls_settings: SettingsCache,
        buffers: RequestBuffers,
    ) -> Forwarder {
        Forwarder {
            catalog,
            pool: Arc::new(Pool::new(connections_max.div_ceil(4))),
            node: HeaderValue::from_str(node).unwrap_or(HeaderValue::from_static("coracle")),
            buffers,
            tls_settings,
            turns: [const { AtomicUsize::new(0) }; ROTATIONS],
            resolver: Resolver::default(),
        }
    }

    /// Sends the request's path, query and headers to the backend. Takes its body.
    pub async fn forward(
        &self,
        request: &mut Request<Body>,
        client: &Client,
        backend: &Backend,
        options: &UpstreamOptions,
    ) -> Response<Body> {
        request.headers_mut().remove(header::PROXY_AUTHORIZATION);
        let forwarded = match options.deadline.filter(|limit| !limit.is_zero()) {
            None => {
                self.try_forward(request, Some(client), backend, options)
                    .await
            }
            Some(limit) => {
                let forwarding = self.try_forward(request, Some(client), backend, options);
                Box::pin(within(limit, forwarding)).await
            }
        };
        forwarded.unwrap_or_else(|error| error_response(error.status(), error))
    }

    async fn try_forward(
        &self,
        request: &mut Request<Body>,
        client: Option<&Client>,
        backend: &Backend,
        options: &UpstreamOptions,
    ) -> Result<Response<Body>, ForwardError> {
        // This comes first, because the endpoints may change during a long upload.
        if let Some(client) = client
            && needs_buffer(request, options)
        {
            let (service, bytes_max) = (service_name(backend), options.body_bytes_max);
            let filling = self
                .buffers
                .fill(request, &client.connection, &service, bytes_max);
            Box::pin(filling).await?;
        }
        headers::add_for_dialect(request.headers_mut(), options.dialect, &self.node);

        let view = self.catalog.view();
        let service = endpoints::find_service(&view, backend)?;
        let mut destination = match service.kind {
            Kind::ExternalName(_) => {
                let stays = options.stays_in_namespace;
                Box::pin(
                    self.resolver
                        .resolve_backend(&view, service, &backend.port, stays),
                )
                .await?
            }
            _ => Destination::of(service, &backend.port)?,
        };
        let may_be_ingress = |endpoint| self.resolver.may_be_ingress(endpoint);
        if destination.external_name.is_some() || destination.endpoints.iter().any(may_be_ingress) {
            count_hop(request.headers_mut())?;
        }

        self.rotate(
            &mut destination,
            &service.name,
            service.affinity.and(client),
        );
        let sticky = client.and(options.sticky.as_ref());
        let affinity = sticky
            .map(|cookie| Affinity::apply(cookie, request.headers(), &mut destination.endpoints));

        let protocol = options
            .protocol
            .or(destination.protocol)
            .unwrap_or(BackendProtocol::Http);
        let tls = match (protocol, &options.tls) {
            (BackendProtocol::Http | BackendProtocol::Grpc, _) => None,
            (_, None) => Some(Tls {
                server_name: destination.external_name.map(Into::into),
                settings: None,
            }),
            (_, Some(source)) => Some(
                Box::pin(self.configured_tls(backend, source, destination.external_name)).await?,
            ),
        };
        let is_http2 = match protocol {
            BackendProtocol::Http => false,
            BackendProtocol::Https => headers::is_grpc(request.headers()),
            BackendProtocol::Grpc | BackendProtocol::Grpcs => true,
        };
        // Only HTTP/1.1 has upgrades.
        let is_http2 = is_http2 && client.is_none_or(|client| client.upgrade.is_none());

        let mut call = Call::new(request, client, options, is_http2, tls.is_some())?;
        let Answer {
            mut response,
            endpoint,
        } = self.send(&mut call, &destination, tls).await?;
        if let Some(cookie) =
            affinity.and_then(|affinity| affinity.set_cookie(&endpoint, client?.is_secure))
        {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response)
    }

    /// Sends a request of the ingress itself to its absolute URI. Certificates are verified, except those of Services.
    pub async fn fetch(&self, mut request: Request<Body>) -> Result<Response<Body>, ForwardError> {
        let is_tls = request.uri().scheme() == Some(&Scheme::HTTPS);
        let authority = add_host(&mut request)?;
        count_hop(request.headers_mut())?;

        let view = self.catalog.view();
        let host = authority.host().trim_matches(['[', ']']);
        let port = authority
            .port_u16()
            .unwrap_or(if is_tls { 443 } else { 80 });
        let mut destination = self
            .resolver
            .resolve_host(&view, host, port, is_tls)
            .await?;
        self.rotate(&mut destination, host, None);

        let tls = is_tls.then(|| Tls {
            server_name: Some(destination.external_name.unwrap_or(host).into()),
            settings: destination.external_name.map(|_| Settings::system()),
        });
        let options = UpstreamOptions::default();
        let mut call = Call::new(&mut request, None, &options, false, is_tls)?;
        Ok(self.send(&mut call, &destination, tls).await?.response)
    }

    /// Like [`Self::fetch`], but to a known backend.
    pub async fn fetch_from(
        &self,
        mut request: Request<Body>,
        backend: &Backend,
        options: &UpstreamOptions,
    ) -> Result<Response<Body>, ForwardError> {
        add_host(&mut request)?;
        let forwarding = self.try_forward(&mut request, None, backend, options);
        match options.deadline.filter(|limit| !limit.is_zero()) {
            None => forwarding.await,
            Some(limit) => within(limit, forwarding).await,
        }
    }

    pub fn uses_tls(&self, backend: &Backend, options: &UpstreamOptions) -> bool {
        let view = self.catalog.view();
        let protocol = options.protocol.or_else(|| {
            let service = endpoints::find_service(&view, backend).ok()?;
            endpoints::app_protocol(endpoints::service_port(service, &backend.port).ok()?)
        });
        matches!(
            protocol,
            Some(BackendProtocol::Https | BackendProtocol::Grpcs)
        )
    }

    async fn configured_tls(
        &self,
        backend: &Backend,
        source: &BackendTls,
        external_name: Option<&str>,
    ) -> Result<Tls, ForwardError> {
        let settings = self.tls_settings.get(backend, source).await?;
        let name = settings.server_name.as_deref().or(external_name);
        let server_name = match (name, source) {
            (
                None,
                BackendTls::Annotations {
                    verifies: Some(true),
                    ..
                },
            ) => Some(format!("{}.{}.svc", backend.service, backend.namespace).into()),
            // Without a name, Traefik verifies the endpoint's address.
            _ => name.map(Into::into),
        };
        Ok(Tls {
            server_name,
            settings: Some(settings),
        })
    }

    fn rotate(&self, destination: &mut Destination<'_>, name: &str, affinity: Option<&Client>) {
        // The resolver has sorted a host's addresses by whether this node can reach them.
        if destination.endpoints.len() < 2 || destination.external_name.is_some() {
            return;
        }

        let rotation = name
            .bytes()
            .fold(0, |hash, byte| (hash * 31 + usize::from(byte)) % ROTATIONS);
        let turn = self
            .turns
            .get(rotation)
            .map_or(0, |turns| turns.fetch_add(1, Ordering::Relaxed));
        endpoints::rotate(
            &mut destination.endpoints,
            affinity.map(|client| client.address),
            turn,
        );
    }

    /// Sends the request to the first endpoint that accepts a connection.
    async fn send<'a>(
        &self,
        call: &mut Call<'_>,
        destination: &Destination<'a>,
        tls: Option<Tls>,
    ) -> Result<Answer<'a>, ForwardError> {
        let mut failure = None;
        for &endpoint in destination.endpoints.iter().take(TRIES_MAX) {
            let target = Target {
                address: endpoint.address,
                is_http2: call.is_http2(),
                tls: tls.clone(),
            };
            match call.send(&self.pool, &target).await {
                Err(ForwardError::Endpoint { address, error }) if error.is_before_request() => {
                    failure = Some(ForwardError::Endpoint { address, error });
                }
                result => return result.map(|response| Answer { response, endpoint }),
            }
        }

        let name = destination.external_name.unwrap_or_default();
        Err(failure.unwrap_or_else(|| Unavailable::NoEndpoints(name.to_owned()).into()))
    }
}

/// Fails the request, or cuts off its response, when the time is over.
async fn within(
    limit: Duration,
    forwarding: impl Future<Output = Result<Response<Body>, ForwardError>>,
) -> Result<Response<Body>, ForwardError> {
    let end = Instant::now() + limit;
    let response = timeout_at(end, forwarding).await;
    let response = response.map_err(|_| ForwardError::Deadline(limit))??;

    let expiry = sleep_until(end).map(|()| "the route's timeout has passed");
    Ok(response.map(|body| until(body, expiry)))
}

/// gRPC calls stream in both directions, so nginx does not buffer them either.
fn needs_buffer(request: &Request<Body>, options: &UpstreamOptions) -> bool {
    options.buffers_requests
        && !request.body().is_end_stream()
        && request.body().size_hint().exact().is_none()
        && !headers::is_grpc(request.headers())
        && !matches!(
            options.protocol,
            Some(BackendProtocol::Grpc | BackendProtocol::Grpcs)
        )
}

/// Returns the URI's host, which also becomes the `Host` header unless there is one.
fn add_host(request: &mut Request<Body>) -> Result<Authority, ForwardError> {
    let authority = request
        .uri()
        .authority()
        .cloned()
        .ok_or(ForwardError::InvalidTarget)?;
    let host = authority
        .as_str()
        .try_into()
        .map_err(|_| ForwardError::InvalidTarget)?;
    request.headers_mut().entry(header::HOST).or_insert(host);
    Ok(authority)
}
