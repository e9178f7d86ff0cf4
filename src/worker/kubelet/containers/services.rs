//! Service environment variables for containers, from the service catalog shared by the whole node.

use crate::spec::budget::Budget;
use crate::spec::{ConfigError, service_env};
use coracle_network::catalog::{Catalog, ServiceEndpoints};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;

/// Clones share one catalog.
#[derive(Clone)]
pub struct Services(pub Catalog);

impl Services {
    /// The service variables for `pod`'s containers. Waits until the services have been listed, so that a container
    /// never starts with only some of them.
    pub async fn variables(
        &self,
        pod: &Pod,
        budget: &Budget,
    ) -> Result<Vec<(String, String)>, ConfigError> {
        let Some(view) = self.0.wait_complete().await else {
            // The node is stopping: start no more containers.
            return std::future::pending().await;
        };
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let links = pod.spec.as_ref().and_then(|s| s.enable_service_links) != Some(false);
        let own = |service: &Arc<ServiceEndpoints>| {
            let is_own = links && &*service.namespace == namespace;
            let is_api = &*service.namespace == "default" && &*service.name == "kubernetes";
            let variables = (is_own || is_api).then(|| service_env::from_catalog(service))?;
            Some((is_own, service.name.to_string(), variables?))
        };
        let mut services = Vec::new();
        for (is_own, name, service) in view.services().iter().filter_map(own) {
            budget
                .charge(service.variable_bytes(&name))
                .map_err(|error| {
                    ConfigError(format!("{error}, or set enableServiceLinks: false"))
                })?;
            services.push((is_own, name, service));
        }
        Ok(service_env::variables(services.into_iter()))
    }
}
