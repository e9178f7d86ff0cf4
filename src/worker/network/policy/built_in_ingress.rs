//! The built-in ingress as a peer of policies. Selectors see it as a pod, although it runs in the servers' processes.

use crate::catalog::{ServiceEndpoints, View};
use coracle_object::network_policy::fields::{PodFields, Protocol};
use coracle_object::network_policy::{Namespaces, Peer, Rule};
use coracle_records::annotations::ingress::{NAME_LABEL, NAMESPACE, SERVICE};
use std::net::IpAddr;

/// A port of the ingress on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    pub address: IpAddr,
    pub port: u16,
    pub service_port: u16,
    pub name: Box<str>,
}

/// Includes endpoints that are not ready, because a server also takes requests at its own address.
pub fn listeners(view: &View) -> Vec<Listener> {
    let services = view.services().iter().filter(|service| service.is_ingress);
    services.flat_map(|service| listeners_of(service)).collect()
}

fn listeners_of(service: &ServiceEndpoints) -> Vec<Listener> {
    let listeners = service.endpoints().flat_map(|(slice, endpoint)| {
        service.ports.iter().filter_map(|port| {
            Some(Listener {
                address: endpoint.address,
                port: slice.port(&port.name, port.protocol)?,
                service_port: port.port,
                name: port.name.clone(),
            })
        })
    });
    listeners.collect()
}

pub fn is_selected(rule: &Rule, namespaces: &Namespaces) -> bool {
    let pod = PodFields {
        namespace: NAMESPACE.to_owned(),
        labels: [(NAME_LABEL.to_owned(), SERVICE.to_owned())].into(),
        ..PodFields::default()
    };
    let mut peers = rule.peers.iter().flatten();
    peers.any(|peer| matches!(peer, Peer::Pods(selector) if selector.matches(&pod, namespaces)))
}

impl Listener {
    /// Egress rules name the Service's ports, so that they do not depend on each server's flags.
    pub fn is_allowed_by(&self, rule: &Rule) -> bool {
        rule.allows_port(Protocol::Tcp, self.service_port, |name| *name == *self.name)
    }
}
