//! Starts the ingress controller on servers that enable it.

use crate::{Node, NodeConfig};
use anyhow::Context;
use coracle_client::Client;
use coracle_client::informer::ListSaver;
use coracle_containment::{DedicatedThreads, Work};
use coracle_ingress::service::{self, AddressChoice, Departure};
use coracle_ingress::{Deps, ListenPort};
use coracle_network::Network;
use coracle_network::catalog::Catalog;
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The ingress's listening addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IngressListeners {
    pub http: SocketAddr,
    pub https: SocketAddr,
}

/// The options of a server that runs the ingress. `None` leaves the cluster's setting as it is.
#[derive(Debug, Clone)]
pub struct IngressSettings {
    pub listeners: IngressListeners,
    pub address: Option<AddressChoice>,
    pub other_classes: Option<Vec<String>>,
    pub trusted_proxies: Vec<IpNet>,
}

pub struct IngressClients {
    pub proxy: Client,
    /// For its Service, its class and the settings for TLS to backends.
    /// The proxy's role does not have those rights.
    pub admin: Client,
    pub saver: Arc<dyn ListSaver>,
}

impl Node {
    /// Agents have no `clients`. The returned token is cancelled when the ingress serves.
    pub(crate) async fn start_ingress(
        &mut self,
        config: &NodeConfig,
        clients: Option<IngressClients>,
        network: &Network,
        catalog: &Catalog,
    ) -> Result<Option<CancellationToken>, anyhow::Error> {
        let node = config.node_name.clone();
        let Some(settings) = config.ingress.clone() else {
            if let Some(clients) = clients {
                self.run_until_stop("leaving the ingress", service::retire(clients.admin, node));
            }
            return Ok(None);
        };
        let Some(clients) = clients else {
            anyhow::bail!(
                "an agent cannot run an ingress, because an ingress reads the cluster's TLS keys; start it without --ingress, or join this node as a server"
            );
        };

        let gateways: Vec<IpAddr> = network.tag_ingress().await?.iter().collect();
        let open = |address| {
            ListenPort::open(address, &gateways)
                .with_context(|| format!("the ingress cannot listen on {address}"))
        };
        let departure = Departure::default();
        let has_routes = CancellationToken::new();
        let parts = Deps {
            has_routes: has_routes.clone(),
            trials: self.traffic.route_trials.clone(),
            stop_serving: self.traffic.ingress.stop.clone(),
            client: clients.proxy,
            saver: clients.saver,
            catalog: catalog.clone(),
            http: open(settings.listeners.http)?,
            https: open(settings.listeners.https)?,
            service: service::Deps {
                client: clients.admin,
                node,
                gateways,
                address: settings.address,
                departure: departure.clone(),
            },
            other_classes: settings.other_classes,
            trusted_proxies: settings.trusted_proxies,
            data_dir: config.data_dir.clone(),
            run_dir: config.run_dir.clone(),
            connections_max: config.profile.ingress_connections_max,
            threads: DedicatedThreads::start("ingress", config.profile.threads.workers)
                .context("cannot start the ingress's threads")?,
        };

        self.ingress_departure = Some(departure);
        let IngressListeners { http, https } = settings.listeners;
        self.traffic.ingress_ports = vec![http.port(), https.port()];
        let stop = self.stop.clone();
        let running = Box::pin(coracle_ingress::run(parts, stop.child_token()));
        self.traffic.ingress.spawn("ingress", async move {
            Work::part("ingress", &stop, running).await;
        });
        Ok(Some(has_routes))
    }
}
