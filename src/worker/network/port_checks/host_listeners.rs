//! The ports on which programs of the host listen. A published port of a Compose service would hide them.

use super::sockets;
use crate::catalog::Protocol;
use crate::overlay::VXLAN_PORT;
use coracle_host::processes;
use coracle_records::held_ports::HostListener;
use std::io;

/// The built-in ingress gives them up for a Service.
const INGRESS_PORTS: [u16; 2] = [80, 443];

/// Leaves out the node's own ingress.
pub fn read() -> io::Result<Vec<HostListener>> {
    let own = std::process::id().cast_signed();
    let is_ingress = |listener: &sockets::Listener| {
        let port = listener.address.port();
        listener.protocol == Protocol::Tcp
            && INGRESS_PORTS.contains(&port)
            && processes::listener_of(port) == Some(own)
    };
    let others = sockets::read(|_| false)?
        .into_iter()
        .filter(|listener| !is_ingress(listener));
    let describe = |listener: sockets::Listener| HostListener {
        protocol: listener.protocol.name().to_owned(),
        address: listener.address,
        is_own: false,
    };
    Ok(others.map(describe).collect())
}

/// Like [`read`], but slower, because it reads all sockets of the host.
pub fn read_with_owners() -> io::Result<Vec<HostListener>> {
    let (tcp, mut udp) = (processes::own_tcp_ports(), processes::own_udp_ports());
    // The overlay's socket belongs to the kernel.
    udp.push(VXLAN_PORT);

    let mut listeners = read()?;
    for listener in &mut listeners {
        let port = listener.address.port();
        listener.is_own = match listener.protocol.as_str() {
            "tcp" => tcp.contains(&port),
            "udp" => udp.contains(&port),
            _ => false,
        };
    }
    Ok(listeners)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, UdpSocket};

    #[test]
    fn the_ports_of_this_process_are_marked() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();

        let listeners = read_with_owners().unwrap();
        for (protocol, address) in [("tcp", tcp.local_addr()), ("udp", udp.local_addr())] {
            let expected = HostListener {
                protocol: protocol.to_owned(),
                address: address.unwrap(),
                is_own: true,
            };
            assert!(listeners.contains(&expected), "{expected:?}");
        }
    }
}
