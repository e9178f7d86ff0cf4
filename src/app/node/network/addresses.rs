//! This node's addresses, which follow the host's.

use coracle_mesh::Mesh;
use coracle_network::host_network::{HostNetwork, Subscription};
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

/// Addresses that the mesh announces. Peers try one after the other.
const ANNOUNCED_MAX: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// The address of the Node. It stays while the host has none; loopback: the host has not had one yet.
    pub primary: IpAddr,
    /// Whether `--advertise` has set it.
    pub is_fixed: bool,
    pub host: HostNetwork,
}

impl Addresses {
    /// Follows the host until the last receiver is dropped.
    pub async fn follow(
        advertise: Option<IpAddr>,
    ) -> Result<watch::Receiver<Addresses>, anyhow::Error> {
        let mut subscription = Subscription::open().await?;
        let mut first = Addresses {
            primary: advertise.unwrap_or(Ipv4Addr::LOCALHOST.into()),
            is_fixed: advertise.is_some(),
            host: HostNetwork::default(),
        };
        first.update(subscription.current());
        let (sender, receiver) = watch::channel(first);
        coracle_containment::spawn(async move {
            loop {
                tokio::select! {
                    host = subscription.changed() => sender.send_modify(|addresses| addresses.update(host)),
                    () = sender.closed() => return,
                }
            }
        });
        Ok(receiver)
    }

    fn update(&mut self, host: &HostNetwork) {
        self.host.clone_from(host);
        if !self.is_fixed {
            self.primary = host.addresses.first().copied().unwrap_or(self.primary);
        }
    }

    /// The best address of the other IP family.
    pub fn secondary(&self) -> Option<IpAddr> {
        let mut all = self.host.addresses.iter().copied();
        all.find(|address| {
            address.is_ipv4() != self.primary.is_ipv4() && !self.primary.is_loopback()
        })
    }

    /// What a mesh that listens on `listen` announces to peers.
    pub fn of_mesh(&self, listen: SocketAddr) -> Vec<SocketAddr> {
        let addresses = match listen.ip() {
            // The kernel chooses the port, so peers use the source address of the packets.
            _ if listen.port() == 0 => Vec::new(),
            _ if self.is_fixed => vec![self.primary],
            own if !own.is_unspecified() => vec![own],
            any => self
                .host
                .addresses
                .iter()
                .copied()
                .filter(|own| any.is_ipv6() || own.is_ipv4())
                .collect(),
        };
        let addresses = addresses.into_iter().take(ANNOUNCED_MAX);
        addresses
            .map(|address| SocketAddr::new(address, listen.port()))
            .collect()
    }

    fn problem(&self) -> Option<HostProblem> {
        let (predicate, remedy) = match self.primary {
            _ if !self.is_fixed && self.host.addresses.is_empty() => (
                "has no network address, so only this board reaches it".to_owned(),
                "check its cable or Wi-Fi and the DHCP server; it follows as soon as it has an address",
            ),
            own if self.is_fixed && !own.is_loopback() && !self.host.addresses.contains(&own) => (
                format!("advertises {own}, which is not an address of its host"),
                "that is right behind a port forwarding; otherwise correct --advertise, or leave it out",
            ),
            _ => return None,
        };
        Some(HostProblem {
            predicate,
            remedy: remedy.to_owned(),
            is_urgent: false,
        })
    }
}

/// Waits until the host has an address, if it has a link that may get one.
pub async fn await_first(addresses: &mut watch::Receiver<Addresses>, timeout: Duration) {
    let is_done =
        |now: &Addresses| !now.host.has_links || now.host.addresses.iter().any(IpAddr::is_ipv4);
    let _ = tokio::time::timeout(timeout, addresses.wait_for(is_done)).await;
}

/// Tells the mesh of each change, and reports a missing address.
pub async fn update_mesh(
    mut addresses: watch::Receiver<Addresses>,
    mesh: Mesh,
    listen: SocketAddr,
) {
    let mut before = addresses.borrow().host.addresses.clone();
    loop {
        let now = addresses.borrow_and_update().clone();
        match now.problem() {
            Some(problem) => host_problems::set(HostCode::NodeAddress, problem),
            None => host_problems::clear(HostCode::NodeAddress),
        }
        mesh.set_addresses(now.of_mesh(listen));
        // Without any address there is nothing to connect from, and the old one may return.
        if !now.host.addresses.is_empty() {
            if before.iter().any(|old| !now.host.addresses.contains(old)) {
                mesh.reconnect_all();
            }
            before = now.host.addresses;
        }
        if addresses.changed().await.is_err() {
            return;
        }
    }
}
