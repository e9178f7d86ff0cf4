//! Which published ports of Compose services answer on `127.0.0.1`: all that no program of the host has there.

use crate::catalog::{Port, Protocol, ServiceEndpoints, View};
use crate::port_checks::host_listeners;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

pub const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// sshd and the node may open these after the rules are in place.
const RESERVED: [u16; 4] = [22, 6443, 7443, 10250];

pub const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub type Ports = BTreeSet<(Protocol, u16)>;

pub fn is_used(view: &View) -> bool {
    view.services().iter().any(|service| service.has_loopback)
}

/// The number under which the port is published.
pub fn number(service: &ServiceEndpoints, port: &Port) -> Option<u16> {
    let number = match service.kind {
        crate::catalog::Kind::LoadBalancer => port.is_granted.then_some(port.port),
        _ => port.node_port,
    };
    number.filter(|number| service.has_loopback && !RESERVED.contains(number))
}

/// The published ports that stay with the host. All do if its sockets cannot be read.
pub fn taken(view: &View) -> Ports {
    let services = view.services().iter();
    let ports = services.flat_map(|service| {
        service
            .ports
            .iter()
            .filter_map(|port| Some((port.protocol, number(service, port)?)))
    });
    let mut ports: Ports = ports.collect();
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
            "published ports do not answer on localhost, because the host's sockets cannot be read: {error}"
        ),
    }
    ports
}
