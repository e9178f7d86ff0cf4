//! Chooses the endpoints that receive new connections. Pure.

use super::ProxyConfig;
use super::topology::preferred;
use crate::catalog::{Endpoint, Port, ServiceEndpoints};
use coracle_object::ip_family::IpFamily;
use std::net::IpAddr;

/// Address and port of an endpoint.
pub type Target = (IpAddr, u16);

/// Which endpoints are considered.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// Endpoints on all nodes, or the preferred ones if the Service has topology hints.
    Cluster(&'a ProxyConfig),
    /// Endpoints on this node.
    Node(&'a ProxyConfig),
}

/// Sorted endpoints of `port`: the ready ones, or if there are none, those that still answer while they terminate. So a
/// node whose last pod terminates loses no connection.
/// <https://github.com/kubernetes/enhancements/tree/master/keps/sig-network/1669-proxy-terminating-endpoints>
pub fn targets(
    service: &ServiceEndpoints,
    port: &Port,
    family: IpFamily,
    reach: Scope,
) -> Vec<Target> {
    let of = |condition: fn(&Endpoint) -> bool| -> Vec<(Target, &Endpoint)> {
        let endpoints = service.endpoints();
        let chosen = endpoints.filter(|(_, one)| condition(one) && is_in_scope(one, family, reach));
        chosen
            .filter_map(|(slice, one)| {
                let number = slice.port(&port.name, port.protocol)?;
                Some(((one.address, number), one))
            })
            .collect()
    };
    let ready = of(|endpoint| endpoint.ready);
    let mut found: Vec<Target> = match reach {
        _ if ready.is_empty() => {
            let ending = of(|endpoint| endpoint.serving && endpoint.terminating).into_iter();
            ending.map(|(target, _)| target).collect()
        }
        Scope::Cluster(config) => preferred(ready, config),
        Scope::Node(_) => ready.into_iter().map(|(target, _)| target).collect(),
    };
    found.sort_unstable();
    // A pod may be in two slices while it moves between them.
    found.dedup();
    found
}

fn is_in_scope(endpoint: &Endpoint, family: IpFamily, reach: Scope) -> bool {
    let here = match reach {
        Scope::Cluster(_) => true,
        Scope::Node(config) => endpoint.node.as_deref() == Some(&*config.node),
    };
    here && IpFamily::of(endpoint.address) == family
}
