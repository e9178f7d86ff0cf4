//! `coracle up` and `coracle join`: run this node in the foreground.

pub mod config_file;
pub(crate) mod failover_args;
pub mod ingress_args;
pub(crate) mod log_limit;
pub mod member_args;
pub mod node_args;
pub(crate) mod power_hold;
pub mod pressure_args;
pub(crate) mod sign_in_args;
pub(crate) mod stop_signals;

use super::{host, upgrade};
use coracle_kubectl::Outcome;
use coracle_kubelet::DeviceFlag;
use coracle_mesh::join::Role;
use coracle_network::overlay::Mode;
use coracle_network::{ClusterCidr, PodCidr};
use coracle_node::data_dir::FullDiskStart;
use coracle_node::data_dir::host_record::{self, HostRecord};
use coracle_node::membership::cluster_seed;
use coracle_node::process::{heap, memory_trim, notify, watchdog};
use coracle_node::{ClusterConfig, IngressListeners, JoinPlan, Node, NodeConfig};
use coracle_object::address_pool::AddressPool;
use coracle_profile::Profile;
use ingress_args::IngressArgs;
use member_args::{JoinFlags, MemberFlags, TokenFlag};
use node_args::{
    OptionalAddress, parse_bridge, parse_cluster_cidr, parse_file_name, parse_label,
    parse_pod_cidr, parse_sysctl,
};
use power_hold::PowerHold;
use pressure_args::PressureArgs;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stop_signals::{StopReason, StopSignals};

#[derive(Debug, clap::Args)]
pub struct UpArgs {
    #[command(flatten)]
    join: JoinFlags,
    /// TOML file with these options, named as here without the dashes; options on the command line take precedence.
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

#[derive(Debug, clap::Args)]
pub struct NodeFlags {
    #[command(flatten)]
    member: MemberFlags,
    /// Directory for sockets, locks and leases; use a tmpfs, so that a reboot clears it [default: as at the last start,
    /// or /run/coracle].
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// Address and port of the Kubernetes API.
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:6443")]
    listen: SocketAddr,
    /// Further name or address in the API's certificate. May be repeated; use the same on every server. The nodes' names,
    /// NAME.local and the server's own addresses are always there.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = node_args::parse_tls_name)]
    tls_san: Vec<String>,
    /// Address and port on which monitoring tools read this node's metrics, as from any kubelet; `off` closes it.
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:10250")]
    kubelet_listen: OptionalAddress,
    /// Name of the network bridge for pods [default: as at the last start, or cor0].
    #[arg(long, value_name = "NAME", value_parser = parse_bridge)]
    bridge: Option<String>,
    /// IPv4 network of this node's pods [default: a part of the cluster's network].
    #[arg(long, value_name = "CIDR", value_parser = parse_pod_cidr)]
    pod_cidr: Option<PodCidr>,
    /// Network from which each node gets a part for its pods. Add an IPv6 network after a comma for dual-stack pods
    /// (`10.42.0.0/16,fd42::/48`). Only used when a cluster is created; it cannot be changed later [default:
    /// 10.42.0.0/16, or another if the host uses that].
    #[arg(long, value_name = "CIDR[,CIDR]", value_parser = parse_cluster_cidr)]
    cluster_cidr: Option<ClusterCidr>,
    /// IPv4 network of the Services' cluster IPs. Only used when a cluster is created; it cannot be changed later
    /// [default: 10.43.0.0/16, or another if the host uses that].
    #[arg(long, value_name = "CIDR", value_parser = node_args::parse_service_cidr)]
    service_cidr: Option<PodCidr>,
    /// Addresses for Services of type LoadBalancer, such as 192.168.1.240-192.168.1.250,10.0.7.0/28. They apply to the
    /// whole cluster and are stored in the ConfigMap kube-system/coracle-load-balancer. Without any, Services get the
    /// nodes' own addresses. `none` leaves them to another load balancer, such as MetalLB.
    #[arg(long, value_name = "RANGES")]
    load_balancer_addresses: Option<AddressPool>,
    /// How pods' packets travel between nodes: `quic` (encrypted) or `vxlan` (faster, not encrypted, only for trusted
    /// networks). Only used when a cluster is created; it cannot be changed later [default: quic].
    #[arg(long, value_name = "KIND")]
    overlay: Option<Mode>,
    /// Name of the parent cgroup of all pods [default: as at the last start, or coracle].
    #[arg(long, value_name = "NAME", value_parser = parse_file_name)]
    cgroup_root: Option<String>,
    /// Firmware profile [default: the one for this board].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Apply the runtime's default seccomp profile to containers that name none.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    seccomp_default: bool,
    /// For an agent that pays for its bytes: it sends a heartbeat only this often, so it is missed after four times as long.
    /// Stay below the time after which its router forgets a UDP connection.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "117", value_parser = clap::value_parser!(u64).range(10..=300))]
    metered: Option<u64>,
    /// The runtime for pods without a RuntimeClass, such as nvidia or crun [default: the built-in one].
    #[arg(long, value_name = "HANDLER")]
    default_runtime: Option<String>,
    /// Unsafe sysctls that pods may set, separated by commas; `kernel.msg*` allows all with that prefix.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_sysctl)]
    allowed_unsafe_sysctls: Vec<String>,
    /// Label for this node, KEY=VALUE, set at each start. May be repeated. Omitting a label later does not remove it.
    #[arg(long, value_name = "LABEL", value_parser = parse_label)]
    node_label: Vec<(String, String)>,
    /// Device of this board that pods can request in their limits: `/dev/ttyUSB0` is offered as `coracle.dev/ttyUSB0`,
    /// `camera=/dev/video0` as `coracle.dev/camera` (several devices may share a name), and `/dev/gpiochip0,count=8` to
    /// eight containers at once. May be repeated.
    #[arg(long, value_name = "DEVICE")]
    device: Vec<DeviceFlag>,
    /// Directory of static pods: one pod per YAML or JSON file. They run without the API, and changes are applied
    /// automatically.
    #[arg(long, value_name = "DIR")]
    manifest_dir: Option<PathBuf>,
    /// Directory whose manifests a server applies to the cluster, at its start and whenever they change. May be
    /// repeated [default: /etc/coracle/manifests, and `manifests` beside the file of --config].
    #[arg(long, value_name = "DIR")]
    apply_dir: Vec<PathBuf>,
    /// Directory of newer coracle binaries, one for each architecture, to which a server upgrades all nodes in turns. May
    /// be repeated [default: /etc/coracle/upgrades, and `upgrades` beside the file of --config].
    #[arg(long, value_name = "DIR")]
    upgrade_dir: Vec<PathBuf>,
    /// Directory of image archives, which this node imports and keeps. May be repeated [default: /etc/coracle/images, and
    /// `images` beside the file of --config].
    #[arg(long, value_name = "DIR")]
    image_dir: Vec<PathBuf>,
    /// Seed from `coracle token create --seed`, with which this node creates its cluster; the node then deletes it
    /// [default: cluster-seed.json beside the file of --config or in /etc/coracle, if there is one].
    #[arg(long, value_name = "FILE")]
    seed: Option<PathBuf>,
    /// File with the DNS resolvers for names outside the cluster, and the search domains of pods.
    #[arg(long, value_name = "FILE", default_value = host_record::RESOLV_CONF)]
    resolv_conf: PathBuf,
    #[command(flatten)]
    pressure: PressureArgs,
    /// How long a node may be silent before it counts as lost, such as 1m; at least 15s [default: 40s].
    #[arg(long, value_name = "DURATION", value_parser = node_args::parse_grace_period)]
    node_monitor_grace_period: Option<Duration>,
    /// How long a voting server may be silent before another server votes in its place, such as 10m; at least 10s. Use
    /// the same value on every server [default: 3m].
    #[arg(long, value_name = "DURATION", value_parser = node_args::parse_replacement)]
    replace_voters_after: Option<Duration>,
    /// Time for all pods to stop when the host reboots or powers off.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = node_args::parse_shutdown_grace_period)]
    shutdown_grace_period: Duration,
    #[command(flatten)]
    ingress: IngressArgs,
    /// Also write the events of `coracle audit` to this file, one per line. At 4 MiB it is rotated to FILE.1.
    #[arg(long, value_name = "FILE")]
    audit_log: Option<PathBuf>,
    #[command(flatten)]
    failover: failover_args::FailoverArgs,
    #[command(flatten)]
    sign_in: sign_in_args::SignInArgs,
    #[command(flatten)]
    releases: super::release::FollowArgs,
}

/// Folders of a node are in it, unless others are requested.
const CONFIG_DIR: &str = "/etc/coracle";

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

/// The folders that a node follows: those requested, or else `/etc/coracle/NAME` and the one beside the configuration
/// file. On a board's card that file is on the partition that every computer can read.
fn folders(
    requested: Vec<PathBuf>,
    config_file: Option<&Path>,
    name: &str,
) -> Result<Vec<PathBuf>, std::io::Error> {
    let directories = if requested.is_empty() {
        let beside = config_file.map(|file| file.with_file_name(name));
        let default = Path::new(CONFIG_DIR).join(name);
        std::iter::once(default).chain(beside).collect()
    } else {
        requested
    };
    let directories = directories.iter().map(std::path::absolute);
    directories
        .collect::<Result<BTreeSet<_>, _>>()
        .map(Vec::from_iter)
}

/// The folders of manifests. A directory of static pods stays one.
fn apply_dirs(
    requested: Vec<PathBuf>,
    config_file: Option<&Path>,
    static_pods: Option<&Path>,
) -> Result<Vec<PathBuf>, std::io::Error> {
    let is_default = requested.is_empty();
    let mut found = folders(requested, config_file, "manifests")?;
    found.retain(|folder| !is_default || Some(folder.as_path()) != static_pods);
    Ok(found)
}

/// The requested seed, or else one that is beside the configuration.
fn seed_file(
    requested: Option<PathBuf>,
    config_file: Option<&Path>,
) -> Result<Option<PathBuf>, std::io::Error> {
    let usual = folders(Vec::new(), config_file, cluster_seed::FILE)?;
    Ok(requested.or_else(|| usual.into_iter().find(|file| file.exists())))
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
    let full_disk = FullDiskStart::begin(&data_dir);
    coracle_node::data_dir::prepare(&data_dir)?;
    let cluster = ClusterConfig::read(&data_dir)?;
    let node_name = args.member.node_name(cluster.as_ref())?;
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
        coracle_api::audit::file::start(file)?;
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
        data_dir,
        run_dir: names.run_dir,
        node_name,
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
        ingress: args.ingress.listen_addresses(),
    };
    heap::configure();
    let runtime = runtime(&config.profile)?;
    let data_dir = config.data_dir.clone();
    let work = watchdog::run_with_watchdogs(
        args.member.watchdog()?,
        &data_dir,
        serve(config, args.shutdown_grace_period, full_disk),
    );
    let ended = runtime.block_on(work)?;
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
        .unwrap_or(coracle_api::bootstrap::SERVICE_NETWORK.into());
    if let Some(requested) = service_cidr.filter(|requested| *requested != has) {
        tracing::warn!("--service-cidr {requested} is ignored: the cluster was created with {has}");
    }
}

/// Names of the node's resources on this host.
#[derive(Debug, PartialEq, Eq)]
struct HostNames {
    run_dir: PathBuf,
    bridge: String,
    cgroup_root: String,
}

impl HostNames {
    /// The `asked` names, or those of the last start. With other names the node would not find the containers that
    /// still run.
    fn choose(
        before: Option<HostRecord>,
        requested: (Option<PathBuf>, Option<String>, Option<String>),
    ) -> HostNames {
        let is_new = before.is_none();
        let before = before.unwrap_or_else(|| HostRecord::with_defaults(None));
        let before = HostNames {
            run_dir: before.run_dir,
            bridge: before.network.bridge,
            cgroup_root: before.cgroup_root,
        };
        let (run_dir, bridge, cgroup_root) = requested;
        let names = HostNames {
            run_dir: run_dir.unwrap_or_else(|| before.run_dir.clone()),
            bridge: bridge.unwrap_or_else(|| before.bridge.clone()),
            cgroup_root: cgroup_root.unwrap_or_else(|| before.cgroup_root.clone()),
        };
        if !is_new && names != before {
            tracing::warn!(
                "the node used other names until now (--run-dir {} --bridge {} --cgroup-root {}): it does not manage containers that \
                 still run under the old names; they run until this machine is rebooted",
                before.run_dir.display(),
                before.bridge,
                before.cgroup_root
            );
        }
        names
    }
}

async fn serve(
    config: NodeConfig,
    shutdown_grace: Duration,
    full_disk: Option<FullDiskStart>,
) -> Result<StopReason, anyhow::Error> {
    // Before the start, so that a signal during the start also stops the node cleanly.
    let mut stop = StopSignals::new()?;
    let hold = PowerHold::new(&config.run_dir);
    if hold.wait(&mut stop, &config.data_dir).await.is_break() {
        return Ok(StopReason::Requested);
    }

    let waiting = upgrade::ReadyNotifier::new(&config.data_dir);
    let (name, data_dir) = (config.node_name.clone(), config.data_dir.clone());
    let node = tokio::select! {
        node = Node::start(config) => node?,
        () = stop.wait() => anyhow::bail!("stopped before the node was up"),
    };
    drop(full_disk);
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
    let ended = tokio::select! {
        ended = stop.next_reason(&data_dir) => Ok(ended),
        failed = node.failed() => failed.map(|()| StopReason::Repair),
        () = async { tokio::join!(notification, memory_trim::trim_periodically()); } => Ok(StopReason::Requested),
    };
    let is_shutdown = match ended {
        Ok(StopReason::Requested) => host::is_shutting_down().await,
        Ok(StopReason::PowerFailure) => {
            hold.begin();
            true
        }
        _ => false,
    };
    let stopping = async {
        if is_shutdown {
            let time = shutdown_grace + STOP_TIME;
            // Without it, the unit's own timeout counts.
            let _ = notify::notify(&format!("EXTEND_TIMEOUT_USEC={}", time.as_micros()));
            node.stop_pods(shutdown_grace).await;
        } else {
            tracing::info!("stopping; containers keep running");
        }
        node.stop().await;
    };
    tokio::select! {
        () = stopping => ended,
        // A second signal stops the process immediately.
        () = stop.wait() => {
            tracing::warn!("stopped immediately, without a clean shutdown");
            Ok(StopReason::Requested)
        }
    }
}

/// The tokio runtime for a node with this profile.
pub fn runtime(profile: &Profile) -> Result<tokio::runtime::Runtime, std::io::Error> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_beside_the_configuration() {
        let folders = |requested: &[&str], config: Option<&str>| {
            let requested = requested.iter().map(PathBuf::from).collect();
            let found = apply_dirs(
                requested,
                config.map(Path::new),
                Some(Path::new("/pods/manifests")),
            )
            .unwrap();
            let found = found
                .iter()
                .map(|folder| folder.to_str().unwrap().to_owned());
            found.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(folders(&[], None), "/etc/coracle/manifests");
        let card = "/boot/firmware/manifests /etc/coracle/manifests";
        assert_eq!(folders(&[], Some("/boot/firmware/coracle.toml")), card);
        assert_eq!(
            folders(&[], Some("/etc/coracle/coracle.toml")),
            "/etc/coracle/manifests"
        );
        assert_eq!(
            folders(&[], Some("/pods/coracle.toml")),
            "/etc/coracle/manifests"
        );
        assert_eq!(folders(&["/srv/b"], Some("/boot/coracle.toml")), "/srv/b");
    }

    #[test]
    fn names_are_kept_across_restarts() {
        let mut before = HostRecord::with_defaults(Some(Path::new("/run/other")));
        before.network.bridge = "br7".to_owned();
        let names = |run_dir: &str, bridge: &str, cgroup_root: &str| HostNames {
            run_dir: run_dir.into(),
            bridge: bridge.to_owned(),
            cgroup_root: cgroup_root.to_owned(),
        };
        let nothing = (None, None, None);
        assert_eq!(
            HostNames::choose(None, nothing.clone()),
            names("/run/coracle", "cor0", "coracle")
        );
        assert_eq!(
            HostNames::choose(Some(before.clone()), nothing),
            names("/run/other", "br7", "coracle")
        );
        let requested = (None, Some("br8".to_owned()), Some("pods".to_owned()));
        assert_eq!(
            HostNames::choose(Some(before), requested),
            names("/run/other", "br8", "pods")
        );
    }
}
