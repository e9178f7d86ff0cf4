//! A pod's veth pair: one end in the host's namespace, the other is `eth0` in the pod's.
//!
//! The host routes each pod's single address to its link, so every packet of a pod passes the node's rules exactly
//! once. Bridge ports would not work: where nftables sees bridged traffic (`bridge-nf-call-iptables`, which Docker
//! enables), a packet that a rule redirects to a pod on the same bridge bypasses routing, and its answer does not come
//! back.

use super::bridge::mac_address;
use super::netlink::{Netlink, is_errno, netlink_error};
use super::{Address, NetworkError, sysctl};
use data_encoding::HEXLOWER;
use nix::sched::{CloneFlags, setns};
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Name of the pod's end.
pub const POD_LINK: &str = "eth0";
const LOOPBACK: &str = "lo";

/// Desired state of one pod's link.
#[derive(Debug, Clone)]
pub struct Veth {
    pub host_link: String,
    pub address: Address,
    /// The node's address on the pod network.
    pub gateway: Address,
    pub mtu: u32,
    /// Link group of this node's pods.
    pub group: u32,
    /// More addresses of the pod's end, which never appear on the link.
    pub fixed: Vec<Ipv4Addr>,
}

/// Name of the host's end: 12 bytes of the 15 that Linux allows.
pub fn host_name(pod_uid: &str) -> String {
    let hash = Sha256::digest(pod_uid.as_bytes());
    format!("veth{:.8}", HEXLOWER.encode(&hash))
}

/// The network namespace of a process.
pub fn namespace_of(pid: i32) -> Result<Arc<File>, NetworkError> {
    let path = format!("/proc/{pid}/ns/net");
    File::open(&path)
        .map(Arc::new)
        .map_err(|cause| NetworkError::Namespace { path, cause })
}

/// Runs `work` in the network namespace behind `link`. It gets its own thread, because entering a namespace changes the
/// calling thread for good, which must never be one of the runtime's.
pub async fn in_namespace<T: Send + 'static>(
    namespace: Arc<File>,
    link: String,
    work: impl FnOnce() -> Result<T, NetworkError> + Send + 'static,
) -> Result<T, NetworkError> {
    let (answer, result) = oneshot::channel();
    std::thread::Builder::new()
        .name("pod-network".to_owned())
        .spawn(move || {
            let entered = setns(&*namespace, CloneFlags::CLONE_NEWNET);
            let entered = entered.map_err(|errno| NetworkError::Enter {
                link,
                cause: errno.into(),
            });
            // If the receiver is gone, the caller was cancelled.
            drop(answer.send(entered.and_then(|()| work())));
        })
        .map_err(NetworkError::Thread)?;
    result
        .await
        .map_err(|_| NetworkError::Thread(std::io::Error::other("it ended without a result")))?
}

/// For a pod without a link.
pub async fn set_up_loopback(namespace: Arc<File>) -> Result<(), NetworkError> {
    in_namespace(namespace, LOOPBACK.to_owned(), || {
        local_runtime()?.block_on(async {
            Netlink::open()?.set_up(LOOPBACK).await?;
            Ok(())
        })
    })
    .await
}

fn local_runtime() -> Result<tokio::runtime::Runtime, NetworkError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder
        .enable_io()
        .enable_time()
        .build()
        .map_err(NetworkError::Thread)
}

impl Veth {
    /// Creates the pair if it is missing, and configures both ends.
    pub async fn ensure(
        &self,
        netlink: &Netlink,
        namespace: Arc<File>,
    ) -> Result<(), NetworkError> {
        // If the pod end is in another namespace, the host end belongs to a dead sandbox: delete the pair and try once
        // more.
        let mut result = self.create(netlink, &namespace).await;
        if matches!(&result, Err(error) if is_errno(error, libc::EEXIST)) {
            if netlink.index(&self.host_link).await?.is_some()
                && self.configure_pod(namespace.clone()).await?
            {
                return self.configure_host(netlink).await;
            }
            netlink.delete(&self.host_link).await?;
            result = self.create(netlink, &namespace).await;
        }
        result.map_err(|error| netlink_error("make link", &self.host_link, error))?;
        self.configure_host(netlink).await?;
        if self.configure_pod(namespace).await? {
            Ok(())
        } else {
            Err(NetworkError::LinkGone(POD_LINK.to_owned()))
        }
    }

    pub async fn create(
        &self,
        netlink: &Netlink,
        namespace: &File,
    ) -> Result<(), rtnetlink::Error> {
        let peer = LinkUnspec::new_with_name(POD_LINK)
            .mtu(self.mtu)
            .address(mac_address(self.address.v4))
            .setns_by_fd(namespace.as_raw_fd())
            .build();
        let pair = LinkVeth::new(&self.host_link, POD_LINK)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
        let pair = self.host_end(pair).build();
        netlink.handle.link().add(pair).execute().await
    }

    /// Attributes of the host's end, new or existing.
    fn host_end<T>(&self, link: LinkMessageBuilder<T>) -> LinkMessageBuilder<T> {
        link.mtu(self.mtu)
            .address(mac_address(self.gateway.v4))
            .link_group(self.group)
            .up()
    }

    async fn configure_host(&self, netlink: &Netlink) -> Result<(), NetworkError> {
        let link = LinkUnspec::new_with_name(&self.host_link);
        let set = netlink.handle.link().set(self.host_end(link).build());
        set.execute()
            .await
            .map_err(|error| netlink_error("set up link", &self.host_link, error))?;
        let index = netlink
            .index(&self.host_link)
            .await?
            .ok_or_else(|| NetworkError::LinkGone(self.host_link.clone()))?;
        if let Some(address) = self.address.v6 {
            let hardware = mac_address(self.address.v4);
            netlink
                .add_neighbour(index, address.into(), &hardware)
                .await?;
        }
        netlink.host_route(self.address, index, self.gateway).await
    }

    /// Configures the pod's end; returns `false` if there is no `eth0` in that namespace.
    async fn configure_pod(&self, namespace: Arc<File>) -> Result<bool, NetworkError> {
        let veth = self.clone();
        in_namespace(namespace, self.host_link.clone(), move || {
            veth.configure_inside()
        })
        .await
    }

    fn configure_inside(&self) -> Result<bool, NetworkError> {
        local_runtime()?.block_on(async {
            let netlink = Netlink::open()?;
            netlink.set_up(LOOPBACK).await?;
            let Some(index) = netlink.index(POD_LINK).await? else {
                return Ok(false);
            };
            // The pod sends everything through the gateway, whose MAC address is set here because hosts may be
            // configured not to answer ARP on one link for an address of another.
            let addresses = [&[self.address.v4], self.fixed.as_slice()].concat();
            netlink.set_only_addresses(index, &addresses).await?;
            netlink.set_mtu(POD_LINK, self.mtu).await?;
            netlink.set_up(POD_LINK).await?;
            // The kernel refuses IPv6 addresses and routes after a pod's own sysctl has turned IPv6 off.
            let has_ipv6 = self.address.v6.is_some()
                && sysctl::read(&format!("net/ipv6/conf/{POD_LINK}/disable_ipv6"))? == "0";
            if let Some(address) = self.address.v6.filter(|_| has_ipv6) {
                netlink.add_address(index, address.into(), 128).await?;
            }
            let hardware = mac_address(self.gateway.v4);
            for gateway in self.gateway.iter().filter(|ip| has_ipv6 || ip.is_ipv4()) {
                netlink.add_neighbour(index, gateway, &hardware).await?;
                netlink.ensure_default_route(index, gateway).await?;
            }
            Ok(true)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_names_are_short_and_unique() {
        let name = host_name("6c1f0d2e-0000-4000-8000-000000000001");
        assert!(name.len() <= 15 && name.starts_with("veth"));
        assert_ne!(name, host_name("6c1f0d2e-0000-4000-8000-000000000002"));
    }
}
