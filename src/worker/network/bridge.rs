//! The node's bridge: an always-present link that carries the node's own addresses on the pod network. The first one is
//! the pods' gateway.

use super::netlink::{Netlink, is_errno, netlink_error};
use super::{NetworkConfig, NetworkError};
use rtnetlink::LinkBridge;
use std::net::Ipv4Addr;

/// The first bytes of the MAC addresses of the bridge and of pods' links.
pub const MAC_PREFIX: [u8; 2] = [0x0a, 0x58];

/// Creates the bridge if it is missing, sets its address and brings it up. Returns its index.
pub async fn ensure(netlink: &Netlink, config: &NetworkConfig) -> Result<u32, NetworkError> {
    let name = &config.bridge;
    let gateway = config.pod_cidr.gateway();
    let result = netlink
        .handle
        .link()
        .add(
            LinkBridge::new(name)
                .address(mac_address(gateway))
                .up()
                .build(),
        )
        .execute()
        .await;
    match result {
        Err(error) if !is_errno(&error, libc::EEXIST) => {
            return Err(netlink_error("make bridge", name, error));
        }
        _ => {}
    }
    let index = netlink
        .index(name)
        .await?
        .ok_or_else(|| NetworkError::LinkGone(name.clone()))?;
    netlink
        .add_address(index, gateway.into(), config.pod_cidr.prefix)
        .await?;
    netlink.set_up(name).await?;
    if let Some(cluster) = config.cluster_cidr6 {
        let prefix = cluster.range_for(config.pod_cidr).prefix;
        let gateway = cluster.address_for(gateway).into();
        netlink.add_address(index, gateway, prefix).await?;
    }
    Ok(index)
}

/// A locally administered MAC address derived from the IPv4 address, so that neighbours' ARP caches stay correct when
/// another pod gets the address. CNI plugins use the same prefix.
pub fn mac_address(address: Ipv4Addr) -> Vec<u8> {
    let mut hardware = MAC_PREFIX.to_vec();
    hardware.extend(address.octets());
    hardware
}
