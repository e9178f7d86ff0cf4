//! Which node ports and load balancers' ports answer on `127.0.0.1`: all that no program of the host has there.

use super::ProxyConfig;
use super::targets::{Scope, targets};
use crate::catalog::{Kind, Port, Protocol, ServiceEndpoints, View};
use crate::port_checks::host_listeners;
use coracle_object::ip_family::IpFamily;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

pub const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// sshd and the node may open these after the rules are in place.
const RESERVED: [u16; 4] = [22, 6443, 7443, 10250];

pub const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub type Ports = BTreeSet<(Protocol, u16)>;

/// The endpoints that get the connections from `127.0.0.1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Cluster,
    Node,
}

pub fn is_used(view: &View) -> bool {
    wanted(view).next().is_some()
}

fn wanted(view: &View) -> impl Iterator<Item = (Protocol, u16)> {
    view.services().iter().flat_map(|service| {
        let ports = service.ports.iter();
        ports.flat_map(|port| numbers(service, port).map(|number| (port.protocol, number)))
    })
}

/// The numbers under which the port answers.
pub fn numbers(service: &ServiceEndpoints, port: &Port) -> impl Iterator<Item = u16> {
    let is_balanced = service.kind == Kind::LoadBalancer && service.has_loopback && port.is_granted;
    let numbers = [is_balanced.then_some(port.port), port.node_port];

    // The ingress listens there itself.
    let is_served = move |number: &u16| !service.is_ingress && !RESERVED.contains(number);
    numbers.into_iter().flatten().filter(is_served)
}

/// Only the links of pods and of the overlay route loopback addresses. On the LAN's link, that would open the host's own
/// loopback ports to the neighbours, so endpoints there are out of reach.
pub fn reach(service: &ServiceEndpoints, port: &Port, config: &ProxyConfig) -> Option<Reach> {
    numbers(service, port).next()?;

    let is_pod = |address: &IpAddr| config.pods.iter().any(|pods| pods.contains(address));
    let everywhere = targets(service, port, IpFamily::V4, Scope::Cluster(config));
    let are_pods = !everywhere.is_empty() && everywhere.iter().all(|(address, _)| is_pod(address));
    // As under Docker, a Compose service answers only on its own board.
    if are_pods && !service.is_published {
        return Some(Reach::Cluster);
    }

    let here = targets(service, port, IpFamily::V4, Scope::Node(config));
    (!here.is_empty()).then_some(Reach::Node)
}

/// The ports that stay with the host. All do if its sockets cannot be read.
pub fn taken(view: &View) -> Ports {
    let mut ports: Ports = wanted(view).collect();
    if ports.is_empty() {
        return ports;
    }

    match host_listeners::read() {
        Ok(listeners) => ports.retain(|(protocol, port)| {
            listeners.iter().any(|listener| {
                let address = listener.address.ip();
                (address == ADDRESS || address.is_unspecified())
                    && listener.address.port() == *port
                    && listener.protocol == protocol.name()
            })
        }),
        Err(error) => tracing::warn!(
            "Services do not answer on localhost, because the host's sockets cannot be read: {error}"
        ),
    }
    ports
}
