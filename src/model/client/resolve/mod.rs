//! Resolves host names, also those below `.local`. The resolvers of macOS and Windows know these themselves.

#[cfg(target_os = "linux")]
mod multicast;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

/// `host` is a name or an address, with or without brackets.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let host = host.to_owned();
    tokio::task::spawn_blocking(move || lookup_blocking(&host, port)).await?
}

/// The system's resolver comes first: `/etc/hosts` and some offices' DNS have names below `.local` too.
pub fn lookup_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let found = (host, port).to_socket_addrs().map(Iterator::collect);
    #[cfg(target_os = "linux")]
    let found = found.or_else(|error| multicast::lookup(host, port, error));
    found
}
