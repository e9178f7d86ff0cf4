//! Elements of the nftables maps that packets are looked up in: Services' addresses and node ports, with their chains.
//! Pure.

use super::loopback::{self, Reach};
use super::names::ServicePort;
use super::targets::{Scope, targets};
use super::{ProxyConfig, is_proxied};
use crate::catalog::View;
use crate::family::FamilySyntax;
use coracle_object::ip_family::IpFamily;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The element's value by set or map and key; empty for sets.
pub type Elements = BTreeMap<(String, String), String>;

/// Elements for all Services. If two claim the same external address, the first by namespace and name gets it.
pub fn map_elements(view: &View, config: &ProxyConfig) -> Elements {
    let mut elements = Elements::new();
    for service in view.services().iter().filter(|service| is_proxied(service)) {
        for port in &service.ports {
            for family in IpFamily::BOTH {
                let service_port = ServicePort {
                    service,
                    port,
                    family,
                };
                add_port(&mut elements, service_port, config);
            }
        }
    }
    elements
}

fn add_port(elements: &mut Elements, service_port: ServicePort, config: &ProxyConfig) {
    let ServicePort {
        service,
        port,
        family,
    } = service_port;
    let digit = family.digit();
    let is_of = |address: &&IpAddr| IpFamily::of(**address) == family;
    let has_any = |reach| !targets(service, port, family, reach).is_empty();
    let is_served = has_any(Scope::Cluster(config));
    let inside = match (is_served, service.internal_local) {
        (false, _) => REJECT.to_owned(),
        (true, false) => format!("goto {}", service_port.cluster_chain()),
        (true, true) if has_any(Scope::Node(config)) => {
            format!("goto {}", service_port.local_chain())
        }
        (true, true) => "drop".to_owned(),
    };
    // Another node's address still leads to a Compose service, but hides the client.
    let is_published_here = service.is_published && has_any(Scope::Node(config));
    let outside = match (is_served, service.external_local || is_published_here) {
        (false, _) => REJECT.to_owned(),
        (true, false) => format!("goto {}", service_port.cluster_chain()),
        (true, true) => format!("goto {}", service_port.external_chain()),
    };
    let (protocol, number) = (port.protocol.name(), port.port);
    let mut at = |address: &IpAddr, to: &str| {
        let key = format!("{address} . {protocol} . {number}");
        let place = (format!("svc-ways{digit}"), key);
        elements.entry(place).or_insert_with(|| to.to_owned());
    };
    for address in service.cluster_ips.iter().filter(is_of) {
        at(address, &inside);
    }
    let external = service.external_ips.iter();
    let balanced: &[IpAddr] = if port.is_granted {
        &service.load_balancer_ips
    } else {
        &[]
    };
    // A stopped Compose service leaves its port on the nodes' own addresses to their hosts.
    if is_served || !service.is_published || !service.announcers.is_empty() {
        for address in external.chain(balanced).filter(is_of) {
            at(address, &outside);
        }
    }
    if family == IpFamily::V4 {
        add_loopback(elements, service_port, config);
    }
    // A node port exists for each family of the Service.
    let has_family = service.cluster_ips.iter().any(|ip| is_of(&ip));
    if let Some(node_port) = port.node_port.filter(|_| has_family) {
        let key = format!("{protocol} . {node_port}");
        elements.insert((format!("svc-nodes{digit}"), key), outside);
    }
    if service.source_ranges.is_empty() {
        return;
    }
    for address in balanced.iter().filter(is_of) {
        let key = format!("{address} . {protocol} . {number}");
        for range in outermost(&service.source_ranges, family) {
            let key = format!("{key} . {range}");
            elements.insert((format!("svc-guests{digit}"), key), String::new());
        }
        elements.insert((format!("svc-guarded{digit}"), key), String::new());
    }
}

fn add_loopback(elements: &mut Elements, service_port: ServicePort, config: &ProxyConfig) {
    let ServicePort { service, port, .. } = service_port;
    let chain = match loopback::reach(service, port, config) {
        Some(Reach::Cluster) => service_port.cluster_chain(),
        Some(Reach::Node) => service_port.local_chain(),
        None => return,
    };

    let taken = &config.host_loopback_ports;
    let is_free = |number: &u16| !taken.contains(&(port.protocol, *number));
    for number in loopback::numbers(service, port).filter(is_free) {
        let protocol = port.protocol.name();
        let key = format!("{} . {protocol} . {number}", loopback::ADDRESS);
        elements
            .entry(("svc-ways4".to_owned(), key))
            .or_insert_with(|| format!("goto {chain}"));
    }
}

const REJECT: &str = "goto svc-reject";

/// Ranges of the family without those inside others, because a set accepts no overlapping ranges.
fn outermost(ranges: &[IpNet], family: IpFamily) -> Vec<IpNet> {
    let mut ranges: Vec<IpNet> = ranges
        .iter()
        .filter(|range| IpFamily::of(range.addr()) == family)
        .map(IpNet::trunc)
        .collect();
    ranges.sort_unstable_by_key(|range| (range.prefix_len(), range.addr()));
    let mut outer: Vec<IpNet> = Vec::new();
    for range in ranges {
        if !outer.iter().any(|wider| wider.contains(&range)) {
            outer.push(range);
        }
    }
    outer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_do_not_overlap() {
        let range = |address: &str, prefix| IpNet::new(address.parse().unwrap(), prefix).unwrap();
        let ranges = [
            range("10.1.0.0", 16),
            range("10.9.9.9", 8),
            range("192.168.0.0", 24),
            range("192.168.0.0", 24),
            range("fd00::1", 8),
        ];
        let found = outermost(&ranges, IpFamily::V4);
        assert_eq!(found, [range("10.0.0.0", 8), range("192.168.0.0", 24)]);
        assert_eq!(outermost(&ranges, IpFamily::V6), [range("fd00::", 8)]);
        assert_eq!(
            outermost(&[range("1.2.3.4", 0), ranges[0]], IpFamily::V4).len(),
            1
        );
    }
}
