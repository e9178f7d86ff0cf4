//! IP address of a pod (or of the node on the pod network): IPv4, and IPv6 on dual-stack clusters.

use super::PodCidr6;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The IPv6 address is derived from the IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub v4: Ipv4Addr,
    pub v6: Option<Ipv6Addr>,
}

impl Address {
    /// `cluster`: the cluster's IPv6 pod network, if it has one.
    pub fn new(v4: Ipv4Addr, cluster: Option<PodCidr6>) -> Address {
        Address {
            v4,
            v6: cluster.map(|cluster| cluster.address_for(v4)),
        }
    }

    /// The IPv4 address comes first.
    pub fn iter(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let v6 = self.v6.map(IpAddr::V6);
        std::iter::once(IpAddr::V4(self.v4)).chain(v6)
    }
}

/// `10.42.0.5`, or `10.42.0.5,fd42::a2a:5`.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.v4)?;
        match self.v6 {
            Some(v6) => write!(f, ",{v6}"),
            None => Ok(()),
        }
    }
}
