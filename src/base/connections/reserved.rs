//! Ports that are bound before their servers start, so that clients wait in the kernel's queue and are not refused.
//!
//! Like sockets that a service manager passes on, they belong to the process. [`crate::listen()`] takes them by address.

use super::listen::bind;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use socket2::Socket;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    Tcp,
    Udp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Port {
    pub protocol: Protocol,
    pub address: SocketAddr,
}

static RESERVED: Mutex<BTreeMap<Port, Socket>> = Mutex::new(BTreeMap::new());
static OPENED: Mutex<BTreeSet<Port>> = Mutex::new(BTreeSet::new());

/// The fixed ports that this process's servers have opened.
pub fn opened() -> Vec<Port> {
    OPENED.lock().iter().copied().collect()
}

/// Skips a port that cannot be bound. Its server gets the error later.
pub fn reserve(ports: &[Port]) {
    let bound = ports
        .iter()
        .filter_map(|port| Some((*port, bind(*port).ok()?)));
    RESERVED.lock().extend(bound);
}

/// Closes the ports that no server has taken.
pub fn release_unused() {
    RESERVED.lock().clear();
}

pub(crate) fn take_or_bind(port: Port) -> io::Result<Socket> {
    let mut reserved = RESERVED.lock();
    let socket = match reserved.remove(&port).map_or_else(|| bind(port), Ok) {
        // The user may have moved the server to another address of the same port.
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            reserved.retain(|other, _| other.address.port() != port.address.port());
            bind(port)?
        }
        bound => bound?,
    };

    if port.address.port() != 0 {
        OPENED.lock().insert(port);
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    fn reserve_free_port() -> SocketAddr {
        let address = TcpListener::bind("127.0.0.1:0")
            .and_then(|free| free.local_addr())
            .unwrap();
        let protocol = Protocol::Tcp;
        reserve(&[Port { protocol, address }]);
        address
    }

    #[test]
    fn an_early_client_reaches_the_later_server() {
        let address = reserve_free_port();
        let client = TcpStream::connect(address).unwrap();

        let listener = crate::listen(address).unwrap();
        listener.set_nonblocking(false).unwrap();

        assert_eq!(listener.accept().unwrap().1, client.local_addr().unwrap());
        assert!(opened().iter().any(|port| port.address == address));
    }

    #[test]
    fn a_reservation_yields_to_another_address_of_its_port() {
        let address = reserve_free_port();
        let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));

        let listener = crate::listen(everywhere).unwrap();

        assert_eq!(listener.local_addr().unwrap(), everywhere);
    }
}
