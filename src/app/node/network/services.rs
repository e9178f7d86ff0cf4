//! Starts the cluster's Service catalog, shared by all parts of the node, and the Service proxy.

use super::zone;
use crate::Node;
use coracle_api::server::bootstrap::SERVICE_NETWORK_V6;
use coracle_client::{Client, PatchType};
use coracle_controllers::load_balancer::{POOL, POOL_KEY};
use coracle_network::catalog::Catalog;
use coracle_network::overlay::{Mode, RemoteNode};
use coracle_network::reachability::Monitor;
use coracle_network::services::{Proxy, ProxyConfig};
use coracle_network::{Network, NetworkError, PodCidr};
use coracle_object::address_pool::AddressPool;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Delay between attempts to store the address pool: a starting cluster may not have a leader yet.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl Node {
    /// Starts the catalog for this node's proxy, DNS and ingress.
    pub(crate) fn start_catalog(&mut self, client: &Client, overlay: Mode) -> Catalog {
        let (catalog, keeping) = Catalog::new(
            client.clone(),
            self.outages.subscribe(),
            overlay,
            self.stop.child_token(),
        );
        let catalog = catalog.with_serving_mode(self.serving_mode.subscribe());
        self.run_unpaused("Service catalog", keeping);
        catalog
    }

    /// Starts the monitor of those `nodes` that the catalog names. Its probes are this process's heartbeats.
    pub(crate) fn start_monitor(
        &mut self,
        catalog: &Catalog,
        node: &str,
        nodes: watch::Receiver<Vec<RemoteNode>>,
    ) {
        let monitor = Monitor {
            mesh: self.mesh.clone(),
            node: node.to_owned(),
            catalog: catalog.clone(),
            nodes,
            watches_all: self.is_failover_fast.subscribe(),
            outages: self.outages.clone(),
            presence: self.presence.clone(),
        };
        self.run_until_stop("reachability of nodes", monitor.run());
    }

    /// Starts forwarding packets for Services.
    pub(crate) fn start_services(
        &mut self,
        catalog: &Catalog,
        network: &Network,
        client: &Client,
        node: &str,
        services: PodCidr,
    ) -> Result<(), NetworkError> {
        let node_network = network.node_network();
        let (cluster, own) = (node_network.cluster_cidr, node_network.pod_cidr);
        let mut pods: Vec<IpNet> = vec![cluster.range().into()];
        if !cluster.contains(own.network) {
            // The user chose a network outside the cluster's.
            pods.push(own.range().into());
        }
        let mut gateways = vec![node_network.gateway.into()];
        let dns_address = coracle_api::server::bootstrap::dns_address(services.range());
        let mut services = vec![IpNet::from(services.range())];
        if let Some(cluster) = node_network.cluster_cidr6 {
            let (address, prefix) = SERVICE_NETWORK_V6;
            gateways.push(cluster.address_for(node_network.gateway).into());
            services.push(IpNet::new_assert(address.into(), prefix));
            pods.extend(cluster.to_string().parse::<IpNet>());
        }
        let proxy_config = ProxyConfig {
            host_loopback_ports: std::collections::BTreeSet::new(),
            node: node.to_owned(),
            zone: None,
            table: node_network.table,
            pod_link_group: node_network.pod_link_group,
            bridge: node_network.bridge,
            gateways,
            pods,
            services,
            dns_address,
        };
        let (zones, zone_updates) = watch::channel(None);
        let (following, stop) = (
            zone::follow(client.clone(), node.to_owned(), zones),
            self.stop.child_token(),
        );
        self.run("node zone", until(stop, following));
        let (proxy, serving) = Proxy::new(
            catalog.clone(),
            proxy_config,
            zone_updates,
            self.presence.is_serving.clone(),
            self.stop.child_token(),
        );
        self.run("Service proxy", serving);
        self.traffic.proxy = Some(proxy.clone());
        network.register_owner(proxy)
    }

    /// Stores the cluster-wide address pool for Services of type `LoadBalancer`.
    pub(crate) fn store_address_pool(&mut self, client: Client, pool: &AddressPool) {
        let (noting, stop) = (
            store_with_retries(client, pool.to_string()),
            self.stop.child_token(),
        );
        self.run("load balancer addresses", until(stop, noting));
    }
}

async fn until(stop: CancellationToken, work: impl Future<Output = ()>) {
    stop.run_until_cancelled(work).await;
}

async fn store_with_retries(client: Client, addresses: String) {
    let (namespace, name) = POOL;
    let change = json!({"data": {POOL_KEY: addresses}});
    loop {
        let patched = client
            .patch::<ConfigMap>(Some(namespace), name, None, PatchType::Merge, &change)
            .await;
        let result = match patched {
            Err(error) if error.is_not_found() => {
                let map = ConfigMap {
                    metadata: ObjectMeta {
                        namespace: Some(namespace.to_owned()),
                        name: Some(name.to_owned()),
                        ..ObjectMeta::default()
                    },
                    data: Some(BTreeMap::from([(POOL_KEY.to_owned(), addresses.clone())])),
                    ..ConfigMap::default()
                };
                client.create(Some(namespace), &map).await
            }
            other => other,
        };
        match result {
            Ok(_) => return,
            Err(error) => {
                tracing::debug!("cannot store the address pool for Services yet: {error}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
