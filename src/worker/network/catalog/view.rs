//! A snapshot of all Services, with look-up by name and by address.

use super::{Endpoint, Service, Slice};
use coracle_records::annotations::ingress;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

/// A Service with its endpoints. Dereferences to the [`Service`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceEndpoints {
    pub service: Arc<Service>,
    /// Sorted by name.
    pub slices: Box<[Arc<Slice>]>,
}

impl Deref for ServiceEndpoints {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

impl ServiceEndpoints {
    /// The node of each ready endpoint.
    pub fn ready_nodes(&self) -> impl Iterator<Item = &str> {
        let ready = self.endpoints().filter(|(_, endpoint)| endpoint.ready);
        ready.filter_map(|(_, endpoint)| endpoint.node.as_deref())
    }

    /// All endpoints, each with its slice, which has the ports.
    pub fn endpoints(&self) -> impl Iterator<Item = (&Slice, &Endpoint)> {
        let slices = self.slices.iter().map(AsRef::as_ref);
        slices.flat_map(|slice: &Slice| {
            slice
                .endpoints
                .iter()
                .map(move |endpoint| (slice, endpoint))
        })
    }
}

/// An immutable snapshot of the catalog.
#[derive(Debug, Clone, Default)]
pub struct View {
    is_complete: bool,
    /// Sorted by namespace and name.
    services: Box<[Arc<ServiceEndpoints>]>,
    /// Cluster addresses in ascending order, with the index of their Service.
    addresses: Box<[(IpAddr, u32)]>,
    /// Those of `services` that have aliases.
    aliased: Box<[Arc<ServiceEndpoints>]>,
}

impl View {
    /// Builds a complete view.
    pub fn new(services: impl IntoIterator<Item = Arc<ServiceEndpoints>>) -> View {
        let mut services: Box<[Arc<ServiceEndpoints>]> = services.into_iter().collect();
        services.sort_by(|a, b| key(a).cmp(&key(b)));
        let mut addresses = Vec::with_capacity(services.len());
        for (number, service) in (0u32..).zip(&services) {
            addresses.extend(service.cluster_ips.iter().map(|ip| (*ip, number)));
        }
        addresses.sort_unstable();
        View {
            is_complete: true,
            aliased: services
                .iter()
                .filter(|service| !service.aliases.is_empty())
                .cloned()
                .collect(),
            services,
            addresses: addresses.into(),
        }
    }

    /// Whether Services and slices have been listed.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Sorted by namespace and name.
    pub fn services(&self) -> &[Arc<ServiceEndpoints>] {
        &self.services
    }

    pub fn service(&self, namespace: &str, name: &str) -> Option<&Arc<ServiceEndpoints>> {
        let found = self
            .services
            .binary_search_by(|entry| key(entry).cmp(&(namespace, name)));
        self.services.get(found.ok()?)
    }

    pub fn in_namespace(
        &self,
        namespace: &str,
    ) -> impl Iterator<Item = &ServiceEndpoints> + use<'_> {
        of_namespace(&self.services, namespace)
    }

    /// The Services of the namespace that have aliases.
    pub fn with_aliases(&self, namespace: &str) -> impl Iterator<Item = &ServiceEndpoints> {
        of_namespace(&self.aliased, namespace)
    }

    /// The Service of the built-in ingress.
    pub fn ingress(&self) -> Option<&Arc<ServiceEndpoints>> {
        self.service(ingress::NAMESPACE, ingress::SERVICE)
            .filter(|service| service.is_ingress)
    }

    /// The Service with this cluster address.
    pub fn by_address(&self, address: IpAddr) -> Option<&Arc<ServiceEndpoints>> {
        let found = self
            .addresses
            .binary_search_by(|entry| entry.0.cmp(&address));
        let (_, number) = self.addresses.get(found.ok()?)?;
        self.services.get(*number as usize)
    }
}

fn key(service: &ServiceEndpoints) -> (&str, &str) {
    (&service.namespace, &service.name)
}

fn of_namespace<'a>(
    sorted: &'a [Arc<ServiceEndpoints>],
    namespace: &str,
) -> impl Iterator<Item = &'a ServiceEndpoints> + use<'a> {
    let first = sorted.partition_point(|service| &*service.namespace < namespace);
    let end = sorted.partition_point(|service| &*service.namespace <= namespace);
    sorted.iter().take(end).skip(first).map(Arc::as_ref)
}
