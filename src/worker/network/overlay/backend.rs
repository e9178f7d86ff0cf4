//! The overlay's state in the kernel, for both modes: device, address, routes and forwarding entries. It follows the
//! forwarding table and the paths, and is created again if another program removed it.

use super::device::Device;
use super::forwarding::ForwardingState;
use super::kernel_vxlan::{self, VxlanEntries};
use super::loopback;
use super::path_mtu::{NodePath, PathMtus};
use super::routes::{Routes, routes_for};
use super::{Inner, Mode, Overlay, Range, fast_path};
use crate::NetworkError;
use crate::duties;
use crate::host_state::{HostResource, HostStateOwner, RestoreRequest, request_restore};
use coracle_host::ticks;
use coracle_mesh::Path;
use coracle_object::ip_family::IpFamily;
use futures::future::BoxFuture;
use parking_lot::MutexGuard;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::mpsc;

/// Interval for updates of nodes' addresses and path MTUs.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// Delay after a failure, before everything is created again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

enum OverlayBackend {
    Quic(Routes),
    Vxlan(VxlanEntries),
}

impl OverlayBackend {
    /// Creates what is missing. `device`: the TUN device of this process; none: the kernel's VXLAN device.
    async fn open(inner: &Inner, device: Option<&Device>) -> Result<OverlayBackend, NetworkError> {
        let config = &inner.config;
        let Some(device) = device else {
            kernel_vxlan::ensure(config).await?;
            loopback::ensure(config).await?;
            return Ok(OverlayBackend::Vxlan(VxlanEntries::open(inner).await?));
        };
        let attached = device.attach(&config.device);
        attached.map_err(|cause| NetworkError::Device {
            name: config.device.clone(),
            cause,
        })?;
        loopback::ensure(config).await?;
        let routes = Routes::open(&config.device, &config.own, config.mtu);
        Ok(OverlayBackend::Quic(routes.await?))
    }

    async fn apply(
        &mut self,
        inner: &Inner,
        map: &ForwardingState,
        path_mtus: &mut PathMtus,
    ) -> Result<(), NetworkError> {
        match self {
            OverlayBackend::Quic(routes) => {
                path_mtus.update(narrow_paths(inner, map), 0);
                let mtus = map.tunnels.iter().map(|tunnel| inner.path_mtu(tunnel));
                let desired = routes_for(&map.table, mtus);
                routes.apply(&desired).await
            }
            OverlayBackend::Vxlan(entries) => entries.apply(inner, &map.table, path_mtus).await,
        }
    }
}

/// The direct paths on which QUIC uses smaller packets. It cannot tell a limit from loss, nor whether the path reports it.
fn narrow_paths(inner: &Inner, map: &ForwardingState) -> Vec<NodePath> {
    let nodes = map.table.places().iter().zip(&map.tunnels);
    let narrow = nodes.filter(|(_, tunnel)| inner.path_mtu(tunnel) < inner.config.mtu);
    let paths = narrow.filter_map(|(node, _)| {
        let states = inner.mesh.peers();
        let Path::Direct(address) = states.iter().find(|state| state.id == node.peer)?.path else {
            return None;
        };
        let address = address.ip().to_canonical();
        Some(NodePath {
            node: node.name.clone(),
            address,
            target: address,
            full: inner.config.mtu + Mode::Quic.overhead(),
            overhead: 0,
            is_metered: node.is_metered,
        })
    });
    paths.collect()
}

/// Keeps the kernel's state up to date until the future is dropped.
pub async fn run(
    inner: &Inner,
    device: Option<&Device>,
    mut losses: mpsc::Receiver<RestoreRequest>,
) {
    let mut maps = inner.forwarding.subscribe();
    let mut backend: Option<OverlayBackend> = None;
    let mut request: Option<RestoreRequest> = None;
    let mut path_mtus = PathMtus::default();
    loop {
        let map = maps.borrow_and_update().clone();
        let ranges = map.table.places().iter().flat_map(|node| &node.ranges);
        let ranges: BTreeSet<Range> = ranges.copied().collect();
        // While routes change, report only those that exist before and after as expected.
        if let Some(routed) = &mut *inner.routed() {
            routed.retain(|range| ranges.contains(range));
        }
        let result = async {
            let backend = match &mut backend {
                Some(backend) => backend,
                none => none.insert(OverlayBackend::open(inner, device).await?),
            };
            backend.apply(inner, &map, &mut path_mtus).await
        };
        duties::ROUTES.begin();
        let kept = result.await;
        duties::ROUTES.record(&kept);
        let pause = if let Err(error) = &kept {
            tracing::warn!("cannot set up the network to other nodes' pods: {error}");
            backend = None;
            RETRY_DELAY
        } else {
            *inner.routed() = Some(ranges);
            UPDATE_INTERVAL
        };
        if let Some(asked) = request.take() {
            let _ = asked.send(kept);
        }

        // Without other nodes, no path MTU can change.
        let is_settled = map.tunnels.is_empty() && matches!(backend, Some(OverlayBackend::Quic(_)));
        tokio::select! {
            () = ticks::sleep(pause), if !is_settled => {}
            changed = maps.changed() => if changed.is_err() {
                return;
            },
            Some(loss) = losses.recv() => {
                request = Some(loss);
                backend = None;
            }
        }
    }
}

impl Inner {
    fn routed(&self) -> MutexGuard<'_, Option<BTreeSet<Range>>> {
        self.routed.lock()
    }

    pub(super) fn fast_path(&self) -> MutexGuard<'_, Option<BTreeSet<String>>> {
        self.fast_path.lock()
    }
}

impl HostStateOwner for Overlay {
    fn name(&self) -> &'static str {
        "overlay"
    }

    fn resources(&self) -> Vec<HostResource> {
        let config = &self.inner.config;
        let Some(routed) = self.inner.routed().clone() else {
            return Vec::new();
        };
        let link = || config.device.clone();
        let addresses = config.own.iter().map(|range| HostResource::Address {
            link: link(),
            address: range.gateway(),
            prefix: IpFamily::of(range.gateway()).bits(),
        });
        let routes = routed.iter().map(|range| {
            let (to, prefix) = range.network();
            HostResource::Route {
                to,
                prefix,
                link: link(),
            }
        });
        let device = HostResource::Link { name: link() };
        let chains = match config.mode {
            Mode::Quic => Vec::new(),
            Mode::Vxlan => Vec::from(kernel_vxlan::chains(config)),
        };
        let fast_path = self.inner.fast_path().clone();
        let chains = chains
            .into_iter()
            .chain([loopback::guard(config)])
            .chain(fast_path.as_ref().map(|_| fast_path::chain(config)));
        let chains = chains.map(|chain| chain.resource(&config.table));
        let setting = fast_path.as_ref().map(|_| HostResource::Setting {
            key: fast_path::TCP_LIBERAL_SETTING.to_owned(),
            value: "1".to_owned(),
        });
        let programs = fast_path.into_iter().flatten();
        let programs = programs.map(|link| HostResource::Program { link });
        std::iter::once(device)
            .chain(setting)
            .chain(programs)
            .chain(addresses)
            .chain(routes)
            .chain(chains)
            .collect()
    }

    fn restore<'a>(&'a self, _: &'a [HostResource]) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(request_restore(&self.inner.restore_requests))
    }
}
