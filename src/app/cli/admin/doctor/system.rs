//! Facts that only the running machine has: whether a port is free.

use super::facts::Port;
use std::net::SocketAddr;

pub fn port(listen: SocketAddr) -> Port {
    match coracle_connections::listen(listen) {
        Ok(_) => Port::Free,
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Port::InUse,
        Err(error) => Port::Unknown(error.to_string()),
    }
}
