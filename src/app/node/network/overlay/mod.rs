//! Starts the overlay network, keeps its list of nodes current, and reports its status.

mod nodes;
mod status_socket;

pub use nodes::place;
pub use status_socket::read_report;
pub(crate) use status_socket::socket_inode;

use crate::{ClusterRanges, Node, NodeConfig};
use coracle_client::Client;
use coracle_mesh::PeerId;
use coracle_network::Network;
use coracle_network::overlay::{Overlay, OverlayConfig, Range, RemoteNode, device_name, pod_mtu};
use coracle_records::node::KEY_ANNOTATION;
use nodes::MESH_ANNOTATION;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// The last known nodes, so that pods can reach other nodes after a reboot before any server answers.
pub(crate) const FILE: &str = "places.json";

/// The other nodes, as this one has last seen them.
pub(crate) fn saved_nodes(data_dir: &std::path::Path) -> nodes::Places {
    nodes::read(&data_dir.join(FILE))
}

/// The mesh annotations of this node's Node object.
pub fn annotations(id: PeerId, addresses: &[SocketAddr]) -> BTreeMap<String, String> {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let mut annotations = BTreeMap::from([(KEY_ANNOTATION.to_owned(), id.to_string())]);
    if !addresses.is_empty() {
        annotations.insert(MESH_ANNOTATION.to_owned(), addresses.join(","));
    }
    annotations
}

impl Node {
    /// Starts the overlay. This must come before any pod's network, because it determines the MTU.
    ///
    /// A board whose kernel lacks the network device can still run pods, but they cannot reach those of other nodes.
    pub(crate) async fn start_overlay(
        &mut self,
        config: &NodeConfig,
        network: &Network,
        client: &Client,
        cluster: ClusterRanges,
        others: watch::Sender<Vec<RemoteNode>>,
    ) -> Result<Option<Overlay>, anyhow::Error> {
        let node_network = network.node_network();
        let mode = config.overlay.unwrap_or_default();
        let mtu = pod_mtu(mode, node_network.mtu);
        network.set_mtu(mtu);
        let own = Range::new(
            node_network.pod_cidr.network.into(),
            node_network.pod_cidr.prefix,
        );
        let second = node_network
            .cluster_cidr6
            .map(|cluster| cluster.range_for(node_network.pod_cidr));
        let second = second.and_then(|own| Range::new(own.network.into(), own.prefix));
        let overlay = OverlayConfig {
            mode,
            device: device_name(&config.bridge),
            table: node_network.table,
            settings_dir: node_network.settings_dir,
            pod_links: node_network.pod_link_group,
            own: own.into_iter().chain(second).collect(),
            mtu,
        };
        let stop = self.traffic.overlay.stop.clone();
        let opening = Overlay::open(overlay, self.mesh.clone(), stop.clone());
        let (overlay, moving) = match opening.await {
            Ok(opened) => opened,
            Err(error) => {
                tracing::error!(
                    "cannot start the overlay, so pods of other nodes are unreachable: {error}"
                );
                return Ok(None);
            }
        };
        let file = config.data_dir.join(FILE);
        let saved = nodes::read(&file);
        let routing = overlay.clone();
        let set_nodes = move |nodes: Vec<RemoteNode>| {
            routing.set_nodes(nodes.clone());
            others.send_replace(nodes);
        };
        set_nodes(nodes::routable(&saved, cluster));
        let showing =
            status_socket::serve(&config.run_dir, overlay.clone(), self.stop.child_token());
        self.run("overlay status socket", showing?);
        let following = nodes::follow(
            set_nodes,
            client.clone(),
            (self.mesh.id(), cluster),
            (file, saved),
            self.stop.child_token(),
        );
        self.run("overlay nodes", following);
        let moving = Box::pin(moving);
        self.traffic.overlay.spawn("overlay", async move {
            coracle_containment::Work::part("overlay", &stop, moving).await;
        });
        network.register_owner(Arc::new(overlay.clone()))?;
        Ok(Some(overlay))
    }
}
