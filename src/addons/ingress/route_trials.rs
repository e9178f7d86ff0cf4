//! Lets the rest of the node try a route, also one that no client has asked for.

use crate::error_response::ForwardError;
use crate::forward::Forwarder;
use crate::pipeline::host_name;
use crate::routes::{Entry, Match, Routes};
use crate::trial::{Trial, TrialError};
use coracle_client::outside::Url;
use coracle_ingress_rules::gateway::Kind;
use coracle_ingress_rules::route::Listener;
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

const NO_ROUTE: &str = "the ingress has no open route for it";

/// Empty until the ingress runs.
#[derive(Clone, Default)]
pub struct RouteTrials(Arc<OnceLock<Proxy>>);

struct Proxy {
    routes: watch::Receiver<Arc<Routes>>,
    forwarder: Arc<Forwarder>,
}

impl RouteTrials {
    pub(crate) fn begin(&self, routes: watch::Receiver<Arc<Routes>>, forwarder: Arc<Forwarder>) {
        self.0.get_or_init(|| Proxy { routes, forwarder });
    }

    /// The error is a clause. `None`: this node runs no ingress, or the backend has no endpoints, which its Service shows.
    pub fn try_route<'a>(
        &'a self,
        host: &'a str,
        path: &'a str,
    ) -> BoxFuture<'a, Option<Result<(), String>>> {
        Box::pin(self.run(host, path))
    }

    /// Like [`Self::try_route`], for the first rule with a backend of a route such as `httproute/web`.
    pub fn try_gateway_route<'a>(
        &'a self,
        namespace: &'a str,
        owner: &'a str,
    ) -> BoxFuture<'a, Option<Result<(), String>>> {
        Box::pin(self.run_by_name(namespace, owner))
    }

    async fn run_by_name(&self, namespace: &str, owner: &str) -> Option<Result<(), String>> {
        let Proxy { routes, forwarder } = self.0.get()?;
        let routes = routes.borrow().clone();
        let own = routes.entries().filter(|entry| {
            let route = &entry.route;
            *route.namespace == *namespace && *route.owner == *owner && !route.policy.is_closed
        });
        // The widest path is the most likely to have a page, and HTTPS is what browsers end up with.
        let is_tls = |entry: &Entry| {
            entry
                .route
                .rule
                .as_ref()
                .is_some_and(|rule| rule.port.is_tls)
        };
        let Some(entry) = own.min_by_key(|entry| {
            (
                !entry.route.forwards(),
                entry.own_path().len(),
                !is_tls(entry),
            )
        }) else {
            return Some(Err(NO_ROUTE.to_owned()));
        };
        if !entry.route.forwards() {
            return Some(Ok(()));
        }

        let scheme = if is_tls(entry) { "https" } else { "http" };
        let host = match entry.route.host.replace('*', "trial") {
            host if host.is_empty() => "localhost".to_owned(),
            host => host,
        };
        let mut url = Url::parse(&format!("{scheme}://{host}")).ok()?;
        url.set_path(entry.own_path());
        let trial = Trial {
            routes: &routes,
            forwarder,
            found: Match::of(entry),
            backend: &entry.route.backend,
            url,
            is_grpc: owner.starts_with(&Kind::GrpcRoute.owner("")),
        };
        verdict(trial).await
    }

    async fn run(&self, host: &str, path: &str) -> Option<Result<(), String>> {
        let Proxy { routes, forwarder } = self.0.get()?;
        let routes = routes.borrow().clone();
        let mut url = Url::parse(&format!("http://{host}")).ok()?;

        let found = [Listener::Http, Listener::Https]
            .into_iter()
            .find_map(|listener| {
                Some((
                    listener,
                    routes.site(&host_name(host), listener).find(path).ok()?,
                ))
            });
        let Some((listener, found)) = found else {
            return Some(Err(NO_ROUTE.to_owned()));
        };
        let route = found.entry.route.clone();
        if !route.forwards() {
            return Some(Ok(()));
        }
        if listener == Listener::Https || found.entry.redirects_to_https {
            url.set_scheme("https").ok()?;
        }
        url.set_path(found.entry.own_path());

        let trial = Trial {
            routes: &routes,
            forwarder,
            found,
            backend: &route.backend,
            url,
            is_grpc: false,
        };
        verdict(trial).await
    }
}

async fn verdict(trial: Trial<'_>) -> Option<Result<(), String>> {
    match trial.run().await {
        Ok(_) => Some(Ok(())),
        Err(TrialError::Forward(ForwardError::Unavailable(_))) => None,
        Err(error) => Some(Err(error.to_string())),
    }
}
