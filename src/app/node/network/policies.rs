//! Starts NetworkPolicy enforcement, which must be active before a pod's containers start.

use crate::{Node, NodeConfig};
use anyhow::Context;
use coracle_client::Client;
use coracle_network::Network;
use coracle_network::catalog::Catalog;
use coracle_network::overlay::{Overlay, PodNetworks, Vni};
use coracle_network::policy::Policies;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

impl Node {
    pub(crate) fn start_policies(
        &mut self,
        config: &NodeConfig,
        network: &Network,
        overlay: Option<Overlay>,
        client: &Client,
        catalog: &Catalog,
    ) -> Result<Policies, anyhow::Error> {
        let dir = config.run_dir.join("policies");
        let table = network.node_network().table;
        let stop = self.stop.child_token();
        let (policies, keeping) = Policies::new(
            client.clone(),
            catalog.clone(),
            &config.node_name,
            &table,
            &dir,
            stop,
        )
        .with_context(|| format!("cannot use {}", dir.display()))?;
        self.run("network policies", keeping);
        network.register_owner(Arc::new(policies.clone()))?;
        if let Some(overlay) = overlay {
            let updates = update_overlay(overlay, policies.networks());
            let stop = self.stop.child_token();
            self.run("pod networks", async move {
                stop.run_until_cancelled(updates).await;
            });
        }
        Ok(policies)
    }
}

/// Tells the overlay which local pods have a network of their own.
async fn update_overlay(overlay: Overlay, mut networks: watch::Receiver<Vec<(IpAddr, u32)>>) {
    while networks.changed().await.is_ok() {
        let pods = networks.borrow_and_update().clone().into_iter();
        let pods = pods.filter_map(|(address, vni)| Some((address, Vni::new(vni)?)));
        overlay.set_pod_networks(PodNetworks::new(pods));
    }
}
