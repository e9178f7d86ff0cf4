//! The forwarding table: the pod networks of each node.
//!
//! It is immutable, and built again when one of the cluster's nodes changes.

use super::vxlan::MacAddress;
use coracle_mesh::PeerId;
use coracle_object::ip_family::IpFamily;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Limit of nodes: a cluster's /16 has this many /24 networks, and the mesh allows fewer connections.
pub const NODES_MAX: usize = 256;
/// Limit of pod networks per node: one of each family.
pub const RANGES_PER_NODE_MAX: usize = 2;

/// A network of either family. IPv4 is stored as mapped into IPv6 (RFC 4291, section 2.5.5.2), so that both compare
/// alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Range {
    first: u128,
    last: u128,
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Range {
    /// `None`: the prefix is 0 or longer than the address.
    pub fn new(network: IpAddr, prefix: u8) -> Option<Range> {
        let bits = u32::from(IpFamily::of(network).bits());
        let hosts = bits.checked_sub(prefix.into()).filter(|_| prefix > 0)?;
        let within = u128::MAX.checked_shl(hosts).map_or(u128::MAX, |mask| !mask);
        let first = number(network) & !within;
        Some(Range {
            first,
            last: first | within,
        })
    }

    pub fn parse(text: &str) -> Option<Range> {
        let (network, prefix) = text.split_once('/')?;
        Range::new(network.parse().ok()?, prefix.parse().ok()?)
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&number(address))
    }

    fn overlaps(&self, other: &Range) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Network address and prefix length.
    pub fn network(&self) -> (IpAddr, u8) {
        let network = std::net::Ipv6Addr::from_bits(self.first).to_canonical();
        let hosts = (self.last - self.first).count_ones() as u8;
        (network, IpFamily::of(network).bits() - hosts)
    }

    /// First address of the network: the node's own on its bridge.
    pub fn gateway(&self) -> IpAddr {
        std::net::Ipv6Addr::from_bits(self.first | 1).to_canonical()
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (network, prefix) = self.network();
        write!(formatter, "{network}/{prefix}")
    }
}

impl From<Range> for String {
    fn from(range: Range) -> String {
        range.to_string()
    }
}

impl TryFrom<String> for Range {
    type Error = String;

    fn try_from(text: String) -> Result<Range, String> {
        Range::parse(&text).ok_or_else(|| format!("{text:?} is not a network"))
    }
}

/// Another node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteNode {
    pub name: String,
    pub peer: PeerId,
    pub ranges: Vec<Range>,
    /// Addresses that the node advertises.
    pub addresses: Vec<SocketAddr>,
    /// Servers may have any pod network.
    #[serde(default)]
    pub is_server: bool,
    /// It pays for its bytes.
    #[serde(default)]
    pub is_metered: bool,
}

impl RemoteNode {
    /// MAC address of its bridge.
    pub fn mac_address(&self) -> MacAddress {
        self.ranges.first().map_or(MacAddress::default(), |range| {
            MacAddress::of(range.gateway())
        })
    }
}

/// The other nodes and their sorted networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    nodes: Box<[RemoteNode]>,
    /// Networks without overlaps, each with the index of its node.
    ranges: Box<[(Range, u16)]>,
}

impl Table {
    /// If two nodes claim the same address, the node whose name sorts first gets it, on every node. Networks in `own`
    /// belong to this node and cannot be claimed.
    pub fn new(remote_nodes: impl IntoIterator<Item = RemoteNode>, own: &[Range]) -> Table {
        let by_name: BTreeMap<String, RemoteNode> = remote_nodes
            .into_iter()
            .map(|node| (node.name.clone(), node))
            .collect();
        let mut table = Vec::new();
        let mut ranges: Vec<(Range, u16)> = Vec::new();
        for mut place in by_name.into_values().take(NODES_MAX) {
            place.ranges.truncate(RANGES_PER_NODE_MAX);
            place.ranges.retain(|range| {
                let claimed = ranges.iter().map(|(one, _)| one).chain(own);
                !claimed.into_iter().any(|claim| claim.overlaps(range))
            });
            if place.ranges.is_empty() {
                continue;
            }
            let index = table.len() as u16;
            ranges.extend(place.ranges.iter().map(|range| (*range, index)));
            table.push(place);
        }
        ranges.sort_unstable();
        Table {
            nodes: table.into(),
            ranges: ranges.into(),
        }
    }

    pub fn places(&self) -> &[RemoteNode] {
        &self.nodes
    }

    /// Index in [`Table::nodes`] of the node that owns an address.
    pub fn find(&self, address: IpAddr) -> Option<usize> {
        let number = number(address);
        let after = self
            .ranges
            .partition_point(|(range, _)| range.first <= number);
        let (range, index) = self.ranges.get(after.checked_sub(1)?)?;
        (number <= range.last).then_some(usize::from(*index))
    }

    /// Whether the peer owns this source address.
    pub fn owns(&self, peer: PeerId, source: IpAddr) -> bool {
        self.find(source)
            .and_then(|index| self.nodes.get(index))
            .is_some_and(|node| node.peer == peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn place(name: &str, peer: u64, ranges: &[&str]) -> RemoteNode {
        RemoteNode {
            is_server: false,
            is_metered: false,
            name: name.to_owned(),
            peer: PeerId(peer),
            ranges: ranges
                .iter()
                .map(|text| Range::parse(text).unwrap())
                .collect(),
            addresses: Vec::new(),
        }
    }

    fn name_of(table: &Table, address: &str) -> Option<String> {
        let index = table.find(address.parse().unwrap())?;
        Some(table.places()[index].name.clone())
    }

    #[test]
    fn finds_nodes_by_address() {
        let own = [Range::parse("10.42.0.0/24").unwrap()];
        let nodes = [
            place("c", 3, &["10.42.2.0/24", "fd00:42:2::/64"]),
            place("b", 2, &["10.42.1.0/24"]),
            // Claims networks of another node and of this node.
            place("d", 4, &["10.42.1.128/25", "10.42.0.0/16"]),
        ];
        let table = Table::new(nodes, &own);
        for (address, name) in [
            ("10.42.1.0", Some("b")),
            ("10.42.1.255", Some("b")),
            ("10.42.2.7", Some("c")),
            ("fd00:42:2::9", Some("c")),
            ("fd00:42:3::9", None),
            ("10.42.0.5", None),
            ("10.42.3.1", None),
            ("0.0.0.0", None),
            ("255.255.255.255", None),
        ] {
            assert_eq!(name_of(&table, address).as_deref(), name, "{address}");
        }
        assert!(table.owns(PeerId(2), "10.42.1.9".parse().unwrap()));
        assert!(!table.owns(PeerId(3), "10.42.1.9".parse().unwrap()));
        assert_eq!(table.places().len(), 2);
    }

    #[test]
    fn networks_round_trip() {
        for text in ["10.42.1.0/24", "10.0.0.0/8", "fd00:42::/64", "10.1.2.3/32"] {
            assert_eq!(Range::parse(text).unwrap().to_string(), text);
        }
        for text in [
            "",
            "10.42.1.0",
            "10.42.1.0/33",
            "0.0.0.0/0",
            "x/8",
            "::/129",
        ] {
            assert_eq!(Range::parse(text), None, "{text}");
        }
        let range = Range::parse("10.42.1.0/24").unwrap();
        assert_eq!(range.gateway().to_string(), "10.42.1.1");
    }

    proptest! {
        #[test]
        fn the_table_finds_what_a_walk_finds(networks in prop::collection::vec((any::<u8>(), 20..33_u8), 0..20), host: u16) {
            let nodes: Vec<_> = networks
                .iter()
                .enumerate()
                .map(|(index, (third, prefix))| {
                    let network = format!("10.42.{third}.0/{prefix}");
                    place(&format!("n{index:02}"), index as u64, &[&network])
                })
                .collect();
            let table = Table::new(nodes, &[]);
            let address = IpAddr::from([10, 42, (host >> 8) as u8, host as u8]);
            let walked = table
                .places()
                .iter()
                .position(|node| node.ranges.iter().any(|range| range.contains(address)));
            prop_assert_eq!(table.find(address), walked);
        }
    }
}
