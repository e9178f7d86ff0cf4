//! Orders the host's addresses by how likely other nodes reach it there. Pure.

use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkKind {
    Ordinary,
    /// A VPN, a modem, or a link without neighbours.
    Tunnel,
    /// Leads only to this host's containers or virtual machines.
    LocalBridge,
}

#[derive(Debug, Clone)]
pub struct Link {
    pub name: String,
    pub kind: LinkKind,
    pub has_carrier: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Address {
    pub link: u32,
    /// The address with its prefix.
    pub network: IpNet,
}

/// Of the main table only: a VPN's own table says nothing about where the other boards are.
#[derive(Debug, Clone, Copy, Default)]
pub struct DefaultRoute {
    pub link: u32,
    pub is_ipv6: bool,
    pub metric: u32,
    pub gateway: Option<IpAddr>,
    pub source: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    DefaultRoute,
    OtherLink,
    Tunnel,
    /// 169.254.0.0/16, which a host gives itself when DHCP does not answer.
    SelfAssigned,
    Unplugged,
}

pub fn rank(
    links: &BTreeMap<u32, Link>,
    addresses: &[Address],
    defaults: &[DefaultRoute],
) -> Vec<IpAddr> {
    let ranked = addresses.iter().filter_map(
        |Address {
             link: index,
             network,
         }| {
            let (link, address) = (links.get(index)?, network.addr());
            let own = defaults.iter().filter(|route| {
                route.source == Some(address)
                    || route.link == *index && route.is_ipv6 == address.is_ipv6()
            });
            let route = own.min_by_key(|route| route.metric);
            let rank = match (link.kind, address) {
                (LinkKind::LocalBridge, _) if route.is_none() => return None,
                _ if !link.has_carrier => Rank::Unplugged,
                (_, IpAddr::V4(address)) if address.is_link_local() => Rank::SelfAssigned,
                _ if route.is_some() => Rank::DefaultRoute,
                (LinkKind::Tunnel, _) => Rank::Tunnel,
                _ => Rank::OtherLink,
            };
            // The kernel's own choice among the addresses of one link.
            let is_source =
                route.is_some_and(|route| match (route.source, route.gateway, address) {
                    (Some(source), ..) => source == address,
                    (_, _, IpAddr::V6(address)) => !address.is_unique_local(),
                    (_, gateway, _) => gateway.is_some_and(|gateway| network.contains(&gateway)),
                });
            let metric = route.map_or(u32::MAX, |route| route.metric);
            Some(((rank, address.is_ipv6(), metric, !is_source), address))
        },
    );
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(key, _)| *key);
    ranked.into_iter().map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Links: 1 and 2 are ordinary, 3 is a VPN, 4 Docker's bridge, 5 has no cable.
    fn ranked(addresses: &[(u32, &str)], defaults: &[(u32, &str, u32)]) -> String {
        use LinkKind::{LocalBridge, Ordinary, Tunnel};
        let kinds = (1..).zip([Ordinary, Ordinary, Tunnel, LocalBridge, Ordinary]);
        let links = kinds.map(|(index, kind)| {
            (
                index,
                Link {
                    name: String::new(),
                    kind,
                    has_carrier: index != 5,
                },
            )
        });
        let addresses = addresses.iter().map(|(link, text)| Address {
            link: *link,
            network: text.parse().unwrap(),
        });
        let defaults = defaults.iter().map(|(link, gateway, metric)| DefaultRoute {
            link: *link,
            is_ipv6: gateway.contains(':'),
            metric: *metric,
            gateway: gateway.parse().ok(),
            source: None,
        });
        let found = rank(
            &links.collect(),
            &addresses.collect::<Vec<_>>(),
            &defaults.collect::<Vec<_>>(),
        );
        found
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn the_default_route_comes_first() {
        let two = [(1, "10.0.1.2/24"), (2, "10.0.2.2/24")];
        assert_eq!(ranked(&two, &[(2, "10.0.2.1", 600)]), "10.0.2.2 10.0.1.2");
        assert_eq!(
            ranked(&two, &[(2, "10.0.2.1", 600), (1, "10.0.1.1", 100)]),
            "10.0.1.2 10.0.2.2"
        );
        let virtual_first = [(1, "10.0.1.200/32"), (1, "10.0.1.2/24")];
        assert_eq!(
            ranked(&virtual_first, &[(1, "10.0.1.1", 0)]),
            "10.0.1.2 10.0.1.200"
        );
        let both = [(1, "fd00::2/64"), (1, "2001:db8::2/64"), (1, "10.0.1.2/24")];
        assert_eq!(
            ranked(&both, &[(1, "fe80::1", 1), (1, "10.0.1.1", 9)]),
            "10.0.1.2 2001:db8::2 fd00::2"
        );
    }

    #[test]
    fn without_a_router_a_plugged_link_comes_first() {
        let all = [
            (4, "172.17.0.1/16"),
            (5, "10.0.5.2/24"),
            (2, "169.254.7.7/16"),
            (3, "100.64.0.1/32"),
            (1, "10.0.1.2/24"),
        ];
        assert_eq!(
            ranked(&all, &[]),
            "10.0.1.2 100.64.0.1 169.254.7.7 10.0.5.2"
        );
        assert_eq!(ranked(&all[..1], &[]), "");
        assert_eq!(ranked(&[(9, "10.42.0.1/24")], &[]), "");
    }
}
