//! Calls sign-in services, and remembers those that fail for `coracle status`.

use super::{Denial, sign_in};
use crate::error_response::ForwardError;
use crate::forward::Forwarder;
use crate::pipeline::change_request;
use crate::routes::{Entry, Routes};
use crate::saved_failures::{Records, Resumable};
use crate::variables::{Variables, authority};
use axum::body::{Body, to_bytes};
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::guards::{SignIn, SignInUrl};
use coracle_ingress_rules::route::Route;
use coracle_node_health::path_checks::{Check, Observation, Streak};
use futures::future::{BoxFuture, join_all};
use http::response::Parts;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the time for a node's checks.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// A body is read only to keep the connection.
const BODY_BYTES_MAX: usize = 16 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// A status shows no more problems than this.
const FAILURES_MAX: usize = 100;

#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("auth-url gives no valid URL for this request")]
    Url,
    #[error(
        "auth-url leads back to this site; its path needs an Ingress or route of its own, without a password or sign-in"
    )]
    NoOwnRoute,
    #[error(transparent)]
    Forward(#[from] ForwardError),
    #[error("it did not answer within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("it answered {0}, but must answer 2xx, 401 or 403")]
    Status(StatusCode),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct IngressName {
    namespace: String,
    name: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SavedFailure {
    ingress: IngressName,
    host: String,
}

struct Failure {
    /// It is gone once the Ingress has changed.
    route: Weak<Route>,
    host: String,
    streak: Streak,
}

pub struct SignInServices {
    routes: watch::Receiver<Arc<Routes>>,
    forwarder: Arc<Forwarder>,
    failures: Mutex<BTreeMap<IngressName, Failure>>,
}

impl SignInServices {
    pub(super) fn new(
        routes: watch::Receiver<Arc<Routes>>,
        forwarder: Arc<Forwarder>,
    ) -> SignInServices {
        SignInServices {
            routes,
            forwarder,
            failures: Mutex::default(),
        }
    }

    pub(super) async fn ask(
        &self,
        route: &Arc<Route>,
        sign_in: &SignIn,
        variables: &Variables<'_>,
        headers: &HeaderMap,
    ) -> Result<Parts, Denial> {
        // A client may hang up before the timeout. The trial then finds out whether the service hangs.
        let mut call =
            std::pin::pin!(self.call(route, sign_in, variables, headers.clone(), ANSWER_TIMEOUT));
        let answer = if let Ok(answer) = timeout(TRIAL_TIMEOUT, &mut call).await {
            answer
        } else {
            self.record(
                route,
                variables.host,
                Some(&CallError::Timeout(TRIAL_TIMEOUT)),
            );
            call.await
        };

        self.record(route, variables.host, answer.as_ref().err());
        answer.map_err(|_| Denial::SignInFailed)
    }

    async fn call(
        &self,
        route: &Route,
        sign_in: &SignIn,
        variables: &Variables<'_>,
        headers: HeaderMap,
        limit: Duration,
    ) -> Result<Parts, CallError> {
        let url = &sign_in.url;
        let scheme = if url.is_https { "https" } else { "http" };
        let host = url.host.as_deref().unwrap_or(&route.host);
        let uri = format!(
            "{scheme}://{}{}",
            authority(host, url.port),
            variables.expand(&url.path_and_query)
        );
        let uri = Uri::try_from(uri)
            .ok()
            .filter(|_| !host.is_empty())
            .ok_or(CallError::Url)?;

        let routes = self.routes.borrow().clone();
        let own_entry = own_entry(&routes, route, url, &uri)?;
        let mut request = Request::new(Body::empty());
        *request.method_mut() = sign_in.method.clone();
        *request.uri_mut() = uri;
        *request.headers_mut() = sign_in::request_headers(sign_in, variables, headers);

        let response = match own_entry {
            Some(entry) => {
                prepare_for(entry, &mut request, variables).ok_or(CallError::Url)?;
                timeout(
                    limit,
                    self.forwarder
                        .fetch_from(request, &entry.route.backend, entry.upstream()),
                )
                .await
            }
            None => timeout(limit, self.forwarder.fetch(request)).await,
        };
        let (answer, body) = response
            .map_err(|_| CallError::Timeout(limit))??
            .into_parts();
        drop(timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await);

        match answer.status.as_u16() {
            200..=299 | 401 | 403 => Ok(answer),
            _ if sign_in::own_redirect(sign_in, &answer).is_some() => Ok(answer),
            _ => Err(CallError::Status(answer.status)),
        }
    }

    fn record(&self, route: &Arc<Route>, host: &str, error: Option<&CallError>) {
        let mut failures = self.failures.lock();
        if failures.is_empty() && error.is_none() {
            return;
        }

        let name = IngressName {
            namespace: route.namespace.to_string(),
            name: route.owner.to_string(),
        };
        let previous = failures.remove(&name).map(|failure| failure.streak);
        if let Some(error) = error.filter(|_| failures.len() < FAILURES_MAX) {
            let streak = Streak::after(previous.as_ref(), &error.to_string(), Instant::now());
            failures.insert(
                name,
                Failure {
                    route: Arc::downgrade(route),
                    host: host.to_owned(),
                    streak,
                },
            );
        }
    }

    /// A route of the Ingress with a sign-in, if possible for this host.
    fn find_route(&self, ingress: &IngressName, host: &str) -> Option<Arc<Route>> {
        let routes = self.routes.borrow().clone();
        let guarded = routes.entries().map(|entry| &entry.route).filter(|route| {
            *route.namespace == *ingress.namespace
                && *route.owner == *ingress.name
                && route.policy.guards.sign_in.is_some()
        });
        guarded.max_by_key(|route| *route.host == *host).cloned()
    }

    /// Asks about an anonymous request. So one odd request raises no alarm, and a recovery needs no visitor.
    async fn trial(&self, route: Arc<Route>, host: String) {
        let Some(sign_in) = &route.policy.guards.sign_in else {
            return;
        };
        // An edit may have changed the host.
        let is_exact = !route.host.is_empty() && !route.host.starts_with('*');
        let host = if is_exact {
            route.host.to_string()
        } else {
            host
        };
        let variables = Variables {
            route: &route,
            address: Ipv4Addr::UNSPECIFIED.into(),
            method: &Method::GET,
            scheme: "https",
            host: &host,
            port: None,
            path: "/",
            query: None,
        };

        let answer = self
            .call(&route, sign_in, &variables, HeaderMap::new(), TRIAL_TIMEOUT)
            .await;
        self.record(&route, &host, answer.as_ref().err());
    }
}

/// Our own route for the URL, if we serve its host. The call then needs neither public DNS nor a trusted certificate.
fn own_entry<'a>(
    routes: &'a Routes,
    guarded: &Route,
    url: &SignInUrl,
    uri: &Uri,
) -> Result<Option<&'a Entry>, CallError> {
    if url.service().is_some() || !matches!(url.port, None | Some(80 | 443)) {
        return Ok(None);
    }

    let host = uri.host().unwrap_or_default();
    let is_same_site = *guarded.host == *host;
    // Anybody may have a Gateway with a route for this host, so only the guarded route's own Gateway counts.
    let shared = GatewayPort::shared(url.is_https);
    let own = GatewayPort {
        service: guarded
            .rule
            .as_ref()
            .and_then(|rule| rule.port.service.clone()),
        ..shared.clone()
    };
    let find = |port| {
        let found = routes.site_at(host, port).find(uri.path()).ok()?;
        (*found.entry.route.host == *host).then_some(found.entry)
    };
    let entry = match find(&own).or_else(|| find(&shared)) {
        Some(entry) => entry,
        None if is_same_site => return Err(CallError::NoOwnRoute),
        None => return Ok(None),
    };

    // Many applications answer 200 for any path, which would admit everybody.
    let policy = &entry.route.policy;
    if policy.guards.needs_credentials() || is_same_site && entry.is_catch_all() {
        return Err(CallError::NoOwnRoute);
    }
    Ok(entry.route.forwards().then_some(entry))
}

/// Applies the headers and the rewrite of our own route to a call.
fn prepare_for(entry: &Entry, request: &mut Request<Body>, original: &Variables) -> Option<()> {
    let route = &entry.route;
    let uri = request.uri().clone();
    let variables = Variables {
        route,
        host: &route.host,
        path: uri.path(),
        query: uri.query(),
        ..*original
    };
    if let Some(target) = change_request(entry, &variables, request.headers_mut()).ok()? {
        *request.uri_mut() = format!("{}://{}{target}", uri.scheme()?, uri.authority()?)
            .parse()
            .ok()?;
    }
    Some(())
}

impl Check for SignInServices {
    fn subject(&self) -> &'static str {
        "the sign-in services of the ingress"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        Box::pin(async {
            let mut trials = Vec::new();
            self.failures.lock().retain(|ingress, failure| {
                let Some(route) = failure
                    .route
                    .upgrade()
                    .or_else(|| self.find_route(ingress, &failure.host))
                else {
                    return false;
                };
                trials.push(self.trial(route, failure.host.clone()));
                true
            });
            join_all(trials).await;

            let failures = self.failures.lock();
            let observations = failures
                .iter()
                .map(|(ingress, failure)| Observation::SignIn {
                    namespace: ingress.namespace.clone(),
                    ingress: ingress.name.clone(),
                    calls: failure.streak.calls(Instant::now()),
                });
            observations.collect()
        })
    }
}

impl Resumable for SignInServices {
    const FILE_NAME: &'static str = "ingress-failing-sign-ins.json";
    type Record = SavedFailure;

    fn records(&self) -> Records<SavedFailure> {
        let failures = self.failures.lock();
        let records = failures.iter().map(|(ingress, failure)| {
            let saved = SavedFailure {
                ingress: ingress.clone(),
                host: failure.host.clone(),
            };
            (format!("{}/{}", ingress.namespace, ingress.name), saved)
        });
        records.collect()
    }

    fn resume(&self, saved: SavedFailure, since: Instant) {
        let failure = Failure {
            route: Weak::new(),
            host: saved.host,
            streak: Streak::after(None, "it failed before the restart", since),
        };
        self.failures.lock().insert(saved.ingress, failure);
    }
}
