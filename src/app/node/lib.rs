//! Starts and stops all parts of a node: the only module that knows them all.
//!
//! Parts start in the order of their dependencies and stop in reverse, but traffic starts first and stops last. Containers are not parts: they belong to their
//! shims and keep running when the node stops.

mod admin_api;
mod agent;
mod apply;
mod clock;
mod cluster_backup;
pub mod data_dir;
mod failover;
pub mod generation;
mod history;
mod hub;
mod hub_rollouts;
mod imported_images;
mod leadership;
pub mod local_view;
mod maintenance;
pub mod membership;
pub mod migration;
pub mod network;
mod operations;
mod pki;
mod pods;
pub mod process;
mod ready;
mod restart;
mod server;
mod stop;
mod transport;
mod upgrade;
mod upgrade_changes;
mod user_client;
mod user_status;
mod witness;

use coracle_client::Client;
use coracle_containment::Work;
use coracle_kubelet::{Devices, Kubelet, Settings};
use coracle_mesh::{Limits, Role};
use coracle_network::overlay::Mode;
use coracle_network::{ClusterCidr, Network, NetworkConfig, PodCidr, reachability};
use coracle_object::address_pool::AddressPool;
use coracle_profile::Profile;
use coracle_raft::Raft;
use coracle_records::generation::ServingMode;
use data_dir::host_record::HostRecord;
use futures::future::{BoxFuture, LocalBoxFuture};
use generation::{serving_mode, transition};
use membership::{ClusterMembership, MembershipConfig};
use network::addresses::Addresses;
use network::pod_networks::PodNetworks;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use coracle_ingress::service::AddressChoice as IngressAddress;
pub use failover::FailoverSettings;
pub use membership::JoinPlan;
pub use membership::cluster_config::ClusterConfig;
pub use membership::lost_identity::replace_if_lost as replace_lost_identity;
pub use membership::removal::{Revocations, SnapshotAccess};
pub use membership::server_name::ServerName;
pub use network::ingress::{IngressListeners, IngressSettings};
pub use network::ranges::{ClusterRanges, RequestedRanges};
pub use network::saved_lists::SavedListsGuard;
pub use network::server_traffic::SlowStore;
pub use pki::kubeconfig::portable as portable_kubeconfig;
pub use restart::NextStart;
pub use upgrade_changes::UpgradeChanges;
pub use witness::{Witness, WitnessConfig};

/// Whether `data_dir` belongs to a witness.
pub fn is_witness(data_dir: &Path) -> bool {
    matches!(membership::cluster_config::ClusterConfig::read(data_dir), Ok(Some(config)) if config.role == Role::Witness)
}

/// The node name stored in `data_dir`, if there is one.
pub fn name_of(data_dir: &Path) -> Option<String> {
    let config = membership::cluster_config::ClusterConfig::read(data_dir).ok()??;
    Some(config.node_name)
}

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Default: `/var/lib/coracle`.
    pub data_dir: PathBuf,
    /// Default: `/run/coracle`, on tmpfs.
    pub run_dir: PathBuf,
    pub node_name: String,
    /// A new node joins under this name if the other is taken.
    pub fallback_name: Option<String>,
    /// The API's address. Default: `[::]:6443`.
    pub listen: SocketAddr,
    /// The kubelet's address for monitoring tools. Default: `[::]:10250`; `None`: it has none.
    pub kubelet_listen: Option<SocketAddr>,
    /// Address written to the node's status and the admin kubeconfig; `None`: the host's.
    pub advertise: Option<IpAddr>,
    /// Further names and addresses in the API's certificate.
    pub tls_names: Vec<String>,
    pub bridge: String,
    /// This node's pod network; `None`: the cluster assigns one out of `cluster_cidr`.
    pub pod_cidr: Option<PodCidr>,
    /// The range of all nodes' pod networks, and that of Services, for a new cluster; `None`: one that is free.
    pub cluster_cidr: Option<ClusterCidr>,
    pub service_cidr: Option<PodCidr>,
    /// The overlay's mode, set by the cluster's first node; `None`: as the cluster has it.
    pub overlay: Option<Mode>,
    /// The UDP address of the mesh.
    pub mesh_listen: SocketAddr,
    /// The cluster to join; `None`: create one or continue in the present one.
    pub join: Option<JoinPlan>,
    /// The file with the seed of the cluster to create.
    pub seed: Option<PathBuf>,
    pub cgroup_root: String,
    pub profile: Profile,
    /// Whether `RuntimeDefault` is the seccomp profile of containers without one.
    pub seccomp_default: bool,
    /// The handler for pods without a RuntimeClass; `None`: the built-in runtime.
    pub default_runtime: Option<String>,
    pub failover: FailoverSettings,
    /// This server's options for the site's release channel.
    pub releases: Option<coracle_releases::site::Settings>,
    /// This server's options that make its cluster a hub, or a site of one.
    pub hub: coracle_hub::Options,
    /// The time between an agent's heartbeats, if it pays for its bytes.
    pub metered: Option<Duration>,
    /// The providers through which people sign in.
    pub authentication: Option<std::sync::Arc<coracle_api::AuthenticationConfig>>,
    /// Sysctls allowed for pods besides the safe ones.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Labels set when the Node object is created.
    pub node_labels: BTreeMap<String, String>,
    /// The board's devices available to pods.
    pub devices: Devices,
    /// The directory of static pod manifests.
    pub manifest_dir: Option<PathBuf>,
    /// The file of `--config`, for the cluster's backups.
    pub config_file: Option<PathBuf>,
    /// The folders whose manifests a server applies to the cluster.
    pub apply_dirs: Vec<PathBuf>,
    /// Folders with newer binaries for the cluster. Servers only.
    pub upgrade_dirs: Vec<PathBuf>,
    /// Directories of image archives.
    pub image_dirs: Vec<PathBuf>,
    /// The host's resolver configuration: `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
    /// Reserved resources and eviction thresholds.
    pub settings: Settings,
    /// Cluster-wide address pool for Services of type `LoadBalancer`; `None`: the stored pool, or the nodes' own
    /// addresses.
    pub load_balancer_addresses: Option<AddressPool>,
    /// How long a node may miss heartbeats before the controllers count it as lost.
    pub node_monitor_grace_period: Duration,
    /// How long a voter may be silent before another server replaces it.
    pub replace_voters_after: Duration,
    /// `None`: no ingress on this node.
    pub ingress: Option<IngressSettings>,
}

/// Keep-alives come this much later than heartbeats, which then make them unnecessary.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(2);

impl NodeConfig {
    fn requested_ranges(&self) -> RequestedRanges {
        RequestedRanges {
            pods: self.cluster_cidr,
            node: self.pod_cidr,
            services: self.service_cidr,
        }
    }

    fn membership_config(&self, addresses: &Addresses) -> MembershipConfig {
        MembershipConfig {
            data_dir: self.data_dir.clone(),
            node_name: self.node_name.clone(),
            fallback_name: self.fallback_name.clone(),
            pod_cidr: self.pod_cidr,
            overlay: self.overlay,
            mesh_listen: self.mesh_listen,
            mesh_addresses: addresses.of_mesh(self.mesh_listen),
            host: Some(addresses.host.clone()),
            limits: Limits {
                keep_alive: Limits::default().keep_alive + KEEP_ALIVE_MARGIN,
                metered_keep_alive: self.metered.map(|interval| {
                    (interval + KEEP_ALIVE_MARGIN).min(coracle_mesh::KEEP_ALIVE_MAX)
                }),
                ..Limits::default()
            },
            store_profile: self.profile.store.clone(),
            join: self.join.clone(),
            seed: self.seed.clone(),
        }
    }

    fn host_record(&self, ranges: PodNetworks) -> HostRecord {
        HostRecord {
            run_dir: self.run_dir.clone(),
            cgroup_root: self.cgroup_root.clone(),
            network: NetworkConfig {
                bridge: self.bridge.clone(),
                pod_cidr: ranges.node,
                cluster_cidr: ranges.cluster.v4,
                cluster_cidr6: ranges.cluster.v6,
                // The default bridge uses the default table name; another node on the same host gets its own table.
                table: match self.bridge.as_str() {
                    "cor0" => "coracle".to_owned(),
                    other => format!("coracle-{other}"),
                },
                leases_dir: self.run_dir.join("leases"),
            },
        }
    }
}

/// A running node.
pub struct Node {
    /// The path of the admin kubeconfig; only on servers.
    pub kubeconfig: PathBuf,
    /// Whether it was given a token that does not match its cluster.
    pub has_foreign_token: bool,
    data_dir: PathBuf,
    /// Servers only.
    raft: Option<Raft>,
    mesh: coracle_mesh::Mesh,
    addresses: watch::Receiver<Addresses>,
    kubelet: Option<Kubelet>,
    images: Option<std::sync::Arc<coracle_image::Images>>,
    ingress_departure: Option<coracle_ingress::service::Departure>,
    outages: watch::Sender<reachability::Outages>,
    is_failover_fast: watch::Sender<bool>,
    serving_mode: watch::Sender<ServingMode>,
    presence: reachability::Presence,
    /// The kubelet's API client and the node's name.
    kubelet_client: Option<(Client, String)>,
    /// Cancelled first: no new requests, no new pods.
    stop: CancellationToken,
    tasks: Vec<stop::NamedTask>,
    traffic: stop::Traffic,
    clock: std::sync::Arc<clock::ClockSync>,
    /// The start in steady time.
    started_ms: i64,
    _lock: std::sync::Arc<coracle_host::DirectoryLock>,
    /// Tells a node in a copy of the data directory that the pods are not its own.
    run_lock: Option<coracle_host::DirectoryLock>,
}

/// A server on the LAN answers in milliseconds.
const CLONE_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a board's first boot waits for DHCP, so that the new cluster's ranges can avoid its network.
const FIRST_ADDRESS_TIMEOUT: Duration = Duration::from_mins(1);

impl Node {
    /// Starts all parts; returns once the API answers.
    ///
    /// # Errors
    /// Says which part could not start and why: a port in use, a data directory used by another node, a missing `nft`,
    /// an invalid token. Parts that were already started are stopped. Without `nft`, nothing is created.
    /// After [`generation::GenerationChanged`] or [`SlowStore`], start a new process.
    pub fn start(config: NodeConfig) -> LocalBoxFuture<'static, Result<Node, anyhow::Error>> {
        // Without the box, the caller's crate would compile the futures of all parts again.
        Box::pin(Node::open(config))
    }

    async fn open(mut config: NodeConfig) -> Result<Node, anyhow::Error> {
        restart::take_over_ports(&config.run_dir).await;
        let is_new = !ClusterConfig::exists(&config.data_dir);
        if is_new {
            // Otherwise a node that cannot run pods would create a cluster, or join one.
            Network::check_host().await?;
        }
        if config
            .join
            .as_ref()
            .is_some_and(|plan| plan.role == Role::Agent)
        {
            agent::check_options(&config)?;
        }
        // Pods read some of the files that the node makes.
        nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
        let mut addresses = Addresses::follow(config.advertise).await?;
        if is_new {
            check_first_start(&config, &mut addresses).await?;
        }
        data_dir::private_directory::make_private(&config.data_dir)?;
        data_dir::private_directory::make_private_for(&config.data_dir, &config.run_dir)?;
        if let Err(error) = coracle_containment::open(&config.run_dir) {
            tracing::warn!(%error, "cannot record this node's work, so a crash loop cannot break itself");
        }
        let membership = config.membership_config(&addresses.borrow());
        let membership = ClusterMembership::restore_or_join(&membership).await?;
        config
            .node_name
            .clone_from(&membership.cluster_config.node_name);
        config.overlay = Some(membership.cluster_config.overlay);
        let mode = serving_mode::at_start(membership.mesh.generation());
        let mut node = Node {
            data_dir: config.data_dir.clone(),
            kubeconfig: config.data_dir.join("admin.kubeconfig"),
            has_foreign_token: membership.has_foreign_token,
            raft: None,
            mesh: membership.mesh.clone(),
            addresses,
            kubelet: None,
            ingress_departure: None,
            outages: watch::Sender::default(),
            is_failover_fast: watch::Sender::default(),
            serving_mode: watch::Sender::new(mode),
            presence: reachability::serve(&membership.mesh),
            images: None,
            kubelet_client: None,
            stop: CancellationToken::new(),
            tasks: Vec::new(),
            traffic: stop::Traffic::default(),
            clock: clock::ClockSync::start(&membership.mesh),
            started_ms: coracle_object::clock::steady_ms(),
            _lock: membership.lock.clone(),
            run_lock: coracle_host::lock_directory(&config.run_dir).ok(),
        };

        // A server may wait for a quorum that has moved to another generation.
        let (mesh, data_dir) = (node.mesh.clone(), node.data_dir.clone());
        let started = tokio::select! {
            started = node.start_parts(config, membership, is_new) => started,
            ended = transition::await_order(&mesh, &data_dir) => Err(ended),
        };
        coracle_connections::reserved::release_unused();
        match started {
            Ok(()) => Ok(node),
            Err(cause) => {
                node.stop().await;
                Err(cause)
            }
        }
    }

    async fn start_parts(
        &mut self,
        config: NodeConfig,
        membership: ClusterMembership,
        has_checked_host: bool,
    ) -> Result<(), anyhow::Error> {
        self.run_until_stop(
            "late duties",
            data_dir::late_duties::follow(&config.data_dir),
        );
        self.run(
            "saving mesh state",
            membership::persist_mesh_state(
                membership.mesh.clone(),
                config.data_dir.clone(),
                self.stop.child_token(),
            ),
        );
        let publishing = serving_mode::publish(self.mesh.clone(), self.serving_mode.clone());
        self.run_until_stop("serving mode", publishing);
        let (data_dir, run_dir) = (config.data_dir.clone(), config.run_dir.clone());
        let answering = membership::inquiry::serve(self.mesh.clone(), data_dir, run_dir);
        self.run_until_stop("questions of a reset", answering);
        let following = network::addresses::update_mesh(
            self.addresses.clone(),
            self.mesh.clone(),
            config.mesh_listen,
        );
        self.run_until_stop("addresses", following);

        // A copy of a card has no saved lists, and traffic needs neither peers nor the cluster time.
        let cluster = &membership.cluster_config;
        let traffic = match cluster.role {
            Role::Server => Some(self.resume_traffic(&config, cluster).await?),
            Role::Agent | Role::Witness => None,
        };
        if !has_checked_host {
            Network::check_host().await?;
        }
        self.rule_out_clone().await?;
        upgrade::check_peers(&config.data_dir, &self.mesh).await?;
        self.clock.synchronise_once().await;
        self.run_until_stop("clock", self.clock.clone().run());
        match (traffic, membership.cluster_config.role) {
            (Some(traffic), _) => self.start_server(config, membership, traffic).await,
            (None, Role::Agent) => self.start_agent(config, membership).await,
            (None, _) => anyhow::bail!(
                "this directory belongs to a witness; start it with `coracle witness`"
            ),
        }
    }

    /// Gives the servers a moment to refuse this node, before it starts pods that another board runs.
    async fn rule_out_clone(&self) -> Result<(), anyhow::Error> {
        let mut connections = self.mesh.connections();
        if self.mesh.peers().is_empty() {
            return Ok(());
        }
        tokio::select! {
            words = self.mesh.refused_as_clone() => anyhow::bail!(clone_refusal(&words)),
            _ = tokio::time::timeout(CLONE_CHECK_TIMEOUT, connections.wait_for(|count| *count > 0)) => Ok(()),
        }
    }

    /// Starts the checks of the disk and of the data on it.
    fn watch_storage(
        &mut self,
        config: &NodeConfig,
        store: data_dir::storage_health::ObjectStore,
    ) -> Result<(), anyhow::Error> {
        let data_dir = config.data_dir.clone();
        self.run_until_stop(
            "disk check",
            data_dir::storage_health::watch(data_dir.clone(), store.clone()),
        );
        self.run_until_stop(
            "disk reserve",
            data_dir::storage_health::fill_reserve(data_dir.clone()),
        );
        self.run_until_stop(
            "run directory check",
            data_dir::run_dir_health::watch(config.run_dir.clone()),
        );
        let scrub = data_dir::scrub::Scrub { data_dir, store };
        self.run_until_stop("scrub", data_dir::scrub_schedule::run(scrub.clone()));
        self.run_until_stop("scrub on request", scrub.serve(&config.run_dir)?);
        Ok(())
    }

    /// Resolves when this process cannot go on. After `Ok` or [`generation::GenerationChanged`], start a new one.
    pub async fn failed(&self) -> Result<(), anyhow::Error> {
        tokio::select! {
            () = data_dir::storage_health::restart_is_due() => Ok(()),
            ended = transition::await_order(&self.mesh, &self.data_dir) => Err(ended),
            words = self.mesh.refused_as_clone() => Err(anyhow::Error::msg(clone_refusal(&words))),
        }
    }

    /// Whether it stores the cluster's state and serves the API; agents forward to servers.
    pub fn is_server(&self) -> bool {
        self.raft.is_some()
    }

    /// The address at which other hosts reach this node.
    pub fn address(&self) -> IpAddr {
        self.addresses.borrow().primary
    }

    /// Waits until the cluster reports this node as Ready.
    pub async fn ready(&self) {
        if let Some((client, name)) = &self.kubelet_client {
            ready::await_ready(client, name, self.started_ms).await;
        }
    }

    fn run(&mut self, name: &'static str, part: impl Future<Output = ()> + Send + 'static) {
        self.run_boxed(name, Box::pin(part));
    }

    fn run_boxed(&mut self, name: &'static str, part: BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        self.run_unpaused(name, async move { Work::part(name, &stop, part).await });
    }

    /// For a part that has nothing to finish when the node stops.
    fn run_until_stop(
        &mut self,
        name: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) {
        let stop = self.stop.clone();
        self.run(name, async move {
            stop.run_until_cancelled(part).await;
        });
    }

    /// For a part that pauses and restarts by itself, or is needed to get out of a crash loop.
    fn run_unpaused(
        &mut self,
        name: &'static str,
        part: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tasks.push((name, coracle_containment::spawn(part)));
    }

    /// Before the host shuts down: hands leadership over, then stops all pods within `grace`.
    pub async fn stop_pods(&self, grace: Duration) {
        if let Some(raft) = &self.raft {
            raft.transfer_leadership().await;
        }
        if let Some(kubelet) = &self.kubelet {
            kubelet.shut_down(grace).await;
        }
    }

    /// Stops a server's pods once it is removed. The cluster starts them elsewhere, but its own store still lists them.
    pub async fn stop_pods_when_removed(&self, grace: Duration) {
        self.mesh.removed().await;
        self.stop_pods(grace).await;
    }
}

fn clone_refusal(words: &str) -> String {
    format!(
        "this node is kept out: {words}, with the same key. If this SD card is a copy, run `coracle reset` here, which deletes the copied volumes too, and join under another name. If the other one is, switch that board off"
    )
}

/// Finds what would end a first start, before the node has created or joined a cluster.
async fn check_first_start(
    config: &NodeConfig,
    addresses: &mut watch::Receiver<Addresses>,
) -> Result<(), anyhow::Error> {
    let ingress = config
        .ingress
        .iter()
        .flat_map(|ingress| [ingress.listeners.http, ingress.listeners.https]);
    for address in [config.listen].into_iter().chain(ingress) {
        bind(address)?;
    }
    if let Err(error) = std::net::UdpSocket::bind(config.mesh_listen)
        && error.kind() == std::io::ErrorKind::AddrInUse
    {
        anyhow::bail!(
            "UDP {} is already in use: stop what listens there, or choose another address with --mesh-listen",
            config.mesh_listen
        );
    }
    if config.join.is_some() {
        return Ok(());
    }
    if process::notify::is_requested() && config.advertise.is_none() {
        network::addresses::await_first(addresses, FIRST_ADDRESS_TIMEOUT).await;
    }
    let host = &addresses.borrow().host;
    ClusterRanges::choose(config.requested_ranges(), host).check_new(host)
}

fn bind(listen: SocketAddr) -> Result<tokio::net::TcpListener, anyhow::Error> {
    let bound = coracle_connections::listen(listen).and_then(tokio::net::TcpListener::from_std);
    bound.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "{listen} is already in use: stop what listens there (ss -ltnp 'sport = :{}' names it), or choose another address with --listen",
            listen.port()
        ),
        _ => anyhow::anyhow!("cannot listen on {listen}: {error}; choose another address with --listen"),
    })
}
