//! Finds servers on the local network when a new node's addresses for them are out of date.
//!
//! The node broadcasts the start of its token's fingerprint, which is no secret, and servers with that authority send it
//! back. An answer is only a hint: the handshake proves who is there.

use futures::future::join_all;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

const MAGIC: [u8; 2] = *b"CJ";
/// Keeps a query shorter than a search for a peer (`lan.rs`), which arrives at the same socket.
const FINGERPRINT_BYTES: usize = 16;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A cluster has at most five voters.
const ANSWERS_MAX: usize = 5;

/// The broadcast that asks for the servers of this authority.
pub fn query(fingerprint: &[u8; 32]) -> Vec<u8> {
    let start = fingerprint.iter().take(FINGERPRINT_BYTES);
    MAGIC.iter().chain(start).copied().collect()
}

/// Asks on the link of each IPv4 address in `own`, and returns the servers that answer.
pub async fn find_servers(
    fingerprint: &[u8; 32],
    own: &[SocketAddr],
    port: u16,
) -> BTreeSet<SocketAddr> {
    let query = query(fingerprint);
    let links = own.iter().map(SocketAddr::ip).filter(IpAddr::is_ipv4);

    let mut servers = BTreeSet::new();
    for answers in join_all(links.map(|link| ask(&query, link, port))).await {
        match answers {
            Ok(answers) => servers.extend(answers),
            Err(error) => tracing::debug!("cannot search the local network: {error}"),
        }
    }
    servers
}

async fn ask(query: &[u8], own: IpAddr, port: u16) -> io::Result<Vec<SocketAddr>> {
    let socket = UdpSocket::bind((own, 0)).await?;
    socket.set_broadcast(true)?;
    socket.send_to(query, (Ipv4Addr::BROADCAST, port)).await?;

    let deadline = tokio::time::Instant::now() + ANSWER_TIMEOUT;
    let mut buffer = vec![0; query.len()];
    let mut servers = Vec::new();
    for _ in 0..ANSWERS_MAX {
        let Ok(received) = tokio::time::timeout_at(deadline, socket.recv_from(&mut buffer)).await
        else {
            break;
        };
        let (length, source) = received?;
        if buffer.get(..length) == Some(query) {
            servers.push(source);
        }
    }
    Ok(servers)
}
