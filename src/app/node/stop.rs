//! Stops a node. Traffic stops last, so that visitors and pods do not wait while the store closes.

use super::network::saved_lists::SavedLists;
use super::network::server_traffic::leave_lists;
use super::restart::{HOLD_AFTER_EXIT, NextStart, PortHold};
use super::{Node, data_dir};
use coracle_connections::reserved::Protocol;
use coracle_network::dns::PREFERRED_PORT;
use coracle_network::services::Proxy;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// How long a task may take to stop before it is abandoned.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// An ordinary card writes 400 MB in this time. An upgrade's guard waits a minute for the whole stop.
const IMAGE_SYNC_TIMEOUT: Duration = Duration::from_secs(40);

/// A task, with its name for log messages.
pub(crate) type NamedTask = (&'static str, JoinHandle<()>);

/// A part that serves traffic from memory, and so can outlive the others.
#[derive(Default)]
pub(crate) struct TrafficPart {
    pub stop: CancellationToken,
    pub task: Option<NamedTask>,
}

impl TrafficPart {
    pub(crate) fn spawn(
        &mut self,
        name: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) {
        self.task = Some((name, coracle_containment::spawn(part)));
    }

    async fn stop(self) {
        self.stop.cancel();
        if let Some(task) = self.task {
            join(task).await;
        }
    }
}

#[derive(Default)]
pub(crate) struct Traffic {
    pub ingress: TrafficPart,
    pub ingress_ports: Vec<u16>,
    pub route_trials: coracle_ingress::RouteTrials,
    pub overlay: TrafficPart,
    pub dns: TrafficPart,
    /// It keeps the addresses whose packets pass through the overlay.
    pub proxy: Option<Arc<Proxy>>,
    /// Set once the node has its nftables table.
    pub port_hold: Option<PortHold>,
    pub lists: Option<SavedLists>,
}

impl Node {
    /// Stops all parts and closes the store. Containers keep running, and clients are refused from now on.
    pub async fn stop(mut self) {
        self.traffic.port_hold = None;
        if let Some(lists) = &self.traffic.lists {
            lists.discard();
        }

        // The store comes first, because the power may be about to fail.
        let syncing = self.sync_images();
        self.stop_for_restart(NextStart::Never).await;
        syncing.await;
    }

    /// Makes the pulled images durable, for a stop after which no process may take them over.
    pub fn sync_images(&self) -> impl Future<Output = ()> + use<> {
        let images = self.images.clone();
        async move {
            if let Some(images) = images {
                let _ = tokio::time::timeout(IMAGE_SYNC_TIMEOUT, images.sync()).await;
            }
        }
    }

    /// Like [`Node::stop`], but new clients wait some seconds for the next process.
    pub async fn stop_for_restart(mut self, next_start: NextStart) {
        if let Some(departure) = &self.ingress_departure {
            departure.leave().await;
        }
        let traffic = std::mem::take(&mut self.traffic);
        let began = Instant::now();

        if let Some(hold) = &traffic.port_hold {
            let is_traffic = |port| port == PREFERRED_PORT || traffic.ingress_ports.contains(&port);
            hold.hold_and_settle(|port| !is_traffic(port.address.port()))
                .await;
        }
        self.stop_parts().await;
        self.presence
            .announce_stop(&self.mesh, next_start.grace())
            .await;

        // The ingress's last requests may need the overlay and DNS.
        if let Some(hold) = &traffic.port_hold
            && !traffic.ingress_ports.is_empty()
        {
            hold.hold_and_settle(|port| port.protocol == Protocol::Tcp)
                .await;
        }
        traffic.ingress.stop().await;
        traffic.overlay.stop().await;
        if let Some(proxy) = traffic.proxy
            && next_start == NextStart::Planned
        {
            proxy.keep_addresses().await;
        }
        self.mesh.stop().await;

        if let Some(hold) = &traffic.port_hold {
            hold.hold(HOLD_AFTER_EXIT, |_| true).await;
        }
        traffic.dns.stop().await;
        if let Some(lists) = &traffic.lists {
            leave_lists(lists, began.elapsed());
        }
    }

    /// In the reverse order of their start.
    async fn stop_parts(&mut self) {
        self.stop.cancel();
        self.clock.set_raft(None);
        while let Some(task) = self.tasks.pop() {
            join(task).await;
        }

        if let Some(raft) = self.raft.take() {
            // A failed store may never finish a flush. Its log has all acknowledged writes.
            let has_failed = async {
                data_dir::storage_health::restart_is_due().await;
                tracing::warn!("the failed store did not close in time; abandoning it");
            };
            tokio::select! {
                () = raft.close() => {}
                () = has_failed => {}
            }
        }
    }
}

async fn join((name, mut task): NamedTask) {
    match tokio::time::timeout(STOP_TIMEOUT, &mut task).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::error!("{name} failed: {error}"),
        Err(_) => {
            tracing::warn!("{name} did not stop in time; abandoning it");
            task.abort();
        }
    }
}
