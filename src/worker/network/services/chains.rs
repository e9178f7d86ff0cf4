//! Builds the chains of one Service, which choose an endpoint. Pure.
//!
//! NAT chains only see the first packet of a connection. The kernel handles the others the same way, even after a
//! change here.
//!
//! Rules avoid sets and maps in braces: the kernel searches all sets of the table for each one that it adds or lists.

use super::loopback::{self, Reach};
use super::names::ServicePort;
use super::targets::{Scope, Target, targets};
use super::{MASQUERADE, ProxyConfig, is_proxied};
use crate::catalog::ServiceEndpoints;
use crate::family::FamilySyntax;
use coracle_object::ip_family::IpFamily;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Up to this many endpoints get a rule each. More share a map, which a packet passes faster and `nft` reads with less
/// memory.
const ENDPOINT_RULES_MAX: usize = 4;

/// Chains and sets of a Service, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Chains {
    /// Rules by chain.
    pub chains: BTreeMap<String, Vec<String>>,
    /// Declarations of sets that rules fill.
    pub sets: BTreeMap<String, String>,
}

impl Chains {
    pub fn add(&mut self, service: &ServiceEndpoints, config: &ProxyConfig) {
        if !is_proxied(service) {
            return;
        }
        for port in &service.ports {
            for family in IpFamily::BOTH {
                let service_port = ServicePort {
                    service,
                    port,
                    family,
                };
                self.add_port(service_port, config);
            }
        }
    }

    fn add_port(&mut self, service_port: ServicePort, config: &ProxyConfig) {
        let ServicePort {
            service,
            port,
            family,
        } = service_port;
        let everywhere = targets(service, port, family, Scope::Cluster(config));
        if everywhere.is_empty() {
            return;
        }
        let needs_local_chain = service.internal_local
            || service.external_local
            || service.is_published
            || loopback::reach(service, port, config) == Some(Reach::Node);
        let here = if needs_local_chain {
            targets(service, port, family, Scope::Node(config))
        } else {
            Vec::new()
        };
        let header = family.header();
        if let Some(timeout) = service.affinity {
            // Local endpoints may be missing in `everywhere`: terminating ones, or ones that topology hints exclude.
            for target in everywhere.iter().chain(&here) {
                self.add_affinity(service_port, *target, timeout);
            }
        }
        let mut rules = Vec::new();
        // Answers have to return through this node, so clients outside the pod network are masqueraded.
        let outside = config
            .pods(family)
            .map(|pods| format!("{header} saddr != {pods} "));
        let outside: String = outside.collect();
        if service.is_ingress {
            // The ingress may trust the addresses of nodes, so another machine must never get one.
            rules.push(format!("{outside}fib saddr type != local drop"));
        }
        if !outside.is_empty() {
            rules.push(format!(
                "{outside}meta mark set meta mark | {MASQUERADE:#x}"
            ));
        }
        choose(service_port, &everywhere, &mut rules);
        self.chains.insert(service_port.cluster_chain(), rules);
        if !here.is_empty() {
            let mut rules = Vec::new();
            choose(service_port, &here, &mut rules);
            self.chains.insert(service_port.local_chain(), rules);
        }
        if service.external_local || service.is_published && !here.is_empty() {
            let all = service_port.cluster_chain();
            let mut rules = vec![format!("fib saddr type local goto {all}")];
            for pods in config.pods(family) {
                rules.push(format!("{header} saddr {pods} goto {all}"));
            }
            // Load balancers take a missing answer for "no endpoints here".
            rules.push(if here.is_empty() {
                "drop".to_owned()
            } else {
                format!("goto {}", service_port.local_chain())
            });
            self.chains.insert(service_port.external_chain(), rules);
        }
    }

    /// Chain and set for client IP affinity with one endpoint.
    fn add_affinity(&mut self, service_port: ServicePort, target: Target, timeout: Duration) {
        let (header, clients) = (
            service_port.family.header(),
            service_port.affinity_set(target.0, timeout),
        );
        let declared = format!(
            "type {}; flags dynamic,timeout; timeout {}s;",
            service_port.family.type_name(),
            timeout.as_secs()
        );
        self.sets.insert(clients.clone(), declared);
        let rules = vec![
            format!("update @{clients} {{ {header} saddr }}"),
            dnat_rule(service_port, target),
        ];
        self.chains
            .insert(service_port.endpoint_chain(target.0), rules);
    }
}

/// Rules that choose one of the targets.
fn choose(service_port: ServicePort, targets: &[Target], rules: &mut Vec<String>) {
    let (header, protocol) = (
        service_port.family.header(),
        service_port.port.protocol.name(),
    );
    let count = targets.len();
    let numbered = |value: &dyn Fn(&Target) -> String| {
        let all = targets.iter().enumerate();
        let all: Vec<String> = all
            .map(|(n, one)| format!("{n} : {}", value(one)))
            .collect();
        all.join(", ")
    };
    if let Some(timeout) = service_port.service.affinity {
        for (address, _) in targets {
            let (clients, one) = (
                service_port.affinity_set(*address, timeout),
                service_port.endpoint_chain(*address),
            );
            rules.push(format!("{header} saddr @{clients} goto {one}"));
        }
        let choices =
            numbered(&|(address, _)| format!("goto {}", service_port.endpoint_chain(*address)));
        rules.push(format!("numgen random mod {count} vmap {{ {choices} }}"));
    } else if count <= ENDPOINT_RULES_MAX {
        // Each rule takes its share of the connections that the earlier ones left.
        for (remaining, target) in (1..=count).rev().zip(targets) {
            let dnat = dnat_rule(service_port, *target);
            rules.push(match remaining {
                1 => dnat,
                _ => format!("numgen random mod {remaining} == 0 {dnat}"),
            });
        }
    } else {
        let ways = numbered(&|(address, port)| format!("{address} . {port}"));
        rules.push(format!(
            "meta l4proto {protocol} dnat {header} to numgen random mod {count} map {{ {ways} }}"
        ));
    }
}

fn dnat_rule(service_port: ServicePort, (address, port): Target) -> String {
    let (header, protocol) = (
        service_port.family.header(),
        service_port.port.protocol.name(),
    );
    let address = match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    };
    format!("meta l4proto {protocol} dnat {header} to {address}:{port}")
}
