//! Starts an agent: it runs pods and forwards API requests to a server.

use super::data_dir::storage_health::ObjectStore;
use super::membership::ClusterMembership;
use super::membership::{removal, server_discovery};
use super::network::pod_networks::{PodNetworks, check_agent_network};
use super::pki::kubeconfig::API_NAME;
use super::pods::{KubeletOptions, PodRuntime};
use super::transport::api_gateway::{ServerDialer, forward_connections};
use super::transport::kubelet_proxy::{KubeletHandler, LocalKubelet};
use super::{ClusterRanges, Node, NodeConfig, bind, pki};
use anyhow::Context;
use coracle_agent_cache::Replica;
use coracle_agent_cache::transport::ReplicaTransport;
use coracle_api::server::bootstrap::SERVICE_NETWORK;
use coracle_client::Client;
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::Endpoint;
use coracle_mesh::identity::NodeIdentity;
use coracle_mesh::rpc::Router;
use coracle_mesh::{MeshIdentity, Service};
use coracle_network::CLUSTER_CIDR;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// Rejects options that only servers have. Called before a node joins, so that it does not use up its token.
pub(super) fn check_options(config: &NodeConfig) -> Result<(), anyhow::Error> {
    anyhow::ensure!(
        config.load_balancer_addresses.is_none(),
        "--load-balancer-addresses applies to the whole cluster; set it on a server"
    );
    anyhow::ensure!(
        config.tls_names.is_empty(),
        "--tls-san works only on servers, which answer for their agents; set it on every server"
    );
    Ok(())
}

impl Node {
    pub(super) async fn start_agent(
        &mut self,
        config: NodeConfig,
        membership: ClusterMembership,
    ) -> Result<(), anyhow::Error> {
        check_options(&config)?;
        crate::upgrade::start_agent(&config.data_dir);
        let servers = ServerDialer::new(membership.mesh.clone());
        let listener = bind(config.listen)?;
        let port = listener.local_addr()?.port();
        let pod_cidr = config
            .pod_cidr
            .or(membership.cluster_config.pod_cidr)
            .context("the cluster assigned no pod network to this node; set one with --pod-cidr")?;
        let ranges = PodNetworks {
            node: pod_cidr,
            // A stored configuration may have none.
            cluster: membership
                .cluster_config
                .cluster_cidr
                .or(config.cluster_cidr)
                .unwrap_or(CLUSTER_CIDR.into()),
        };
        let services = membership
            .cluster_config
            .service_cidr
            .unwrap_or(SERVICE_NETWORK.into());
        // Not fatal: a member keeps running its pods.
        if let Err(why) = check_agent_network(
            ClusterRanges {
                pods: ranges.cluster,
                services,
            },
            ranges.node,
        ) {
            tracing::error!(
                "other nodes do not route to this node's pods: {why}; remove the node, reset it, and let it join without --pod-cidr"
            );
        }
        let runtime = PodRuntime::open(&config, ranges, services, None).await?;
        self.run(
            "API forwarding",
            forward_connections(
                listener,
                servers.clone(),
                Service::Api,
                self.stop.child_token(),
            ),
        );
        if let Some(listener) = runtime.route_api_service(&config, port).await? {
            self.run(
                "API forwarding for pods",
                forward_connections(
                    listener,
                    servers.clone(),
                    Service::Api,
                    self.stop.child_token(),
                ),
            );
        }
        self.forward_kubelet_port(config.kubelet_listen, servers.clone());
        let transport = transport_to_servers(&membership.identity, servers)?;
        if membership.mesh.generation().is_unconfirmed() {
            let client = Client::new(transport.clone());
            super::upgrade::start_unconfirmed_agent(&config.data_dir, client).await?;
        }
        let client = self
            .transport_with_replica(&config, transport.clone(), membership.mesh.clone())
            .await?;
        let stop = self.stop.child_token();
        self.run(
            "server discovery",
            server_discovery::follow_servers(
                membership.mesh.clone(),
                config.metered.is_some(),
                stop.clone(),
            ),
        );
        let notify = Arc::new(Notify::new());
        let own_certificate =
            pki::serve_own_certificate(Router::new(), membership.identity.clone());
        let router = pki::on_authority_change(own_certificate, notify.clone());
        let router = removal::accept_list(router, membership.removals.clone());
        let router = super::pki::time_reset::accept(router, membership.mesh.clone());
        membership.mesh.serve(
            Service::Identity,
            Arc::new(server_discovery::RouterHandler(router)),
        );
        let renewing = pki::renew_in_time(
            membership.mesh.clone(),
            config.metered.is_some(),
            membership.identity.clone(),
            None,
            move |now| {
                if let Err(error) = transport.replace_certificates(&self::endpoint(now)) {
                    tracing::warn!(
                        "cannot use the renewed certificate for API requests, keeping the old one: {error}"
                    );
                }
            },
            notify,
            stop,
        );
        self.run("certificate", renewing);
        let own = LocalKubelet::default();
        membership
            .mesh
            .serve(Service::Kubelet, Arc::new(KubeletHandler(own.clone())));
        let role = KubeletOptions {
            client,
            is_server: false,
            history: self.start_history(&config).await?,
            rewrite_secret: None,
            heartbeat: super::transport::heartbeat::of_agent(
                membership.mesh.clone(),
                config.metered,
            ),
            annotations: BTreeMap::new(),
            local_kubelet: own,
        };
        let (client, cluster) = (&role.client, runtime.cluster_ranges());
        let traffic = self
            .start_forwarding(&config, &runtime.network, cluster, client, None)
            .await?;
        let traffic = self
            .complete_traffic(&config, &runtime, client, traffic)
            .await?;
        self.start_kubelet(config, runtime, role, traffic)
            .await
            .map(drop)
    }

    /// The kubelet's transport: requests go to the servers, and the replica keeps what it needs of their answers.
    async fn transport_with_replica(
        &mut self,
        config: &NodeConfig,
        servers: HttpsTransport,
        mesh: coracle_mesh::Mesh,
    ) -> Result<Client, anyhow::Error> {
        let directory = coracle_agent_cache::directory(&config.data_dir);
        let of = directory.clone();
        crate::migration::convert_databases(&config.data_dir).await?;
        let replica = tokio::task::spawn_blocking(move || Replica::open(&of)).await?;
        let replica =
            replica.context("cannot open the replica of the objects that this node's pods need")?;
        self.run(
            "replica",
            replica.clone().run_flusher(self.stop.child_token()),
        );
        self.watch_storage(config, ObjectStore::Replica(replica.clone()))?;
        let listener = crate::local_view::listen(&directory)
            .with_context(|| format!("{}: its socket", directory.display()))?;
        let view = crate::local_view::view(replica.clone(), &config.data_dir);
        let reading = crate::local_view::serve(listener, view, self.stop.child_token());
        self.run("replica socket", reading);
        let count_connected = move || super::transport::api_gateway::servers(&mesh).count();
        let client = Client::new(ReplicaTransport::new(servers, count_connected, replica).await);
        Ok(client.with_agent("kubelet"))
    }
}

/// Reaches the other nodes' API as this node.
pub(super) fn transport_to_servers(
    identity: &NodeIdentity,
    servers: ServerDialer,
) -> Result<HttpsTransport, anyhow::Error> {
    let (credential, trusted_pem) = identity
        .credential()?
        .context("this node's certificate is missing")?;
    let endpoint = endpoint(&MeshIdentity {
        credential,
        trusted_pem,
    });
    Ok(HttpsTransport::with_dial(&endpoint, Arc::new(servers))?)
}

/// The servers' API endpoint with this node's certificate.
fn endpoint(identity: &MeshIdentity) -> Endpoint {
    let credential = &identity.credential;
    Endpoint {
        server: format!("https://{API_NAME}"),
        certificate_authority: Some(identity.trusted_pem.clone().into_bytes()),
        client_certificate: Some((
            credential.certificate_pem.clone().into_bytes(),
            credential.key_pem.clone().into_bytes(),
        )),
        ..Endpoint::default()
    }
}
