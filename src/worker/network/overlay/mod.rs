//! The overlay: pods on different nodes reach each other by pod address, without NAT.
//!
//! Input: the cluster's nodes with their pod networks and mesh peers ([`Overlay::set_nodes`]), packets that the kernel
//! routes to the device, datagrams from peers. Output: each packet in a VXLAN frame (RFC 7348) in a mesh datagram, sent
//! to the destination's node; counters and paths ([`Overlay::report`]).
//!
//! Invariants: a node only sends packets from its own pods, and only accepts packets from a peer's own pods to its own.
//! Malformed or hostile datagrams are dropped, without other effects. Packets are never fragmented here: the kernel
//! knows each path's MTU. Packets cost no allocation and no lock beyond those of QUIC. Device, address and routes
//! outlive the process, so that pods' connections survive its restart.
//!
//! This module does not know Kubernetes objects, only nodes and addresses.

mod backend;
pub mod coalesce;
mod counters;
mod device;
mod fast_path;
mod forwarding;
mod inbound;
mod kernel_vxlan;
mod loopback;
mod mode;
mod mtu_trial;
mod offload;
#[cfg(test)]
mod offload_tests;
mod outbound;
mod packet;
mod path_mtu;
mod report;
mod routes;
mod segment;
mod table;
mod vni;
mod vxlan;

pub use counters::{DropReason, Traffic};
pub(crate) use device::create_transient;
pub use mode::Mode;
pub use report::{PathReport, PeerReport, Report};
pub use table::{Range, RemoteNode};
pub use vni::PodNetworks;
pub use vxlan::PORT as VXLAN_PORT;
pub use vxlan::{Header, Vni};

use super::host_state::RestoreRequest;
use super::netlink::Netlink;
use super::{LINK_NAME_BYTES_MAX, MTU_DEFAULT, NetworkError};
use coracle_mesh::{DatagramConnection, DatagramHandler, Mesh};
use counters::DropCounters;
use device::Device;
use forwarding::{ForwardingState, Tunnel};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

/// Minimum MTU of IPv6 (RFC 8200, section 5).
const MTU_MIN: u32 = 1280;
/// Delay before another attempt to connect to an unreachable peer.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// MTU of pods on a node whose uplink has an MTU of `uplink`. Never larger than with Ethernet's, because other nodes
/// could not receive such packets.
pub fn pod_mtu(mode: Mode, uplink: u32) -> u32 {
    let uplink = uplink.min(MTU_DEFAULT);
    uplink.saturating_sub(mode.overhead()).max(MTU_MIN)
}

/// Name of the overlay device that belongs to this bridge.
pub fn device_name(bridge: &str) -> String {
    link_name(bridge, "vx")
}

/// Name of another link of the node that has this bridge.
pub(crate) fn link_name(bridge: &str, suffix: &str) -> String {
    let length_max = LINK_NAME_BYTES_MAX - suffix.len();
    // Long names are cut at the start, because tests and users number them at the end.
    let from = bridge.len().saturating_sub(length_max);
    format!("{}{suffix}", bridge.get(from..).unwrap_or(bridge))
}

/// Settings of the overlay.
#[derive(Debug, Clone)]
pub struct OverlayConfig {
    pub mode: Mode,
    pub device: String,
    /// nftables table (family inet).
    pub table: String,
    /// Directory that records the previous values of changed kernel settings.
    pub settings_dir: PathBuf,
    /// Link group of this node's pods.
    pub pod_links: u32,
    /// This node's pod networks.
    pub own: Vec<Range>,
    /// MTU of pods.
    pub mtu: u32,
}

struct Inner {
    mesh: Mesh,
    config: OverlayConfig,
    forwarding: watch::Sender<Arc<ForwardingState>>,
    /// Notified when a connection was opened or could not be opened.
    opened: Notify,
    drops: DropCounters,
    /// Networks that have routes in the kernel; none until the backend is set up.
    routed: Mutex<Option<BTreeSet<Range>>>,
    restore_requests: mpsc::Sender<RestoreRequest>,
    /// Tasks that open connections.
    tasks: TaskTracker,
    /// Names of the links to other nodes that have fast path programs. `None`: there is no fast path, and all packets
    /// take the normal one.
    fast_path: Mutex<Option<BTreeSet<String>>>,
    stop: CancellationToken,
}

/// Handle to this node's overlay; clones share it. It owns host resources, see
/// [`HostStateOwner`](super::host_state::HostStateOwner).
#[derive(Clone)]
pub struct Overlay {
    inner: Arc<Inner>,
}

impl Overlay {
    /// Creates or opens the device, and accepts datagrams from peers. The returned future forwards packets until
    /// `stop`.
    pub async fn open(
        config: OverlayConfig,
        mesh: Mesh,
        stop: CancellationToken,
    ) -> Result<(Overlay, impl Future<Output = ()> + Send + use<>), NetworkError> {
        let device = match config.mode {
            Mode::Quic => Some(Arc::new(open_tun(&config.device, &mesh).await?)),
            Mode::Vxlan => {
                kernel_vxlan::ensure(&config).await?;
                None
            }
        };
        // One slot is enough: the restore loop sends one request at a time.
        let (lost, losses) = mpsc::channel(1);
        let inner = Arc::new(Inner {
            forwarding: watch::Sender::new(Arc::new(ForwardingState::new(&config.own))),
            mesh,
            config,
            opened: Notify::new(),
            drops: DropCounters::default(),
            routed: Mutex::default(),
            restore_requests: lost,
            tasks: TaskTracker::new(),
            fast_path: Mutex::default(),
            stop: CancellationToken::new(),
        });
        if let Some(device) = &device {
            let handler = IncomingConnections(inner.clone(), device.clone());
            inner.mesh.set_datagram_handler(Arc::new(handler));
        }
        let moving = run(inner.clone(), device, losses, stop);
        Ok((Overlay { inner }, moving))
    }

    /// Replaces the list of the cluster's other nodes.
    pub fn set_nodes(&self, nodes: Vec<RemoteNode>) {
        for node in &nodes {
            self.inner.mesh.add_address(node.peer, &node.addresses);
        }
        self.inner.forwarding.send_if_modified(|map| {
            let new = map.with_nodes(nodes);
            let changed = new.table != map.table;
            if changed {
                *map = Arc::new(new);
            }
            changed
        });
    }

    /// Replaces the list of this node's pods with a virtual network of their own.
    pub fn set_pod_networks(&self, vnis: PodNetworks) {
        self.inner
            .forwarding
            .send_modify(|map| *map = Arc::new(map.with_pod_networks(vnis)));
    }
}

async fn run(
    inner: Arc<Inner>,
    device: Option<Arc<Device>>,
    losses: mpsc::Receiver<RestoreRequest>,
    stop: CancellationToken,
) {
    let moving = async {
        let keeping = backend::run(&inner, device.as_deref(), losses);
        match &device {
            Some(device) => {
                let outwards = outbound::run(inner.clone(), device.clone());
                // Aborted when this future is dropped.
                let outwards = AbortOnDropHandle::new(inner.mesh.datagram_thread().spawn(outwards));
                let _ = tokio::join!(outwards, keeping);
            }
            None => keeping.await,
        }
    };
    stop.run_until_cancelled(moving).await;
    inner.stop.cancel();
    inner.tasks.close();
    inner.tasks.wait().await;
}

/// Opens the TUN device. Deletes an incompatible device of that name, from the other mode or another version.
async fn open_tun(name: &str, mesh: &Mesh) -> Result<Device, NetworkError> {
    let open = || {
        let _there = mesh.datagram_thread().enter();
        Device::open(name)
    };
    let opened = match open() {
        Err(_) => {
            Netlink::open()?.delete(name).await?;
            open()
        }
        opened => opened,
    };
    opened.map_err(|cause| NetworkError::Device {
        name: name.to_owned(),
        cause,
    })
}

/// Accepts datagram connections from peers.
struct IncomingConnections(Arc<Inner>, Arc<Device>);

impl DatagramHandler for IncomingConnections {
    fn serve(&self, connection: DatagramConnection) -> BoxFuture<'static, ()> {
        inbound::read(self.0.clone(), self.1.clone(), connection).boxed()
    }
}

impl Inner {
    /// Starts to open a connection, unless a task does so already.
    fn open_connection(self: &Arc<Self>, tunnel: &Arc<Tunnel>) {
        if tunnel.has_opener.swap(true, Ordering::AcqRel) {
            return;
        }
        tunnel.is_opening.store(true, Ordering::Release);
        let (inner, way) = (self.clone(), tunnel.clone());
        let tending = async move {
            let opened = inner.mesh.open_datagrams(way.peer).await;
            if let Ok(connection) = &opened {
                way.set_connection(connection);
            }
            way.is_opening.store(false, Ordering::Release);
            inner.opened.notify_one();
            if let Err(error) = opened {
                tracing::debug!("overlay: {error}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            way.has_opener.store(false, Ordering::Release);
        };
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(tending).await;
        });
    }

    /// MTU of the path to a peer.
    fn path_mtu(&self, tunnel: &Tunnel) -> u32 {
        let probed = tunnel
            .connection()
            .map(|connection| connection.probed_bytes_max());
        let mtu = probed.flatten().map(|bytes| {
            let packet = bytes.saturating_sub(vxlan::HEADER_BYTES);
            u32::try_from(packet).unwrap_or(u32::MAX)
        });
        mtu.map_or(self.config.mtu, |room| room.min(self.config.mtu))
    }
}
