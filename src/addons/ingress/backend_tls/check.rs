//! Finds the routes whose settings cannot be read, before a client does. It sends nothing to backends.

use crate::forward::Forwarder;
use crate::routes::{Entry, Routes};
use coracle_ingress_rules::route::Route;
use coracle_node_health::path_checks::{BackendTlsFault, Check, Observation};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::watch;

pub struct SettingsCheck {
    pub routes: watch::Receiver<Arc<Routes>>,
    pub forwarder: Arc<Forwarder>,
}

impl SettingsCheck {
    /// `route` is that of the entry, or of its canary.
    async fn check_route(&self, entry: &Entry, route: &Route) -> Option<Observation> {
        let source = entry.upstream().tls.as_deref()?;
        let policy = &entry.route.policy;
        let backend = &route.backend;
        if policy.is_closed
            || !entry.route.forwards()
            || !self.forwarder.uses_tls(backend, entry.upstream())
        {
            return None;
        }

        let error = self
            .forwarder
            .tls_settings
            .get(backend, source)
            .await
            .err()?;
        Some(Observation::BackendTls {
            namespace: route.namespace.to_string(),
            ingress: route.owner.to_string(),
            service: backend.service.to_string(),
            fault: BackendTlsFault::Unusable(error.to_string()),
        })
    }
}

impl Check for SettingsCheck {
    fn subject(&self) -> &'static str {
        "the ingress' settings for TLS to backends"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        let routes = self.routes.borrow().clone();
        Box::pin(async move {
            let mut configured = Vec::new();
            for entry in routes
                .entries()
                .filter(|entry| entry.upstream().tls.is_some())
            {
                configured.extend(entry.routes().map(|route| (entry, route)));
            }

            let mut observations = Vec::new();
            for (entry, route) in configured {
                if let Some(observation) = self.check_route(entry, route).await
                    && !observations.contains(&observation)
                {
                    observations.push(observation);
                }
            }
            observations
        })
    }
}
