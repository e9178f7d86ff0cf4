//! Starts overlay, Services, policies, DNS and ingress, before the node's other work.

use super::dns::RulesSubscription;
use super::ingress::IngressClients;
use crate::pods::PodRuntime;
use crate::restart::PortHold;
use crate::{ClusterRanges, Node, NodeConfig};
use coracle_client::Client;
use coracle_network::Network;
use coracle_network::catalog::Catalog;
use coracle_network::overlay::RemoteNode;
use coracle_network::policy::Policies;
use futures::future::OptionFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Other work waits this long at most. The ingress may need a quorum, and pods must start without one.
const HEAD_START_MAX: Duration = Duration::from_secs(2);

/// The parts of the network that the kubelet needs.
pub(crate) struct PodTraffic {
    pub catalog: Catalog,
    pub policies: Policies,
    pub other_nodes: watch::Receiver<Vec<RemoteNode>>,
    pub dns_rules: RulesSubscription,
    /// Cancelled when the ingress serves.
    has_routes: Option<CancellationToken>,
}

impl PodTraffic {
    /// Returns whether DNS and the ingress serve within their head start.
    pub(super) fn await_serving(&self) -> impl Future<Output = bool> + use<> {
        let (catalog, has_routes) = (self.catalog.clone(), self.has_routes.clone());
        let serving = async move {
            catalog.wait_complete().await;
            OptionFuture::from(has_routes.map(CancellationToken::cancelled_owned)).await;
        };
        async { tokio::time::timeout(HEAD_START_MAX, serving).await.is_ok() }
    }
}

impl Node {
    /// Starts the parts that need no answer from `client` if it has saved lists. Agents have no `ingress`.
    pub(crate) async fn start_forwarding(
        &mut self,
        config: &NodeConfig,
        network: &Arc<Network>,
        cluster: ClusterRanges,
        client: &Client,
        ingress: Option<IngressClients>,
    ) -> Result<PodTraffic, anyhow::Error> {
        let table = network.node_network().table;
        self.traffic.port_hold = Some(PortHold::new(&config.run_dir, table));

        // The overlay keeps its nodes on the card.
        let unsaved = client.clone().with_saver(None);
        let (others, other_nodes) = watch::channel(Vec::new());
        let overlay = self
            .start_overlay(config, network, &unsaved, cluster, others)
            .await?;
        let catalog = self.start_catalog(client, config.overlay.unwrap_or_default());

        // Until they are replaced, the previous process's rules for policies and Services stay in the kernel.
        let policies = self.start_policies(config, network, overlay, client, &catalog)?;
        let lan = self
            .start_dns(config, network, catalog.clone(), cluster.services)
            .await?;
        self.follow_node_names(lan.clone(), config.node_name.clone(), other_nodes.clone());
        let dns_rules = self.follow_dns_rules(lan, client.clone());
        let has_routes = self
            .start_ingress(config, ingress, network, &catalog)
            .await?;

        Ok(PodTraffic {
            catalog,
            policies,
            other_nodes,
            dns_rules,
            has_routes,
        })
    }

    /// Starts the parts that make other nodes rely on this one. Returns when DNS and the ingress serve, or after their
    /// head start.
    pub(crate) async fn complete_traffic(
        &mut self,
        config: &NodeConfig,
        runtime: &PodRuntime,
        client: &Client,
        traffic: PodTraffic,
    ) -> Result<PodTraffic, anyhow::Error> {
        let (catalog, name) = (&traffic.catalog, &config.node_name);
        if config.metered.is_none() {
            self.start_monitor(catalog, name, traffic.other_nodes.clone());
        }
        self.start_services(catalog, &runtime.network, client, name, runtime.services)?;

        if traffic.await_serving().await {
            tracing::info!("the network serves; starting the rest");
        }
        Ok(traffic)
    }
}
