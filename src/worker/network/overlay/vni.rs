//! Virtual networks of this node's pods.

use super::vxlan::Vni;
use std::net::IpAddr;

/// Pod addresses that are not in the common network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodNetworks(Box<[(IpAddr, Vni)]>);

impl PodNetworks {
    pub fn new(pods: impl IntoIterator<Item = (IpAddr, Vni)>) -> PodNetworks {
        let mut pods: Vec<_> = pods.into_iter().collect();
        pods.sort_unstable();
        PodNetworks(pods.into())
    }

    pub fn of(&self, address: IpAddr) -> Vni {
        let found = self.0.binary_search_by_key(&address, |(pod, _)| *pod);
        let found = found.ok().and_then(|index| self.0.get(index));
        found.map_or(Vni::COMMON, |(_, vni)| *vni)
    }
}
