//! The data that decides about each packet: the forwarding table, tunnels to its nodes, and the pods' virtual networks.
//!
//! It is an immutable value that is replaced when the cluster changes. Packet loops hold the newest one and check for a
//! new one between packets, without a lock.

use super::counters::TrafficCounter;
use super::packet::Addresses;
use super::table::{Range, Table};
use super::vni::PodNetworks;
use super::vxlan::{Header, MacAddress, Vni};
use super::{DropReason, RemoteNode};
use coracle_mesh::{DatagramConnection, PeerId};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;

/// The tunnel to one node.
#[derive(Debug)]
pub struct Tunnel {
    pub peer: PeerId,
    /// The connection to send on.
    pub connection: watch::Sender<Option<DatagramConnection>>,
    /// Whether a connection is being opened. Datagrams are queued until then.
    pub is_opening: AtomicBool,
    /// Whether a task is opening a connection, or waits to retry after a failure.
    pub has_opener: AtomicBool,
    pub sent: TrafficCounter,
    pub received: TrafficCounter,
}

impl Tunnel {
    fn new(peer: PeerId) -> Tunnel {
        Tunnel {
            peer,
            connection: watch::Sender::new(None),
            is_opening: AtomicBool::new(false),
            has_opener: AtomicBool::new(false),
            sent: TrafficCounter::default(),
            received: TrafficCounter::default(),
        }
    }

    /// The current connection, if it is alive.
    pub fn connection(&self) -> Option<DatagramConnection> {
        self.connection
            .borrow()
            .clone()
            .filter(DatagramConnection::is_alive)
    }

    /// Replaces the connection. The peer opened a new one because it had none that was alive: it restarted, or found a
    /// better path.
    pub fn set_connection(&self, connection: &DatagramConnection) {
        self.connection.send_replace(Some(connection.clone()));
    }
}

#[derive(Debug, Default)]
pub struct ForwardingState {
    pub table: Table,
    /// In the order of the table's nodes.
    pub tunnels: Box<[Arc<Tunnel>]>,
    /// This node's pod networks.
    pub own: Box<[Range]>,
    pub vnis: PodNetworks,
}

impl ForwardingState {
    pub fn new(own: &[Range]) -> ForwardingState {
        ForwardingState {
            own: own.into(),
            ..ForwardingState::default()
        }
    }

    /// A copy with other nodes. Tunnels to remaining nodes are kept.
    pub fn with_nodes(&self, nodes: Vec<RemoteNode>) -> ForwardingState {
        let table = Table::new(nodes, &self.own);
        let tunnel = |node: &RemoteNode| {
            let existing = self.tunnels.iter().find(|way| way.peer == node.peer);
            existing.map_or_else(|| Arc::new(Tunnel::new(node.peer)), Arc::clone)
        };
        ForwardingState {
            tunnels: table.places().iter().map(tunnel).collect(),
            table,
            own: self.own.clone(),
            vnis: self.vnis.clone(),
        }
    }

    pub fn with_pod_networks(&self, vnis: PodNetworks) -> ForwardingState {
        ForwardingState {
            table: self.table.clone(),
            tunnels: self.tunnels.clone(),
            own: self.own.clone(),
            vnis,
        }
    }

    fn is_own(&self, address: IpAddr) -> bool {
        self.own.iter().any(|range| range.contains(address))
    }

    fn own_mac_address(&self) -> MacAddress {
        let first = self.own.first();
        first.map_or(MacAddress::default(), |range| {
            MacAddress::of(range.gateway())
        })
    }

    /// Index of the destination node of an outgoing packet, and the packet's headers.
    pub fn route_outgoing(&self, packet: &[u8]) -> Result<(usize, Header), DropReason> {
        let ends = Addresses::of(packet).ok_or(DropReason::Malformed)?;
        if !self.is_own(ends.source) {
            return Err(DropReason::Spoofed);
        }
        let index = self
            .table
            .find(ends.destination)
            .ok_or(DropReason::NoNode)?;
        let header = Header {
            vni: self.vnis.of(ends.source),
            to: self
                .table
                .places()
                .get(index)
                .ok_or(DropReason::NoNode)?
                .mac_address(),
            from: self.own_mac_address(),
            unsummed: None,
            ipv6: ends.source.is_ipv6(),
        };
        Ok((index, header))
    }

    /// Whether a packet from a peer is accepted.
    pub fn check_incoming(&self, from: PeerId, vni: Vni, packet: &[u8]) -> Result<(), DropReason> {
        let ends = Addresses::of(packet).ok_or(DropReason::Malformed)?;
        if !self.table.owns(from, ends.source) {
            return Err(DropReason::Spoofed);
        }
        if !self.is_own(ends.destination) {
            return Err(DropReason::Misdirected);
        }
        let is_apart = vni != self.vnis.of(ends.destination);
        if is_apart && !self.is_node(ends.source) && !self.is_node(ends.destination) {
            return Err(DropReason::OtherNetwork);
        }
        Ok(())
    }

    /// Nodes belong to all virtual networks, because a Service or an ingress may forward through another node than the
    /// pod's own.
    fn is_node(&self, address: IpAddr) -> bool {
        let index = self.table.find(address);
        let node = index.and_then(|index| self.table.places().get(index));
        let others = node.into_iter().flat_map(|node| &node.ranges);
        let mut ranges = self.own.iter().chain(others);
        ranges.any(|range| range.gateway() == address)
    }

    pub fn tunnel_to(&self, peer: PeerId) -> Option<&Arc<Tunnel>> {
        self.tunnels.iter().find(|tunnel| tunnel.peer == peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::packet::set_length;

    fn packet(source: [u8; 4], destination: [u8; 4]) -> [u8; 20] {
        let mut packet = [0; 20];
        packet[0] = 0x45;
        packet[12..16].copy_from_slice(&source);
        packet[16..].copy_from_slice(&destination);
        set_length(&mut packet, 20);
        packet
    }

    fn map() -> ForwardingState {
        let node = |name: &str, peer, range| RemoteNode {
            is_server: false,
            is_metered: false,
            name: name.to_owned(),
            peer: PeerId(peer),
            ranges: vec![Range::parse(range).unwrap()],
            addresses: Vec::new(),
        };
        let own = [Range::parse("10.42.0.0/24").unwrap()];
        ForwardingState::new(&own).with_nodes(vec![
            node("b", 2, "10.42.1.0/24"),
            node("c", 3, "10.42.2.0/24"),
        ])
    }

    #[test]
    fn checks_sources_and_destinations() {
        let map = map();
        for (source, destination, expected) in [
            ([10, 42, 0, 2], [10, 42, 1, 2], Ok(0)),
            ([10, 42, 0, 2], [10, 42, 2, 2], Ok(1)),
            ([10, 42, 1, 2], [10, 42, 2, 2], Err(DropReason::Spoofed)),
            ([192, 0, 2, 1], [10, 42, 2, 2], Err(DropReason::Spoofed)),
            ([10, 42, 0, 2], [10, 42, 9, 2], Err(DropReason::NoNode)),
        ] {
            let found = map.route_outgoing(&packet(source, destination));
            assert_eq!(found.map(|(index, _)| index), expected, "{source:?}");
        }
        for (source, destination, expected) in [
            ([10, 42, 1, 2], [10, 42, 0, 2], Ok(())),
            ([10, 42, 2, 2], [10, 42, 0, 2], Err(DropReason::Spoofed)),
            ([10, 42, 0, 3], [10, 42, 0, 2], Err(DropReason::Spoofed)),
            ([10, 42, 1, 2], [192, 0, 2, 1], Err(DropReason::Misdirected)),
        ] {
            let judged = map.check_incoming(PeerId(2), Vni::COMMON, &packet(source, destination));
            assert_eq!(judged, expected, "{source:?} {destination:?}");
        }
        let cut = &packet([10, 42, 0, 2], [10, 42, 1, 2])[..19];
        assert_eq!(map.route_outgoing(cut).unwrap_err(), DropReason::Malformed);
    }

    #[test]
    fn rejects_packets_of_other_networks() {
        let apart = Vni::new(77).unwrap();
        let own = "10.42.0.2".parse().unwrap();
        let map = map().with_pod_networks(PodNetworks::new([(own, apart)]));
        let out = packet([10, 42, 0, 2], [10, 42, 1, 2]);
        assert_eq!(map.route_outgoing(&out).unwrap().1.vni, apart);
        let into = packet([10, 42, 1, 2], [10, 42, 0, 2]);
        let judged = |vni| map.check_incoming(PeerId(2), vni, &into);
        assert_eq!(judged(apart), Ok(()));
        assert_eq!(judged(Vni::COMMON), Err(DropReason::OtherNetwork));
        let node = packet([10, 42, 1, 1], [10, 42, 0, 2]);
        assert_eq!(map.check_incoming(PeerId(2), Vni::COMMON, &node), Ok(()));
        let to_node = packet([10, 42, 1, 2], [10, 42, 0, 1]);
        assert_eq!(map.check_incoming(PeerId(2), apart, &to_node), Ok(()));
    }

    #[test]
    fn tunnels_survive_a_new_table() {
        let one = map();
        let tunnel = one.tunnel_to(PeerId(3)).unwrap().clone();
        let nodes = one.table.places()[1..].to_vec();
        let other = one.with_nodes(nodes);
        assert!(Arc::ptr_eq(other.tunnel_to(PeerId(3)).unwrap(), &tunnel));
        assert!(other.tunnel_to(PeerId(2)).is_none());
    }
}
