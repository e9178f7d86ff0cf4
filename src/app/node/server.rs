//! Starts a server: it stores the cluster's state, serves the API, and runs scheduler and controllers while it is the
//! leader.

use super::data_dir::storage_health::{ObjectStore, report_through};
use super::generation::{config_map, forks};
use super::leadership::tasks::create_default_objects;
use super::membership::ClusterMembership;
use super::membership::absent_nodes::dial_absent_nodes;
use super::membership::cluster_config::ClusterConfig;
use super::membership::join_policy::JoinPolicy;
use super::membership::raft_member::{follow_members, member_addresses};
use super::membership::removal::{self, NodeRemover};
use super::membership::server_discovery;
use super::membership::token_revocation::TokenRevocation;
use super::network::pod_networks;
use super::network::pod_networks::PodNetworks;
use super::network::server_traffic::ServerTraffic;
use super::pki::kubeconfig;
use super::pki::{self, ApiCertificate, CertificatesApi};
use super::pods::{KubeletOptions, PodRuntime};
use super::transport::api_gateway::{self, ServerDialer};
use super::transport::kubelet_proxy::{KubeletHandler, KubeletProxy, LocalKubelet};
use super::transport::leader_forwarding::{LeaderClient, LeaderHandler};
use super::{ClusterRanges, Node, NodeConfig, RequestedRanges, admin_api, bind};
use anyhow::Context;
use coracle_alerts::Alerts;
use coracle_api::server::bootstrap::stored_service_network;
use coracle_api::server::connections::Interface;
use coracle_api::{Api, User};
use coracle_client::Client;
use coracle_diagnosis::cluster::RemoteAgents;
use coracle_diagnosis::health::Health;
use coracle_hub::overview::Overview;
use coracle_mesh::identity::pki_dir;
use coracle_mesh::identity::token_keys::TokenKeys;
use coracle_mesh::identity::{Authority, NodeSubject, ServerNames};
use coracle_mesh::join::MemberAddresses;
use coracle_mesh::rpc::Router;
use coracle_mesh::{Mesh, Service};
use coracle_network::PodCidr;
use coracle_raft::Raft;
use coracle_upgrade::cluster::{Upgrader, UpgraderSettings};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};

impl Node {
    pub(super) async fn start_server(
        &mut self,
        config: NodeConfig,
        membership: ClusterMembership,
        mut traffic: ServerTraffic,
    ) -> Result<(), anyhow::Error> {
        let authority = membership
            .authority
            .clone()
            .context("the cluster's authority is missing on this server")?;
        // Raft may wait for the other servers, which refuse an expired certificate.
        let renewal = self.renew_own_certificate(&membership, &authority);
        let raft = tokio::select! {
            raft = self.open_raft(&config, &membership) => raft?,
            Err(error) = traffic.meet_deadline() => return Err(error),
        };
        if let Err(refusal) = super::upgrade::start_server(&config, &raft.store).await {
            raft.close().await;
            return Err(refusal);
        }
        self.clock.set_raft(Some(raft.control()));
        let (store, writer) = (raft.store.clone(), raft.writer.clone());
        let listener = bind(config.listen)?;
        let port = listener.local_addr()?.port();
        let pki = pki_dir(&config.data_dir);
        let stored = stored_service_network(&store).map_err(anyhow::Error::msg)?;
        let requested = RequestedRanges {
            services: stored.map(PodCidr::from).or(config.service_cidr),
            ..config.requested_ranges()
        };
        let chosen = ClusterRanges::choose(requested, &self.addresses.borrow().host);
        let (services, address) = (
            chosen.services,
            SocketAddr::new(self.addresses.borrow().primary, port),
        );
        let own_names = self.follow_server_names(&config, services);
        let serving =
            ApiCertificate::new(authority.clone(), own_names, membership.mesh.time().clone())?;
        let tls = serving.tls();
        let own_id = membership.mesh.id();
        kubeconfig::write(&self.kubeconfig, &authority, &config, address, own_id)?;

        let own = LocalKubelet::default();
        let reader = Arc::new(OnceLock::new());
        let kubelets = KubeletProxy {
            node_name: config.node_name.clone(),
            local_kubelet: own.clone(),
            mesh: membership.mesh.clone(),
            client: reader.clone(),
        };
        let (trusted, signing) = (authority.clone(), authority.clone());
        let front_proxy = authority.clone();
        let time = membership.mesh.time().clone();
        let token_keys = Arc::new(TokenKeys::open(&pki)?);
        let api = Api::new(
            store,
            writer,
            Arc::new(kubelets),
            coracle_api::Identity {
                token_keys: token_keys.clone(),
                root_certificates_pem: Arc::new(move || trusted.trusted_pem()),
                sign: Arc::new(move |request, grant| {
                    signing.sign_approved(request, grant, time.best_known())
                }),
                front_proxy: Arc::new(move || front_proxy.front_proxy(own_id)),
                address,
            },
            coracle_api::Settings {
                service_network: services.range(),
                toleration_seconds: config.failover.toleration_seconds,
                authentication: config.authentication.clone(),
                is_on_lan: coracle_network::reachability::is_on_lan,
            },
        );
        if let Some(authentication) = &config.authentication {
            authentication.report_objections();
        }
        api.set_budgets(config.profile.budgets);
        api.set_removed_nodes(membership.mesh.banned());
        api.set_witnesses(membership.mesh.witnesses());
        let control = raft.control();
        let status = control.status();
        // Only in a cluster of one: in others the objects exist already, this node may not lead any more or may lack
        // a quorum, and the leader recreates them. On a full disk the kubelet has to start first, to make room.
        let can_write_alone = status.leads && status.members.len() == 1 && raft.writer.has_space();
        if can_write_alone {
            create_default_objects(&api).await?;
        }
        let client =
            |name: &str, groups: &[&str]| Client::new(api.in_process_transport(user(name, groups)));
        let masters = client("system:coracle", &["system:masters"]);
        let _ = reader.set(masters.clone());
        super::membership::cluster_seed::store_tokens(&config.data_dir, &masters).await?;
        if let Some(revocation) = TokenRevocation::find(&masters, &config.data_dir).await? {
            self.run_until_stop("revoking join tokens", revocation.run());
        }
        let generation = membership.mesh.generation();
        // After a recovery, before the controllers start. The leader's task tries again.
        if can_write_alone
            && !generation.is_original()
            && let Err(error) = config_map::publish(&masters, generation).await
        {
            tracing::warn!("cannot publish the cluster's generation yet: {error}");
        }
        let report = CertificatesApi {
            mesh: membership.mesh.clone(),
            authority: authority.clone(),
            identity: membership.identity.clone(),
            client: masters.clone(),
        };
        let removal = NodeRemover {
            client: masters.clone(),
            removals: membership.removals.clone(),
            control: control.clone(),
            token_keys: token_keys.clone(),
        };
        self.start_removal(removal.clone(), &membership.mesh);
        let remote_agents = RemoteAgents::new(coracle_network::reachability::is_on_lan);
        let health = Health::new(masters.clone(), remote_agents);
        let history = self.start_history(&config).await?;
        self.record_problems(&history, &api, &raft, &health);
        let overview = Arc::new(Overview::new(masters.clone()));
        let operations = coracle_executor::Clients {
            own: client(coracle_executor::USER, &["system:masters"]),
            of_user: super::user_client::factory(api.clone()),
        };
        let records = operations.own.clone().with_cached_reads();
        health.add_source(Arc::new(coracle_executor::UnseenFailures(records)));
        api.set_admin_api(Arc::new(admin_api::ServerAdminApi::new(
            snapshot_source(&config, &raft),
            operations.clone(),
            &raft,
            report,
            removal.clone(),
            health.clone(),
            overview.clone(),
        )));
        let stop = self.stop.child_token();
        self.run(
            "token signing keys",
            pki::follow_token_keys(masters.clone(), token_keys.clone(), stop),
        );
        self.start_certificates(&config, &membership, &authority, serving, &masters, port);
        serve_identity(&config, &membership, &authority, renewal);
        let ranges = pod_networks(&config, &membership.cluster_config, chosen, &masters).await?;
        let cluster = ClusterRanges {
            pods: ranges.cluster,
            services,
        };
        api.set_agent_networks(Box::new(move |networks| {
            pod_networks::check_agent_networks(cluster, networks)
        }));
        if ranges.cluster.v6.is_some() {
            api.enable_dual_stack();
        }
        let mesh = &membership.mesh;
        api.set_leader_transport(Arc::new(LeaderClient {
            control: control.clone(),
            mesh: mesh.clone(),
        }));

        let runtime = PodRuntime::open(&config, ranges, services, traffic.network()).await?;
        let pods_listener = runtime.route_api_service(&config, port).await?;
        mesh.serve(
            Service::Leases,
            Arc::new(LeaderHandler::new(&api, &control)),
        );
        mesh.serve(Service::Kubelet, Arc::new(KubeletHandler(own.clone())));
        // Also when disabled: it may have been enabled before.
        let takes_ingress = config.ingress.is_some().to_string();
        let api_address = config
            .failover
            .api_address
            .map(|address| address.to_string());
        let annotations = BTreeMap::from([
            (coracle_ingress::ANNOTATION.to_owned(), takes_ingress),
            (
                coracle_records::annotations::API_ADDRESS.to_owned(),
                api_address.unwrap_or_default(),
            ),
        ]);
        // The kubelet reads this server's own state, so pods start without a quorum.
        let node = node_user(&config.node_name);
        let own_state = Client::new(api.in_process_transport(node)).with_cached_reads();
        let own_state = own_state.with_agent("kubelet");
        self.run(
            "dialling absent nodes",
            dial_absent_nodes(mesh.clone(), own_state.clone(), self.stop.child_token()),
        );
        let role = KubeletOptions {
            client: own_state,
            is_server: true,
            history: history.clone(),
            rewrite_secret: Some(super::cluster_backup::serve_relay(&api, &raft)),
            heartbeat: coracle_kubelet::Heartbeat::default(),
            annotations,
            local_kubelet: own,
        };
        let servers: Arc<dyn Fn() -> Vec<MemberAddresses> + Send + Sync> = {
            let (control, mesh) = (control.clone(), mesh.clone());
            Arc::new(move || member_addresses(&control, &mesh))
        };
        let mode = self.serving_mode.subscribe();
        let alerts = Alerts::open(&raft, mesh.clone(), health.clone(), mode, &config.data_dir);
        server_discovery::serve(
            mesh,
            super::transport::heartbeat::serve(
                alerts.serve(super::failover::api_port::serve(Router::new())),
                masters.clone(),
                control.clone(),
            ),
            servers.clone(),
        );
        mesh.set_join_authority(Arc::new(JoinPolicy {
            client: masters.clone(),
            authority: authority.clone(),
            data_dir: config.data_dir.clone(),
            mesh: mesh.clone(),
            removals: membership.removals.clone(),
            servers,
            ranges: cluster,
            reserved_names: parking_lot::Mutex::default(),
            recording: tokio::sync::Mutex::default(),
            overlay: membership.cluster_config.overlay,
        }));
        self.run(
            "members",
            follow_members(
                control.clone(),
                mesh.clone(),
                config.data_dir.clone(),
                self.stop.child_token(),
            ),
        );

        let source = (&raft, masters.clone());
        let traffic = self
            .start_server_traffic(&config, &runtime, traffic, &api, source)
            .await?;

        // After a restart all operators list their objects at once, which would hold up the start of the traffic.
        // Their connections have waited in the listener's queue.
        let webhooks = coracle_node_health::path_checks::offer(Arc::new(api.clone()));
        self.run_until_stop("check of webhooks", webhooks);
        self.serve_api("API server", &api, listener, &tls);
        if let Some(listener) = pods_listener {
            self.serve_api("API server for pods", &api, listener, &tls);
        }
        self.serve_kubelet_port(config.kubelet_listen, &config.node_name, &api, &tls);
        api_gateway::serve(mesh, &api, &tls, &self.stop);

        self.start_maintenance(&config, &raft, &api);
        self.run_until_stop("alerts", alerts.run(masters.clone()));
        if !config.apply_dirs.is_empty() {
            let settings = coracle_manifests::Settings {
                folders: config.apply_dirs.clone(),
                node: config.node_name.clone(),
            };
            // Manifests may hold any object, also roles.
            let client = client("system:coracle:manifests", &["system:masters"]);
            let stop = self.stop.child_token();
            self.run_unpaused("manifests", async move {
                let start =
                    || coracle_manifests::run(settings.clone(), client.clone(), stop.clone());
                coracle_containment::Work::restarting_part("manifests", &stop, start).await;
            });
        }
        let upgrades = UpgraderSettings {
            folders: config.upgrade_dirs.clone(),
            data_dir: config.data_dir.clone(),
            node: config.node_name.clone(),
        };
        let upgrader = Arc::new(Upgrader::new(
            upgrades,
            client("system:coracle:upgrades", &["system:masters"]),
        ));
        if !config.upgrade_dirs.is_empty() {
            let upgrader = upgrader.clone();
            self.run_until_stop("upgrades from folders", async move {
                upgrader.follow_folders().await;
            });
        }
        if let Some(pool) = &config.load_balancer_addresses {
            self.store_address_pool(masters.clone(), pool);
        }
        self.start_failover(
            &config.failover,
            &config.node_name,
            port,
            &masters,
            control.clone(),
        );
        let (hub, agent) = self.start_hub(super::hub::HubParts {
            config: &config,
            api: &api,
            health: &health,
            overview,
            control: control.clone(),
            client: &client,
        });
        let grace = config.node_monitor_grace_period;
        let leads = self.start_leader_tasks(control, &api, &client, (authority, grace));
        self.report_generation(&leads, masters.clone());
        self.start_cluster_backup(&config, &raft, &leads, &masters);
        self.start_ingress_certificates(&config, &leads, &client);
        self.start_cluster_restore(&leads, &config.node_name, mesh, &removal);
        self.start_operations(&leads, operations);
        self.start_node_maintenance(
            &leads,
            client("system:coracle:maintenance", &["system:masters"]),
        );
        self.run_leading("token key rotation", &leads, move |term| {
            pki::rotate_compromised_keys(token_keys.clone(), removal.clone(), term)
        });
        self.watch_storage(&config, ObjectStore::Raft(raft.scrub()))?;
        let (dialer, identity) = (ServerDialer::new(mesh.clone()), membership.identity.clone());
        let others = move || {
            Ok(Client::new(super::agent::transport_to_servers(
                &identity,
                dialer.clone(),
            )?))
        };
        self.run_until_stop(
            "reporting disk faults",
            report_through(others, config.node_name.clone()),
        );
        self.raft = Some(raft);
        let site = coracle_releases::site::Site {
            node: config.node_name.clone(),
            data_dir: config.data_dir.clone(),
            options: config.releases.clone(),
            client: client("system:coracle:releases", &["system:masters"]),
            health,
            history,
            upgrader,
            routes: self.traffic.route_trials.clone(),
            hub: Some(Arc::new(coracle_hub::channel::ChannelClient::new(agent))),
            archives: self.start_kubelet(config, runtime, role, traffic).await?,
        };
        self.start_rollouts(hub, &site, &client);
        self.run_until_stop("releases", site.run());
        Ok(())
    }
}

/// A part of this server, as a user of its API.
pub(super) fn user(name: &str, groups: &[&str]) -> User {
    let groups = [groups, &[coracle_api::AUTHENTICATED]].concat();
    User {
        name: name.to_owned(),
        groups: groups.into_iter().map(str::to_owned).collect(),
        ..User::default()
    }
}

pub(super) fn node_user(node: &str) -> User {
    user(&format!("system:node:{node}"), &["system:nodes"])
}

/// What a snapshot is made of, and the directory for scheduled ones.
pub(super) fn snapshot_source(
    config: &NodeConfig,
    raft: &Raft,
) -> (coracle_snapshots::Source, PathBuf) {
    let source = coracle_snapshots::Source {
        store: raft.store.clone(),
        pki: pki_dir(&config.data_dir),
        node: config.node_name.clone(),
    };
    (source, coracle_snapshots::directory(&config.data_dir))
}

/// The pod networks: from the stored configuration, or assigned by the cluster.
async fn pod_networks(
    config: &NodeConfig,
    cluster_config: &ClusterConfig,
    chosen: ClusterRanges,
    client: &Client,
) -> Result<PodNetworks, anyhow::Error> {
    let node_cidr = config.pod_cidr.or(cluster_config.pod_cidr);
    if let (Some(node), Some(cluster)) = (node_cidr, cluster_config.cluster_cidr) {
        return Ok(PodNetworks { node, cluster });
    }
    let (name, cluster) = (&config.node_name, chosen.pods);
    let ranges = pod_networks::assign_with_retries(client, cluster, name, node_cidr).await?;
    // Store it, so that the next start works without a leader.
    let cluster_config = ClusterConfig {
        pod_cidr: Some(ranges.node),
        cluster_cidr: Some(ranges.cluster),
        service_cidr: Some(chosen.services),
        ..cluster_config.clone()
    };
    cluster_config.write(&config.data_dir)?;
    Ok(ranges)
}

impl Node {
    fn report_generation(&mut self, leads: &watch::Receiver<bool>, client: Client) {
        self.run_until_stop("forks", forks::report(self.mesh.clone()));
        let generation = self.mesh.generation().clone();
        if generation.is_original() {
            return;
        }

        self.run_leading("the generation's record", leads, move |term| {
            let publishing = config_map::keep_published(client.clone(), generation.clone());
            async move {
                term.run_until_cancelled(publishing).await;
            }
        });
    }

    /// This server's own names in the API's certificate, which follow its addresses.
    fn follow_server_names(
        &mut self,
        config: &NodeConfig,
        services: PodCidr,
    ) -> watch::Receiver<ServerNames> {
        let (config, mut addresses) = (config.clone(), self.addresses.clone());
        let (sender, names) = watch::channel(kubeconfig::server_names(
            &config,
            &addresses.borrow_and_update(),
            services,
        ));
        self.run_until_stop("the API's names", async move {
            while addresses.changed().await.is_ok() {
                let now =
                    kubeconfig::server_names(&config, &addresses.borrow_and_update(), services);
                sender.send_if_modified(|names| std::mem::replace(names, now.clone()) != now);
            }
        });
        names
    }

    fn serve_api(
        &mut self,
        name: &'static str,
        api: &Api,
        listener: TcpListener,
        tls: &watch::Receiver<Arc<rustls::ServerConfig>>,
    ) {
        let (api, tls, stop) = (api.clone(), tls.clone(), self.stop.child_token());
        self.run_unpaused(
            name,
            coracle_api::server::connections::serve(api, Interface::Api, listener, tls, stop),
        );
    }

    /// Starts snapshots, the announcement of memory budgets and the key rotation of Secrets.
    fn start_maintenance(&mut self, config: &NodeConfig, raft: &Raft, api: &Api) {
        let (source, directory) = snapshot_source(config, raft);
        let (control, name) = (raft.control(), config.node_name.clone());
        let other_servers = move || {
            let status = control.status();
            let others = status
                .members
                .into_iter()
                .filter(|member| member.number != status.number && !member.member.witness);
            others.map(|member| member.member.name).collect()
        };
        let sharing = coracle_api::share_with_servers(
            api.clone(),
            name,
            other_servers,
            self.stop.child_token(),
        );
        self.run("announcing memory budgets", sharing);
        let stop = self.stop.child_token();
        let snapshots =
            coracle_snapshots::run(source, directory, coracle_object::clock::now, stop.clone());
        self.run("snapshots", snapshots);
        self.run(
            "encryption key cleanup",
            admin_api::finish_rotation(raft.encryption_at_rest(), stop),
        );
    }

    /// Makes all nodes reject removed nodes.
    fn start_removal(&mut self, removal: NodeRemover, mesh: &Mesh) {
        let stop = self.stop.child_token();
        let announcement =
            removal::announce_to_peers(mesh.clone(), removal.removals.clone(), stop.clone());
        self.run("announcing removed nodes", announcement);
        self.run("removed nodes", removal::follow(removal, stop));
    }

    /// Renews the API's certificate, and follows rotations of the authority.
    fn start_certificates(
        &mut self,
        config: &NodeConfig,
        membership: &ClusterMembership,
        authority: &Arc<Authority>,
        serving: ApiCertificate,
        client: &Client,
        port: u16,
    ) {
        let stop = self.stop.child_token();
        let (path, by, config) = (self.kubeconfig.clone(), authority.clone(), config.clone());
        let member = membership.mesh.id();
        let addresses = self.addresses.clone();
        let rewrite = move || {
            let own = SocketAddr::new(addresses.borrow().primary, port);
            if let Err(error) = kubeconfig::write(&path, &by, &config, own, member) {
                tracing::warn!("cannot update {}: {error}", path.display());
            }
        };
        self.run(
            "API certificate",
            serving.keep_current(client.clone(), rewrite, stop.clone()),
        );
        let following = pki::follow(client.clone(), authority.clone(), stop);
        self.run("certificate authority", following);
    }

    /// Renews this node's certificate in time. Returns the trigger of an early check.
    fn renew_own_certificate(
        &mut self,
        membership: &ClusterMembership,
        authority: &Arc<Authority>,
    ) -> Arc<Notify> {
        let subject = NodeSubject {
            name: membership.cluster_config.node_name.clone(),
            server: true,
        };
        let notify = Arc::new(Notify::new());
        let renewing = pki::renew_in_time(
            membership.mesh.clone(),
            false,
            membership.identity.clone(),
            Some((authority.clone(), subject)),
            |_| {},
            notify.clone(),
            self.stop.child_token(),
        );
        self.run("node certificate", renewing);
        notify
    }
}

/// Answers other members' requests about certificates and keys.
fn serve_identity(
    config: &NodeConfig,
    membership: &ClusterMembership,
    authority: &Arc<Authority>,
    renewal: Arc<Notify>,
) {
    let mesh = &membership.mesh;
    let router = pki::serve(Router::new(), mesh, authority.clone());
    let router = pki::serve_own_certificate(router, membership.identity.clone());
    let router = pki::on_authority_change(router, renewal);
    let router = removal::accept_list(router, membership.removals.clone());
    let router = super::pki::time_reset::accept(router, mesh.clone());
    let router = pki::serve_keys(router, pki_dir(&config.data_dir));
    mesh.serve(
        Service::Identity,
        Arc::new(server_discovery::RouterHandler(router)),
    );
}
