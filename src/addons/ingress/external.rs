//! Destinations that are given by name: ExternalName Services and sign-in URLs.
//!
//! The ingress connects from the node, so the author of an Ingress must not reach what only the node can reach. The
//! check applies to the resolved addresses, and exactly those are dialled.

use super::dns_cache::DnsCache;
use super::endpoints::{Destination, Endpoint, Unavailable, app_protocol, service_port};
use super::error_response::ForwardError;
use coracle_ingress_rules::upstream::Port;
use coracle_network::catalog::{Kind, ServiceEndpoints, View};
use coracle_records::annotations::ingress;
use http::{HeaderMap, HeaderName};
use parking_lot::RwLock;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

/// Limit of ExternalName Services that name each other.
const ALIASES_MAX: usize = 4;
/// Ends loops that no address shows, such as through a router's port forwarding.
const HOPS: HeaderName = HeaderName::from_static("x-coracle-hops");
const HOPS_MAX: u16 = 4;

#[derive(Debug, Clone, thiserror::Error)]
pub enum ExternalError {
    #[error("cannot resolve {name}: {error}")]
    Unresolved { name: String, error: Arc<io::Error> },
    #[error("{0} is a loopback, link-local or multicast address, which an Ingress must not use")]
    Forbidden(IpAddr),
    #[error(
        "the backend's external name is a Service of another namespace; name that Service in the route, with a ReferenceGrant"
    )]
    OtherNamespace,
    #[error("the backend leads back to the ingress or to itself")]
    Loop,
    #[error(
        "the request has passed an ingress {HOPS_MAX} times, so its backend probably leads back here"
    )]
    TooManyHops,
}

#[derive(Default)]
pub struct Resolver {
    dns: DnsCache,
    listeners: RwLock<Vec<SocketAddr>>,
}

impl Resolver {
    pub fn add_listener(&self, address: SocketAddr) {
        let mut listeners = self.listeners.write();
        if !listeners.contains(&address) {
            listeners.push(address);
        }
    }

    /// Whether this server's ingress or another's could be behind the endpoint.
    pub fn may_be_ingress(&self, endpoint: &Endpoint<'_>) -> bool {
        endpoint.pod.is_none()
            && self
                .listeners
                .read()
                .iter()
                .any(|own| own.port() == endpoint.address.port())
    }

    /// Resolves an ExternalName Service.
    pub async fn resolve_backend<'a>(
        &self,
        view: &'a View,
        service: &'a ServiceEndpoints,
        port: &Port,
        stays_in_namespace: bool,
    ) -> Result<Destination<'a>, ForwardError> {
        let following = self.follow(view, service, port.clone(), stays_in_namespace);
        let destination = following.await?;

        let listeners = self.listeners.read();
        let mut addresses = destination
            .endpoints
            .iter()
            .map(|endpoint| endpoint.address);
        if addresses.any(|address| {
            is_listener(address, &listeners, is_local) || is_of_ingress_service(view, address)
        }) {
            return Err(ExternalError::Loop.into());
        }
        Ok(destination)
    }

    /// Resolves the host of a URL. It may be the ingress itself: sign-in services often have an Ingress too.
    pub async fn resolve_host<'a>(
        &self,
        view: &'a View,
        host: &'a str,
        port: u16,
        is_tls: bool,
    ) -> Result<Destination<'a>, ForwardError> {
        // `SERVICE.NAMESPACE` looks like a public name, whose certificate has to be verified.
        let short = host
            .split_once('.')
            .filter(|_| !is_tls)
            .and_then(|(name, namespace)| view.service(namespace, name));
        match Self::service_named(view, host)?.or(short.map(AsRef::as_ref)) {
            Some(service) => self.follow(view, service, Port::Number(port), false).await,
            None => Ok(self.look_up(host, port).await?),
        }
    }

    async fn follow<'a>(
        &self,
        view: &'a View,
        mut service: &'a ServiceEndpoints,
        mut port: Port,
        stays_in_namespace: bool,
    ) -> Result<Destination<'a>, ForwardError> {
        let mut protocol = None;
        let mut aliases = 0;
        let mut destination = loop {
            let Kind::ExternalName(name) = &service.kind else {
                break Destination::of(service, &port)?;
            };
            aliases += 1;
            if aliases > ALIASES_MAX {
                return Err(ExternalError::Loop.into());
            }

            let number = match (service_port(service, &port), &port) {
                (Ok(listed), _) => {
                    protocol = protocol.or(app_protocol(listed));
                    listed.target_port.unwrap_or(listed.port)
                }
                // Such a Service need not list its ports.
                (Err(_), Port::Number(number)) => *number,
                (Err(error), Port::Name(_)) => return Err(error.into()),
            };
            port = Port::Number(number);
            match Self::service_named(view, name)? {
                Some(next) if stays_in_namespace && next.namespace != service.namespace => {
                    return Err(ExternalError::OtherNamespace.into());
                }
                Some(next) => service = next,
                None => break self.look_up(name, number).await?,
            }
        };

        destination.protocol = protocol.or(destination.protocol);
        Ok(destination)
    }

    /// The Service with this DNS name or cluster address. The node's resolver does not know these names.
    fn service_named<'a>(
        view: &'a View,
        host: &str,
    ) -> Result<Option<&'a ServiceEndpoints>, Unavailable> {
        if !view.is_complete() {
            return Err(Unavailable::NotSynced);
        }
        if let Ok(address) = host.parse() {
            return Ok(view.by_address(address).map(AsRef::as_ref));
        }

        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let labels = host
            .strip_suffix(".svc.cluster.local")
            .or(host.strip_suffix(".svc"));
        let Some((name, namespace)) = labels.and_then(|labels| labels.rsplit_once('.')) else {
            return Ok(None);
        };
        match view.service(namespace, name) {
            Some(service) => Ok(Some(service)),
            None => Err(Unavailable::NoSuchService(format!("{namespace}/{name}"))),
        }
    }

    async fn look_up<'a>(
        &self,
        name: &'a str,
        port: u16,
    ) -> Result<Destination<'a>, ExternalError> {
        let addresses = self.dns.look_up(name).await;
        let addresses = addresses.map_err(|error| ExternalError::Unresolved {
            name: name.to_owned(),
            error,
        })?;
        Ok(Destination {
            endpoints: permitted(&addresses, port)?,
            protocol: None,
            external_name: Some(name),
        })
    }
}

/// Leaves out the addresses that only the node may use. Fails if there are no others.
fn permitted(addresses: &[IpAddr], port: u16) -> Result<Vec<Endpoint<'static>>, ExternalError> {
    let mut endpoints = Vec::new();
    for address in addresses.iter().map(IpAddr::to_canonical) {
        let is_special = match address {
            IpAddr::V4(v4) => {
                v4.is_link_local() || v4.is_broadcast() || matches!(v4.octets(), [0, ..])
            }
            IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4().is_some(),
        };
        if !(is_special || address.is_loopback() || address.is_multicast()) {
            endpoints.push(Endpoint {
                address: SocketAddr::new(address, port),
                pod: None,
            });
        }
    }

    match addresses.first() {
        Some(first) if endpoints.is_empty() => Err(ExternalError::Forbidden(*first)),
        _ => Ok(endpoints),
    }
}

fn is_listener(
    address: SocketAddr,
    listeners: &[SocketAddr],
    is_local: fn(SocketAddr) -> bool,
) -> bool {
    let mut on_port = listeners.iter().filter(|own| own.port() == address.port());
    on_port.any(|own| own.ip() == address.ip() || (own.ip().is_unspecified() && is_local(address)))
}

/// Whether the address belongs to the ingress' own Service, whose endpoints are all servers that run it.
fn is_of_ingress_service(view: &View, address: SocketAddr) -> bool {
    let Some(service) = view.service(ingress::NAMESPACE, ingress::SERVICE) else {
        return false;
    };
    let mut virtual_addresses = service.cluster_ips.iter().chain(&service.load_balancer_ips);
    let is_virtual = virtual_addresses.any(|own| *own == address.ip());

    service.ports.iter().any(|port| {
        let mut on_host = service
            .endpoints()
            .filter(|(_, endpoint)| endpoint.address == address.ip());
        (is_virtual && port.port == address.port())
            || on_host
                .any(|(slice, _)| slice.port(&port.name, port.protocol) == Some(address.port()))
    })
}

/// Asks the kernel for the route's source address. No packet is sent, and an address without a route is not ours.
fn is_local(address: SocketAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect(address)?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address.ip())
}

/// Counts one more pass through an ingress.
pub fn count_hop(headers: &mut HeaderMap) -> Result<(), ExternalError> {
    let hops: u16 = headers
        .get(HOPS)
        .and_then(|hops| hops.to_str().ok()?.parse().ok())
        .unwrap_or(0);
    if hops >= HOPS_MAX {
        return Err(ExternalError::TooManyHops);
    }
    headers.insert(HOPS, (hops + 1).into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_the_node_alone_are_forbidden() {
        let forbidden = "127.0.0.1 127.9.9.9 0.0.0.0 0.1.2.3 169.254.7.7 224.0.0.1 255.255.255.255 \
            :: ::1 ::ffff:127.0.0.1 ::ffff:169.254.7.7 ::127.0.0.1 fe80::1 ff02::1";
        let allowed: [IpAddr; 3] =
            ["192.168.1.5", "192.0.2.1", "fd00::5"].map(|text| text.parse().unwrap());
        for address in forbidden.split(' ').map(|text| text.parse().unwrap()) {
            assert!(permitted(&[address], 80).is_err(), "{address}");
            let mixed = permitted(&[&[address], &allowed[..]].concat(), 80).unwrap();
            assert!(
                mixed
                    .iter()
                    .map(|endpoint| endpoint.address.ip())
                    .eq(allowed),
                "{address}"
            );
        }
    }

    #[test]
    fn knows_its_own_listeners() {
        let listeners = ["[::]:80", "192.0.2.2:443"].map(|text| text.parse().unwrap());
        let is_local = |address: SocketAddr| address.ip() == IpAddr::from([192, 0, 2, 1]);
        for (address, expected) in [
            ("192.0.2.1:80", true),
            ("192.0.2.2:443", true),
            ("192.0.2.1:443", false),
            ("192.0.2.3:80", false),
        ] {
            assert_eq!(
                is_listener(address.parse().unwrap(), &listeners, is_local),
                expected,
                "{address}"
            );
        }
    }
}
