//! Forwards requests to extension servers, with the identity of the user. Bodies are streamed, and connections can be
//! upgraded.

use super::{AggregatedApi, identity_headers};
use crate::server::authz::authorize::anonymous;
use crate::server::is_pod_connection;
use crate::server::outbound::{Endpoint, Location, OutboundError};
use crate::server::proxy::{drop_backend_headers, prepare_request, unavailable, upgrade};
use crate::server::request::Target;
use crate::status::{ApiError, ApiResult};
use crate::{Api, User};
use axum::body::Body;
use bytes::Bytes;
use coracle_mesh::identity::Credential;
use coracle_tls::certificate::certificates;
use futures::{Stream, StreamExt};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::CertifiedKey;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Upstream's `aggregatedDiscoveryTimeout`: discovery is cheap, and clients need it before anything else.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Upstream's `--request-timeout`, for requests that are not long-running.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

impl Api {
    /// The aggregated API that a request is for; `None`: this API answers it.
    pub(crate) fn aggregated_api(&self, target: &Target) -> Option<AggregatedApi> {
        let (group, version) = match target {
            Target::Resource(path) => (&*path.group, &*path.version),
            Target::Resources { group, version } => (&**group, &**version),
            Target::OpenApi(document) => document.strip_prefix("apis/")?.split_once('/')?,
            _ => return None,
        };
        self.inner.aggregated_apis.find(group, version)
    }

    /// Forwards an authorized request.
    pub(crate) async fn forward_to_extension_server(
        &self,
        api: &AggregatedApi,
        user: Option<&User>,
        target: &Target,
        request: Request<Body>,
    ) -> ApiResult<Response<Body>> {
        if !api.is_available {
            return Ok(plain_text(
                StatusCode::SERVICE_UNAVAILABLE,
                "service unavailable\n",
            ));
        }
        let is_discovery = matches!(target, Target::Resources { .. });
        let limit = if is_discovery {
            DISCOVERY_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let lasts = crate::server::connections::is_long_running(&request)
            || matches!(target, Target::Resource(path) if is_pod_connection(path));
        let sent = self.send_to_extension_server(api, user, request);
        answer_within(limit, lasts, &api.server(), sent).await
    }

    /// Sends a request as `user`, whether the server is available or not.
    pub(super) async fn send_to_extension_server(
        &self,
        api: &AggregatedApi,
        user: Option<&User>,
        mut request: Request<Body>,
    ) -> ApiResult<Response<Body>> {
        let (uri, upgrade) = (request.uri().clone(), upgrade(request.headers()));
        if let Some(path) = uri.path_and_query() {
            *request.uri_mut() = path.clone().into();
        }
        *request.version_mut() = Version::HTTP_11;
        let service = &api.service;
        let host = format!("{}.{}.svc", service.name, service.namespace);
        prepare_request(request.headers_mut(), &host, upgrade.as_ref(), uri.path());
        let user = user.cloned().unwrap_or_else(anonymous);
        identity_headers::set(request.headers_mut(), &user).ok_or_else(|| {
            ApiError::bad_request(format!("{:?} cannot be named in a header", user.name))
        })?;
        let failed = |error: OutboundError| {
            unavailable(format!("error trying to reach {}: {error}", api.server()))
        };
        let endpoint = Endpoint {
            location: Location::Service {
                namespace: service.namespace.clone(),
                name: service.name.clone(),
                port: service.port,
                path: String::new(),
            },
            ca_bundle: api.ca_bundle.clone(),
            insecure: api.skips_tls_verification,
        };
        let certificate = self.front_proxy_certificate().await?;
        let outbound = self.inner.outbound.with_certificate(certificate);
        let mut response = outbound.forward(&endpoint, request).await.map_err(failed)?;
        let status = response.status();
        if status.is_redirection() && response.headers().contains_key(header::LOCATION) {
            // Clients would follow it with their own credentials.
            return Ok(plain_text(
                StatusCode::BAD_GATEWAY,
                "the backend attempted to redirect this request, which is not permitted",
            ));
        }
        if status != StatusCode::SWITCHING_PROTOCOLS {
            drop_backend_headers(response.headers_mut());
        }
        Ok(response)
    }

    /// The certificate that allows this server to name the user.
    async fn front_proxy_certificate(&self) -> ApiResult<Arc<CertifiedKey>> {
        let front_proxy = self.inner.identity.front_proxy.clone();
        // The first call creates it on disk.
        let reading = coracle_containment::spawn_blocking(move || {
            let credential = front_proxy().map_err(|error| error.to_string())?;
            certified_key(&credential)
        });
        let certificate = reading.await.map_err(|error| error.to_string());
        let certificate = certificate.and_then(|certificate| certificate);
        certificate.map_err(ApiError::internal)
    }
}

fn certified_key(credential: &Credential) -> Result<Arc<CertifiedKey>, String> {
    let chain = certificates(&credential.certificate_pem)?;
    let key = PrivateKeyDer::from_pem_slice(credential.key_pem.as_bytes());
    let key = key.map_err(|error| error.to_string())?;
    let provider = coracle_tls::provider();
    let certificate = CertifiedKey::from_der(chain, key, &provider);
    certificate.map(Arc::new).map_err(|error| error.to_string())
}

impl AggregatedApi {
    /// For messages: which server it is.
    fn server(&self) -> String {
        let (name, service) = (&self.name, &self.service);
        format!(
            "service {}/{} of APIService {name:?}",
            service.namespace, service.name
        )
    }
}

/// Gives `server` a limited time for its response: for the head if the request `lasts`, and otherwise for the body too.
pub async fn answer_within(
    limit: Duration,
    lasts: bool,
    server: &str,
    sent: impl Future<Output = ApiResult<Response<Body>>>,
) -> ApiResult<Response<Body>> {
    let deadline = Instant::now() + limit;
    let response = timeout_at(deadline, sent).await.map_err(|_| {
        ApiError::timeout(format!(
            "{server} did not answer within {} seconds",
            limit.as_secs()
        ))
    })??;

    if lasts {
        return Ok(response);
    }
    Ok(response.map(|body| Body::from_stream(until(deadline, body.into_data_stream()))))
}

/// Ends a body with an error at the deadline, so that nobody takes the part for the whole.
fn until(
    deadline: Instant,
    body: impl Stream<Item = Result<Bytes, axum::Error>> + Unpin,
) -> impl Stream<Item = io::Result<Bytes>> {
    futures::stream::unfold(Some(body), move |body| async move {
        let mut body = body?;
        match timeout_at(deadline, body.next()).await {
            Ok(part) => part.map(|part| (part.map_err(io::Error::other), Some(body))),
            Err(_) => Some((Err(io::ErrorKind::TimedOut.into()), None)),
        }
    })
}

/// An error as upstream's proxy writes it.
fn plain_text(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    let media_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, media_type);
    response
}
