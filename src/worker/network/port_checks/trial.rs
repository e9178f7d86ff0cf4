//! Tries a port without disturbing the program behind it.

use coracle_node_health::path_checks::PortFault;
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::timeout;

/// Leaves time for a second SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// This node's own kernel sends the refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(100);

/// Begins a TCP handshake. Its last ACK is delayed and a reset comes first, so the program sees no connection.
pub async fn tcp(address: SocketAddr) -> io::Result<Option<PortFault>> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM.nonblocking(),
        None,
    )?;
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))?;

    let connecting = TcpSocket::from_std_stream(socket.into()).connect(address);
    Ok(match timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(PortFault::Closed),
        _ => Some(PortFault::NoAnswer),
    })
}

/// Sends an empty datagram to a pod of this node. Only a refusal is a fault.
pub(super) async fn udp(address: SocketAddr) -> io::Result<Option<PortFault>> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM.nonblocking(),
        None,
    )?;
    if socket
        .connect(&address.into())
        .and_then(|()| socket.send(&[]))
        .is_err()
    {
        return Ok(Some(PortFault::NoAnswer));
    }

    let socket = UdpSocket::from_std(socket.into())?;
    if let Ok(ready) = timeout(REFUSAL_TIMEOUT, socket.ready(Interest::ERROR)).await {
        ready?;
    }
    Ok(socket.take_error()?.map(|_| PortFault::Closed))
}
