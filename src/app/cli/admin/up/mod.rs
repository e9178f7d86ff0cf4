//! `coracle up` and `coracle join`: run this node in the foreground.

pub mod config_file;
mod data_disk;
pub(crate) mod failover_args;
pub(super) mod folders;
mod host_names;
pub(crate) mod hub_args;
pub mod ingress_args;
pub(crate) mod log_limit;
pub mod member_args;
pub mod node_args;
mod node_flags;
pub(crate) mod node_name;
pub(crate) mod power_hold;
pub mod pressure_args;
pub mod release_args;
pub(crate) mod sign_in_args;
pub(crate) mod status_file;
pub(crate) mod stop_signals;

use super::{host, upgrade};
use coracle_allocator::heap;
use coracle_kubectl::Outcome;
use coracle_mesh::Role;
use coracle_network::{ClusterCidr, PodCidr};
use coracle_node::data_dir::FullDiskStart;
use coracle_node::data_dir::disk::DataDisk;
use coracle_node::data_dir::host_record::HostRecord;
use coracle_node::process::{memory_trim, notify, watchdog};
use coracle_node::{
    ClusterConfig, IngressListeners, JoinPlan, NextStart, Node, NodeConfig, SavedListsGuard,
};
use coracle_profile::Profile;
use folders::{apply_dirs, folders, seed_file};
use futures::future::OptionFuture;
use host_names::HostNames;
use member_args::{JoinFlags, TokenFlag};
use node_flags::NodeFlags;
use power_hold::PowerHold;
use status_file::StatusFile;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stop_signals::{StopReason, StopSignals, until_lost};

#[derive(Debug, clap::Args)]
pub struct UpArgs {
    #[command(flatten)]
    join: JoinFlags,
    /// TOML file with these options, named as here without the dashes; options on the command line take precedence.
    /// The node says in coracle-status.txt beside it whether it has started, or why not.
    #[arg(long = config_file::FLAG, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Role of the node in the cluster, `server` or `agent` [default: its current role, or server].
    #[arg(long, value_name = "ROLE", value_parser = parse_role)]
    role: Option<Role>,
    #[command(flatten)]
    node: NodeFlags,
}

#[derive(Debug, clap::Args)]
pub struct JoinArgs {
    /// Servers of the cluster, `host`, `host:port` or `https://host:6443`, tried in order.
    #[arg(value_name = "SERVER", required = true)]
    servers: Vec<String>,
    #[command(flatten)]
    token: TokenFlag,
    /// Role of the node in the cluster, `server` or `agent` [default: its current role, or server].
    #[arg(long, value_name = "ROLE", value_parser = parse_role)]
    role: Option<Role>,
    #[command(flatten)]
    node: NodeFlags,
}

fn parse_role(text: &str) -> Result<Role, String> {
    match text {
        "server" => Ok(Role::Server),
        "agent" => Ok(Role::Agent),
        "witness" => Err("start a witness with `coracle witness`".to_owned()),
        _ => Err("the role must be server or agent".to_owned()),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("stopped before the node was up")]
pub struct StartInterrupted;

/// Time that the node itself may need to stop, after its pods.
const STOP_TIME: Duration = Duration::from_mins(1);

impl UpArgs {
    pub fn listen(&self) -> SocketAddr {
        self.node.listen
    }

    pub fn kubelet_listen(&self) -> Option<SocketAddr> {
        self.node.kubelet_listen.0
    }

    pub fn mesh_listen(&self) -> SocketAddr {
        self.node.member.mesh_listen
    }

    pub fn ingress(&self) -> Option<IngressListeners> {
        self.node.ingress.listen_addresses()
    }

    pub fn check_hub_token(&self) -> Result<(), anyhow::Error> {
        self.node.hub.token().map(drop)
    }

    pub fn cluster_cidr(&self) -> Option<ClusterCidr> {
        self.node.cluster_cidr
    }
}

pub fn run(args: UpArgs, data_dir: PathBuf) -> Outcome {
    let join = args.join;
    let config_file = args.config.as_deref();
    start(
        args.node,
        args.role,
        config_file,
        data_dir,
        |role, config| join.plan(role, config),
    )
}

pub fn run_join(args: JoinArgs, data_dir: PathBuf) -> Outcome {
    let join = JoinFlags {
        join: args.servers,
        token: args.token,
    };
    start(args.node, args.role, None, data_dir, |role, config| {
        join.plan(role, config)
    })
}

/// Starts the node.
fn start(
    args: NodeFlags,
    role: Option<Role>,
    config_file: Option<&Path>,
    data_dir: PathBuf,
    join: impl FnOnce(Role, Option<&ClusterConfig>) -> Result<Option<JoinPlan>, anyhow::Error>,
) -> Outcome {
    let profile = node_args::profile(args.profile.as_deref())?;
    let settings = args.pressure.settings(&profile)?;
    host::require_root("up")?;
    log_to_stderr("info");
    data_disk::recover(&data_dir, args.run_dir.as_deref())?;
    coracle_host::wait_until_unlocked(&data_dir);
    let full_disk = FullDiskStart::begin(&data_dir);
    coracle_node::data_dir::prepare(&data_dir)?;
    let disk = DataDisk::find(&data_dir)?;
    super::move_data::by_hand::complete(&data_dir, args.run_dir.as_deref())?;
    let cluster = ClusterConfig::read(&data_dir)?;
    let (node_name, fallback_name) =
        args.member
            .node_name(cluster.as_ref(), config_file, &data_dir)?;
    if let Some(known) = &cluster {
        warn_of_ignored_flags(known, role, args.cluster_cidr, args.service_cidr);
    }
    let is_agent = cluster.as_ref().map_or(role, |known| Some(known.role)) == Some(Role::Agent);
    anyhow::ensure!(
        is_agent || args.metered.is_none(),
        "--metered is for agents; servers talk all the time"
    );
    anyhow::ensure!(
        !is_agent || args.apply_dir.is_empty(),
        "--apply-dir works only on servers: put the manifests on one of them"
    );
    anyhow::ensure!(
        !is_agent || args.upgrade_dir.is_empty(),
        "--upgrade-dir works only on servers: put the binaries on one of them"
    );
    if let Some(file) = args.audit_log {
        anyhow::ensure!(
            !is_agent,
            "--audit-log works only on servers: an agent does not serve the API"
        );
        coracle_api::server::audit::file::start(file)?;
    }
    let authentication = args.sign_in.config()?.map(std::sync::Arc::new);
    anyhow::ensure!(
        !is_agent || authentication.is_none(),
        "the options for sign-in work only on servers: an agent does not serve the API"
    );
    let names = HostNames::choose(
        HostRecord::read(&data_dir).unwrap_or_else(|error| {
            tracing::warn!("{error:#}; the file will be replaced");
            None
        }),
        (args.run_dir, args.bridge, args.cgroup_root),
    );
    let join = join(role.unwrap_or(Role::Server), cluster.as_ref())?;
    anyhow::ensure!(
        join.is_none() || cluster.is_some() || args.seed.is_none(),
        "--seed creates a cluster, and this node joins one: leave it out, and keep the seed off this node"
    );
    let config = NodeConfig {
        hub: args.hub.options(is_agent, &node_name, &data_dir)?,
        data_dir,
        run_dir: names.run_dir,
        node_name,
        fallback_name,
        listen: args.listen,
        kubelet_listen: args.kubelet_listen.0,
        advertise: args.member.advertise,
        tls_names: args.tls_san,
        bridge: names.bridge,
        pod_cidr: args.pod_cidr,
        cluster_cidr: args.cluster_cidr,
        service_cidr: args.service_cidr,
        overlay: args.overlay,
        mesh_listen: args.member.mesh_listen,
        join,
        seed: seed_file(args.seed, config_file)?,
        cgroup_root: names.cgroup_root,
        profile,
        seccomp_default: args.seccomp_default,
        metered: args.metered.map(std::time::Duration::from_secs),
        default_runtime: args.default_runtime.clone(),
        failover: args.failover.settings(is_agent, args.listen)?,
        releases: args.releases.settings(is_agent)?,
        authentication,
        allowed_unsafe_sysctls: args.allowed_unsafe_sysctls,
        node_labels: args.node_label.into_iter().collect(),
        devices: args.device.into_iter().collect(),
        config_file: config_file.map(std::path::absolute).transpose()?,
        apply_dirs: apply_dirs(args.apply_dir, config_file, args.manifest_dir.as_deref())?,
        upgrade_dirs: folders(args.upgrade_dir, config_file, "upgrades")?,
        image_dirs: folders(args.image_dir, config_file, "images")?,
        manifest_dir: args.manifest_dir,
        resolv_conf: args.resolv_conf,
        settings,
        load_balancer_addresses: args.load_balancer_addresses,
        node_monitor_grace_period: args
            .node_monitor_grace_period
            .unwrap_or(coracle_controllers::NODE_MONITOR_GRACE_PERIOD),
        replace_voters_after: args
            .replace_voters_after
            .unwrap_or(coracle_raft::REPLACE_AFTER),
        ingress: args.ingress.settings()?,
    };
    heap::configure();
    let runtime = runtime(&config.profile)?;
    let data_dir = config.data_dir.clone();
    let serving = Box::pin(serve(
        config,
        args.shutdown_grace_period,
        full_disk,
        config_file.map(StatusFile::beside),
    ));
    let work = watchdog::run_with_watchdogs(
        args.member.watchdog()?,
        &data_dir,
        until_lost(disk, serving),
    );
    let ended = runtime.block_on(work).or_else(StopReason::from_error)?;
    runtime.shutdown_background();
    ended.finish(&data_dir)
}

/// Warns about flags that a node ignores after it has joined: its role and the cluster's networks.
fn warn_of_ignored_flags(
    config: &ClusterConfig,
    role: Option<Role>,
    cluster_cidr: Option<ClusterCidr>,
    service_cidr: Option<PodCidr>,
) {
    if let Some(role) = role.filter(|role| *role != config.role) {
        tracing::warn!(
            "--role {role} is ignored: this node has joined as {}; to change its role, run `coracle reset` and join again",
            config.role
        );
    }
    if let (Some(requested), Some(has)) = (cluster_cidr, config.cluster_cidr)
        && requested != has
    {
        tracing::warn!("--cluster-cidr {requested} is ignored: the cluster was created with {has}");
    }
    let has = config
        .service_cidr
        .unwrap_or(coracle_api::server::bootstrap::SERVICE_NETWORK.into());
    if let Some(requested) = service_cidr.filter(|requested| *requested != has) {
        tracing::warn!("--service-cidr {requested} is ignored: the cluster was created with {has}");
    }
}

async fn serve(
    config: NodeConfig,
    shutdown_grace: Duration,
    full_disk: Option<FullDiskStart>,
    status_file: Option<StatusFile>,
) -> Result<StopReason, anyhow::Error> {
    let saved_lists = SavedListsGuard::new(&config.run_dir);
    // Before the start, so that a signal during the start also stops the node cleanly.
    let mut stop = StopSignals::new()?;
    let hold = PowerHold::new(&config.run_dir);
    if hold.wait(&mut stop, &config.data_dir).await.is_break() {
        return Ok(StopReason::Requested);
    }

    let waiting = upgrade::ReadyNotifier::new(&config.data_dir);
    let (name, data_dir) = (config.node_name.clone(), config.data_dir.clone());
    let slow_start = status_file.as_ref().map(|file| file.follow_start(&name));
    let node = tokio::select! {
        Some(never) = OptionFuture::from(slow_start) => match never {},
        node = Node::start(config) => node?,
        () = stop.wait() => return Err(StartInterrupted.into()),
    };
    drop(full_disk);
    if let Err(error) = data_disk::copy_record(&data_dir) {
        tracing::warn!("cannot prepare for a loss of the data directory's disk: {error:#}");
    }
    let name = coracle_node::name_of(&data_dir).unwrap_or_else(|| name.clone());
    if let Err(error) = node_name::remember(&name, &data_dir, Path::new("/")) {
        tracing::warn!("cannot store the node's name: {error}");
    }
    tracing::info!(node = name, "the node is up");
    memory_trim::trim();
    if node.is_server() {
        eprintln!("To use it: export KUBECONFIG={}", node.kubeconfig.display());
    } else {
        eprintln!("To use the cluster, print a kubeconfig with `coracle kubeconfig` on a server");
    }
    let notification = async {
        if waiting.is_needed() {
            node.ready().await;
            waiting.notify();
        }
    };
    let removal = node.stop_pods_when_removed(shutdown_grace);
    let status = status_file
        .as_ref()
        .map(|file| file.follow_node(&node, &name));
    let ended = tokio::select! {
        Some(never) = OptionFuture::from(status) => match never {},
        ended = next_stop(&mut stop, &node, &data_dir) => Ok(ended),
        failed = node.failed() => failed.map(|()| StopReason::Repair),
        () = async { tokio::join!(notification, removal, memory_trim::trim_periodically()); } => Ok(StopReason::Requested),
    };
    let is_shutdown = match ended {
        Ok(StopReason::Requested) => host::is_shutting_down().await,
        Ok(StopReason::PowerFailure) => {
            hold.begin();
            true
        }
        _ => false,
    };
    let reason = ended.as_ref().ok().copied();
    let stopping = async {
        if is_shutdown {
            let time = shutdown_grace + STOP_TIME;
            // Without it, the unit's own timeout counts.
            let _ = notify::notify(&format!("EXTEND_TIMEOUT_USEC={}", time.as_micros()));
            node.stop_pods(shutdown_grace).await;
            node.stop().await;
            false
        } else {
            tracing::info!("stopping; containers keep running");
            let next_start = match reason {
                Some(reason) => reason.next_start(&data_dir).await,
                None => NextStart::Unknown,
            };
            if reason.is_some_and(|reason| reason.needs_synced_images(next_start, &data_dir)) {
                node.sync_images().await;
            }
            node.stop_for_restart(next_start).await;
            next_start == NextStart::Planned
        }
    };
    tokio::select! {
        is_restart = stopping => {
            if is_restart && reason.is_some_and(|reason| reason.hands_over_lists(&data_dir)) {
                saved_lists.keep();
            }
            ended
        }
        // A second signal stops the process immediately.
        () = stop.wait() => {
            tracing::warn!("stopped immediately, without a clean shutdown");
            Ok(StopReason::Requested)
        }
    }
}

/// Waits for a signal that stops the node. A server that cannot save its snapshot stays out of an upgrade.
async fn next_stop(signals: &mut StopSignals, node: &Node, data_dir: &Path) -> StopReason {
    loop {
        let reason = signals.next_reason(data_dir).await;
        if reason != StopReason::Upgrade || node.prepare_upgrade().await {
            return reason;
        }
    }
}

/// The tokio runtime for a node with this profile.
pub fn runtime(profile: &Profile) -> Result<tokio::runtime::Runtime, std::io::Error> {
    coracle_host::ticks::start();
    coracle_containment::reserve_pool()?;
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(profile.threads.workers.max(1))
        .max_blocking_threads(profile.threads.blocking_max.max(1))
        .enable_all()
        .build()
}

/// Logs to standard error: our messages from `level`, those of libraries from warnings; RUST_LOG overrides both.
/// openraft is off, because it reports each late heartbeat as an error; `raft` logs elections itself. Messages that
/// cannot be written, because of a full disk or a closed pipe, are lost instead of stopping the node.
pub fn log_to_stderr(level: &str) {
    use std::io::IsTerminal;
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| {
        tracing_subscriber::EnvFilter::new(format!("warn,openraft=off,coracle={level}"))
    });
    // Fails only if a subscriber is already set, which is fine.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        // These errors would go to the same output, through a macro that panics if it fails.
        .log_internal_errors(false)
        .event_format(log_limit::LimitedFormat::default())
        .try_init();
}
