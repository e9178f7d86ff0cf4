//! One node's policy rules as data: address sets, chains that allow traffic, and for each isolated pod the chain that
//! decides about its packets.

use coracle_object::ip_family::IpFamily;
use coracle_object::network_policy::fields::Protocol;
use coracle_object::network_policy::ranges::Ranges;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;

/// Bytes of a name's hash. Long enough that nobody can create a policy whose sets collide with another policy's.
const HASH_BYTES: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// Into the pod.
    Ingress,
    Egress,
}

impl Direction {
    pub const BOTH: [Direction; 2] = [Direction::Ingress, Direction::Egress];

    pub fn prefix(self) -> &'static str {
        match self {
            Direction::Ingress => "in",
            Direction::Egress => "out",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    pub sets: BTreeMap<String, Set>,
    pub chains: BTreeMap<String, Chain>,
    /// The chain for each address of an isolated pod. Pods without one accept all traffic.
    pub pod_chains: BTreeMap<(Direction, IpAddr), String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    pub family: IpFamily,
    pub elements: Elements,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Elements {
    Addresses(BTreeSet<IpAddr>),
    /// Addresses, each with the port number that a name has there.
    Ports(BTreeSet<(IpAddr, Protocol, u16)>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// Direction of the packets in this chain.
    pub direction: Direction,
    pub steps: Vec<Step>,
}

/// One rule of a chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Jumps to another chain, and continues here if that chain does not accept.
    Jump(String),
    Allow(PeerMatch, PortMatch),
    Drop(PeerMatch),
}

/// Matches the peer's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerMatch {
    Any,
    Set(IpFamily, String),
    /// Packets from this set of servers that have the tag of the built-in ingress.
    Tagged(IpFamily, String),
    Ranges(IpFamily, Ranges),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortMatch {
    Anything,
    /// Any port.
    Protocol(Protocol),
    /// Ascending ranges that do not overlap.
    Ports(Protocol, Vec<(u16, u16)>),
    /// A set of ports by the receiving pod's address.
    Named(IpFamily, String),
}

/// A name that is derived from the content, so that equal chains and sets exist once.
pub fn name_of(kind: &str, content: &impl Debug) -> String {
    let hash = Sha256::digest(format!("{content:?}"));
    let mut digits = HEXLOWER.encode(&hash);
    digits.truncate(2 * HASH_BYTES);
    format!("pol-{kind}-{digits}")
}
