//! Lets the rest of the node try a route, also one that no client has asked for.

use crate::error_response::ForwardError;
use crate::forward::Forwarder;
use crate::pipeline::host_name;
use crate::routes::Routes;
use crate::trial::{Trial, TrialError};
use coracle_client::outside::Url;
use coracle_ingress_rules::route::Listener;
use futures::future::BoxFuture;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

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
            return Some(Err("the ingress has no open route for it".to_owned()));
        };
        let route = found.entry.route.clone();
        if route.policy.redirect.is_some() {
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
        match trial.run().await {
            Ok(_) => Some(Ok(())),
            Err(TrialError::Forward(ForwardError::Unavailable(_))) => None,
            Err(error) => Some(Err(error.to_string())),
        }
    }
}
