//! Sends the requests that a hub's API has authorized to their sites.

use super::discovery::DiscoveryCheck;
use super::headers::{self, Caller};
use super::limit::RequestLimit;
use super::paths;
use super::relay::{BUFFER_BYTES, relay};
use super::response::{Expectation, sanitize};
use crate::{Hub, OpenError, StreamKind};
use axum::body::Body;
use coracle_api::server::aggregation::answer_within;
use coracle_api::server::connections::is_long_running;
use coracle_api::server::request::Target;
use coracle_api::server::sites::{Permission, SiteProxy};
use coracle_api::status::{ApiError, ApiResult};
use coracle_api::{Api, is_forwarded};
use coracle_records::skew::SkewError;
use coracle_streaming::http_tunnel::send_request;
use futures::future::BoxFuture;
use http::{Method, Request, Response, Version, header};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

/// Twice the time that a cluster gives a request, because the link may be slow.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);
/// The answer to an image comes only after its upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(1);
/// How long a request counts against the limit after its client has left, unless the site ends it sooner.
const LINGER: Duration = Duration::from_secs(1);
/// How often the roles behind an open request are checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Lets `api` reach the sites of `hub` until `stop`.
pub async fn run(api: Api, hub: Hub, stop: CancellationToken) {
    let proxy: Arc<dyn SiteProxy> = Arc::new(Proxy {
        hub,
        limit: RequestLimit::default(),
        stop: stop.clone(),
    });
    api.set_site_proxy(&proxy);
    stop.cancelled().await;
}

struct Proxy {
    hub: Hub,
    limit: RequestLimit,
    stop: CancellationToken,
}

impl SiteProxy for Proxy {
    fn forward(
        &self,
        permission: Permission,
        mut request: Request<Body>,
    ) -> BoxFuture<'_, ApiResult<Response<Body>>> {
        Box::pin(async move {
            let site = permission.site.clone();
            let expected = prepare(&permission, &mut request)?;

            let is_stream = is_forwarded(&Target::parse(request.uri().path()));
            let lasts = is_stream || is_long_running(&request);
            let is_upload = is_stream && !request.method().is_safe() && !expected.may_upgrade;
            let limit = if is_upload {
                UPLOAD_TIMEOUT
            } else {
                REQUEST_TIMEOUT
            };

            let server = format!("the site {site:?}");
            let exchange = async {
                let stream = self.connect(permission).await?;
                let response = send_request(stream, request).await;
                let response = response.map_err(|error| {
                    bad_gateway(format!("the connection to {server} broke: {error}"))
                })?;
                sanitize(&site, expected, response)
                    .map_err(|error| bad_gateway(format!("{server} answered with {error}")))
            };
            answer_within(limit, lasts, &server, exchange).await
        })
    }
}

impl Proxy {
    /// Opens a stream that ends when the user loses the permission, or the site its approval.
    async fn connect(&self, permission: Permission) -> ApiResult<DuplexStream> {
        let site = &permission.site;
        if self.hub.site(site).is_some_and(|site| site.is_outdated()) {
            return Err(ApiError::forbidden(format!(
                "the site {site:?} {}: {}",
                SkewError::Unversioned,
                coracle_hub_api::skew::site_remedy()
            )));
        }

        let permit = self
            .limit
            .acquire(site)
            .ok_or_else(|| refusal(site, OpenError::Busy))?;
        let remote = self.hub.open(site, StreamKind::Api).await;
        let remote = remote.map_err(|error| refusal(site, error))?;

        let (http, local) = tokio::io::duplex(BUFFER_BYTES);
        let hub = self.hub.clone();
        let stop = self.stop.clone();
        tokio::spawn(coracle_containment::task("request to a site", async move {
            tokio::select! {
                () = relay(local, remote, LINGER) => {}
                () = wait_for_withdrawal(&hub, &permission) => {}
                () = stop.cancelled() => {}
            }
            drop(permit);
        }));
        Ok(http)
    }
}

async fn wait_for_withdrawal(hub: &Hub, permission: &Permission) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        let is_approved = hub
            .site(&permission.site)
            .is_some_and(|site| site.is_approved());
        if !is_approved || !permission.is_valid() {
            return;
        }
    }
}

/// Turns the client's request into the one that the site gets.
fn prepare(permission: &Permission, request: &mut Request<Body>) -> ApiResult<Expectation> {
    if matches!(*request.method(), Method::CONNECT | Method::TRACE) {
        return Err(ApiError::method_not_allowed());
    }

    let uri = paths::at_site(&permission.site, request.uri()).ok_or_else(|| {
        ApiError::bad_request("a path to a site must be in normal form, without `.` or `..`")
    })?;
    let expected = Expectation {
        may_upgrade: request.headers().contains_key(header::UPGRADE),
        discovery: DiscoveryCheck::of(uri.path()),
    };

    let mut passed = headers::to_site(request.headers());
    let caller = Caller {
        person: permission.person.clone(),
        access: permission.access,
    };
    caller.write_to(&mut passed);
    if expected.discovery.is_some() {
        passed.remove(header::ACCEPT_ENCODING);
    }

    *request.uri_mut() = uri;
    *request.version_mut() = Version::HTTP_11;
    *request.headers_mut() = passed;
    Ok(expected)
}

fn refusal(site: &str, error: OpenError) -> ApiError {
    let template = match error {
        OpenError::UnknownSite | OpenError::NotApproved => ApiError::forbidden(""),
        OpenError::Busy => ApiError::overloaded(),
        // Without `Retry-After`: kubectl would try fifty times in silence.
        _ => ApiError {
            details: Box::default(),
            ..ApiError::unavailable("")
        },
    };
    // Never 404, which a client would take for the absence of its object.
    ApiError {
        message: format!(
            "cannot reach the site {site:?}: {error}; see `coracle site ls` on the hub"
        ),
        ..template
    }
}

fn bad_gateway(message: String) -> ApiError {
    ApiError {
        code: 502,
        ..ApiError::unsupported(message)
    }
}
