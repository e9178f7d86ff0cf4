//! Names of a Service's chains and sets, readable in `nft list ruleset`.
//!
//! The kernel allows 255 bytes. Namespace and name have at most 63 each, which leaves room for the longest prefix and
//! address.

use crate::catalog::{Port, ServiceEndpoints};
use crate::family::FamilySyntax;
use coracle_object::ip_family::IpFamily;
use std::net::IpAddr;
use std::time::Duration;

/// A Service's port in one address family: `default/web/80/tcp`.
#[derive(Debug, Clone, Copy)]
pub struct ServicePort<'a> {
    pub service: &'a ServiceEndpoints,
    pub port: &'a Port,
    pub family: IpFamily,
}

impl ServicePort<'_> {
    fn name(&self, part: &str) -> String {
        let ServicePort {
            service,
            port,
            family,
        } = self;
        format!(
            "svc-{part}{}-{}/{}/{}/{}",
            family.digit(),
            service.namespace,
            service.name,
            port.port,
            port.protocol.name()
        )
    }

    /// Chain that forwards to any endpoint.
    pub fn cluster_chain(&self) -> String {
        self.name("all")
    }

    /// Chain that forwards to endpoints on this node.
    pub fn local_chain(&self) -> String {
        self.name("local")
    }

    /// Chain that forwards external clients to endpoints on this node, and others to any.
    pub fn external_chain(&self) -> String {
        self.name("outside")
    }

    /// Chain that forwards to one endpoint and remembers the client.
    pub fn endpoint_chain(&self, address: IpAddr) -> String {
        self.name("one") + "/" + &plain(address)
    }

    /// Set of the clients with affinity to one endpoint. The timeout is part of the name, because the kernel cannot
    /// change it later.
    pub fn affinity_set(&self, address: IpAddr, timeout: Duration) -> String {
        let seconds = timeout.as_secs();
        format!("{}/{seconds}/{}", self.name("for"), plain(address))
    }
}

/// The address without colons, which names must not contain.
fn plain(address: IpAddr) -> String {
    address.to_string().replace(':', ".")
}
