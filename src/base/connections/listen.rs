//! Opens listening sockets.

use super::reserved::{self, Port, Protocol};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// Connections that wait in the kernel's queue. When it is full, new clients wait seconds for their next attempt.
pub(crate) const BACKLOG: i32 = 1024;

/// A non-blocking listener. `[::]` means both IP families, or IPv4 alone on a kernel without IPv6.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let protocol = Protocol::Tcp;
    reserved::take_or_bind(Port { protocol, address }).map(Socket::into)
}

/// Like [`listen`], for a server of datagrams.
pub fn listen_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let protocol = Protocol::Udp;
    reserved::take_or_bind(Port { protocol, address }).map(Socket::into)
}

pub(crate) fn bind(Port { protocol, address }: Port) -> io::Result<Socket> {
    let kind = match protocol {
        Protocol::Tcp => Type::STREAM,
        Protocol::Udp => Type::DGRAM,
    };
    let is_any = address.is_ipv6() && address.ip().is_unspecified();
    let socket = match Socket::new(Domain::for_address(address), kind, None) {
        Err(_) if is_any => {
            let address = (Ipv4Addr::UNSPECIFIED, address.port()).into();
            return bind(Port { protocol, address });
        }
        socket => socket?,
    };

    if is_any {
        socket.set_only_v6(false)?;
    }
    // With UDP, this option would let two programs share the port.
    socket.set_reuse_address(protocol == Protocol::Tcp)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    if protocol == Protocol::Tcp {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}
