//! The servers that `--join` names, in the forms that people type.

use coracle_mesh::{Mesh, PORT, PeerId};
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

/// The API's port, which other distributions use for joins.
const API_PORT: u16 = 6443;
/// Interval of lookups while a member reaches no server.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerName {
    host: String,
    /// UDP ports to try.
    ports: Vec<u16>,
}

/// It does not quote the text, which may be a misplaced token, and would reach the log and the boot partition.
#[derive(Debug, thiserror::Error)]
#[error("a server to join must look like 192.168.1.10, boat.local:7443 or https://boat:6443")]
pub struct InvalidServerName;

impl FromStr for ServerName {
    type Err = InvalidServerName;

    fn from_str(text: &str) -> Result<ServerName, InvalidServerName> {
        let url = text.trim().split_once("://");
        let authority = url
            .map_or(text.trim(), |(_, rest)| rest)
            .trim_end_matches('/');
        let is_address = |host: &str| {
            host.split('%')
                .next()
                .is_some_and(|bare| bare.parse::<IpAddr>().is_ok())
        };
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !is_address(authority) && !authority.ends_with(']') => (
                host,
                Some(port.parse::<u16>().map_err(|_| InvalidServerName)?),
            ),
            _ => (authority, None),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_name = !host.is_empty()
            && host
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !is_name && !is_address(host) {
            return Err(InvalidServerName);
        }
        let ports = match port {
            None => vec![PORT],
            // Probably the API's, but a mesh may listen there too.
            Some(port) if port != PORT && (port == API_PORT || url.is_some()) => vec![PORT, port],
            Some(port) => vec![port],
        };
        Ok(ServerName {
            host: host.to_owned(),
            ports,
        })
    }
}

impl ServerName {
    async fn resolve(&self) -> Result<Vec<SocketAddr>, anyhow::Error> {
        let found = coracle_client::resolve::lookup(&self.host, PORT)
            .await
            .map_err(|error| {
                anyhow::anyhow!(
                    "cannot resolve the server name {} ({error}); use its IP address instead",
                    self.host
                )
            })?;
        let with_port = |port: u16| {
            found.iter().copied().map(move |mut address| {
                address.set_port(port);
                address
            })
        };
        Ok(self.ports.iter().copied().flat_map(with_port).collect())
    }
}

/// The addresses of all names that have some. Fails if none has.
pub async fn resolve_all(names: &[ServerName]) -> Result<Vec<SocketAddr>, anyhow::Error> {
    let (mut addresses, mut failure) = (Vec::new(), None);
    for found in futures::future::join_all(names.iter().map(ServerName::resolve)).await {
        match found {
            Ok(found) => addresses.extend(found),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure
        .filter(|_| addresses.is_empty())
        .map_or(Ok(addresses), Err)
}

/// Looks the names up whenever this member reaches none of the `servers`. Any of them may have these addresses now: a
/// peer must prove its identity anyway.
pub async fn follow(names: Vec<ServerName>, servers: Vec<PeerId>, mesh: Mesh) {
    let mut has_warned = false;
    loop {
        if !mesh
            .peers()
            .iter()
            .any(|peer| peer.server && peer.is_connected())
        {
            match resolve_all(&names).await {
                Ok(addresses) => servers
                    .iter()
                    .for_each(|id| mesh.add_address(*id, &addresses)),
                // A member knows other addresses. The name may also be served by the cluster's own DNS.
                Err(error) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!("{error:#}");
                }
                Err(_) => {}
            }
        }
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_read_as_people_type_them() {
        for (text, expected) in [
            ("192.0.2.1", "192.0.2.1 [7443]"),
            (" boat.local:7000 ", "boat.local [7000]"),
            ("boat:6443", "boat [7443, 6443]"),
            ("https://boat:16443/", "boat [7443, 16443]"),
            ("https://boat", "boat [7443]"),
            ("fd00::1", "fd00::1 [7443]"),
            ("[fd00::1]", "fd00::1 [7443]"),
            ("[fe80::1%2]:7443", "fe80::1%2 [7443]"),
            ("https://[fd00::1]:6443", "fd00::1 [7443, 6443]"),
            ("", ""),
            ("boat:port", ""),
            ("https://boat/path", ""),
        ] {
            let found = text
                .parse()
                .map(|ServerName { host, ports }| format!("{host} {ports:?}"));
            assert_eq!(found.unwrap_or_default(), expected, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_server_has_a_host_and_a_port(text in r"(https://|[\[\]:/%.]|[0-9a-f]{1,4}|\PC){0,10}") {
            if let Ok(ServerName { host, ports }) = text.parse() {
                proptest::prop_assert!(!host.is_empty() && !ports.is_empty());
            }
        }
    }
}
