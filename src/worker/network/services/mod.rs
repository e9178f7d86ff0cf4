//! The Service proxy: nftables rules that forward packets for Services' addresses to endpoints.
//!
//! Input: views of the catalog, and this node's settings ([`ProxyConfig`]). Output: chains, sets and maps `svc-…` in
//! the node's table. A packet's cost does not depend on the number of Services: `base_chains.rs` looks its address up
//! in one map, and `chains.rs` has the chains behind it.
//!
//! Invariants: a change is one transaction with only the differences (`script.rs`); existing connections continue, also
//! while the node process restarts. The API's own Service and DNS are handled elsewhere ([`is_proxied`]). This module
//! does not know pods, or why an endpoint is ready.

mod announce;
mod arp;
mod base_chains;
mod chains;
mod conflicts;
mod health;
mod lan_links;
mod loopback;
mod map_elements;
mod names;
mod ndp;
mod neighbours;
mod pacing;
mod proxy;
mod rivals;
mod route;
mod script;
mod stale_flows;
mod targets;
#[cfg(test)]
mod tests;
mod topology;
mod transient_link;

pub(crate) use announce::announced_addresses;
pub use proxy::{Proxy, Zone};
pub use script::{ExistingChains, replace_all, update};
pub(crate) use transient_link::transient_link_name;

use super::catalog::ServiceEndpoints;
use coracle_object::ip_family::IpFamily;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr};

/// Bit of the packet mark for packets to masquerade. Upstream's proxy uses the same bit, so other programs that mark
/// packets avoid it.
/// <https://kubernetes.io/docs/reference/networking/virtual-ips/>
const MASQUERADE: u32 = 0x4000;

/// The node's data that the proxy needs.
#[derive(Debug, Clone)]
pub struct ProxyConfig {
    pub node: String,
    /// The node's zone, if it has one.
    pub zone: Option<Box<str>>,
    /// nftables table (family inet).
    pub table: String,
    /// Link group of this node's pods.
    pub pod_link_group: u32,
    /// The link with the node's addresses on the pod network.
    pub bridge: String,
    /// These addresses, one per family.
    pub gateways: Vec<IpAddr>,
    /// Pod networks of the whole cluster, without overlaps.
    pub pods: Vec<IpNet>,
    /// Networks of Services' cluster addresses.
    pub services: Vec<IpNet>,
    /// The cluster's DNS address, which is on every node's bridge.
    pub dns_address: Ipv4Addr,
    /// The Services' ports on which a program of the host answers at `127.0.0.1`. The proxy updates it.
    pub host_loopback_ports: loopback::Ports,
}

impl ProxyConfig {
    fn gateway(&self, family: IpFamily) -> Option<IpAddr> {
        let mut all = self.gateways.iter().copied();
        all.find(|address| IpFamily::of(*address) == family)
    }

    fn pods(&self, family: IpFamily) -> impl Iterator<Item = &IpNet> {
        let ranges = self.pods.iter();
        ranges.filter(move |range| IpFamily::of(range.addr()) == family)
    }

    fn services(&self, family: IpFamily) -> Option<IpNet> {
        let mut all = self.services.iter().copied();
        all.find(|range| IpFamily::of(range.addr()) == family)
    }
}

/// Whether this proxy handles the Service.
fn is_proxied(service: &ServiceEndpoints) -> bool {
    !service.cluster_ips.is_empty()
        && !service.has_other_proxy
        && !service.is_api_address
        && !service.is_served_by_each_node()
}
