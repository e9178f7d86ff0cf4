//! The ports on which programs of the host listen. A published port of a Compose service would hide them.

use super::sockets;
use crate::catalog::Protocol;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;

/// The built-in ingress gives them up for a Service.
const INGRESS_PORTS: [u16; 2] = [80, 443];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostListener {
    /// In lower case.
    pub protocol: String,
    pub address: SocketAddr,
}

/// Leaves out the node's own ingress.
pub fn read() -> io::Result<Vec<HostListener>> {
    let own = std::process::id().cast_signed();
    let is_ingress = |listener: &sockets::Listener| {
        let port = listener.address.port();
        listener.protocol == Protocol::Tcp
            && INGRESS_PORTS.contains(&port)
            && coracle_host::processes::listener_of(port) == Some(own)
    };
    let others = sockets::read(|_| false)?
        .into_iter()
        .filter(|listener| !is_ingress(listener));
    let describe = |listener: sockets::Listener| HostListener {
        protocol: listener.protocol.name().to_owned(),
        address: listener.address,
    };
    Ok(others.map(describe).collect())
}
