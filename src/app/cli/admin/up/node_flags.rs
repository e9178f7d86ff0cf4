//! The flags that `coracle up` and `coracle join` share.

use super::ingress_args::IngressArgs;
use super::member_args::MemberFlags;
use super::node_args::{
    self, OptionalAddress, parse_bridge, parse_cluster_cidr, parse_file_name, parse_label,
    parse_pod_cidr, parse_sysctl,
};
use super::pressure_args::PressureArgs;
use super::{failover_args, sign_in_args};
use coracle_kubelet::DeviceFlag;
use coracle_network::overlay::Mode;
use coracle_network::{ClusterCidr, PodCidr};
use coracle_node::data_dir::host_record;
use coracle_object::address_pool::AddressPool;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, clap::Args)]
pub struct NodeFlags {
    #[command(flatten)]
    pub member: MemberFlags,
    /// Directory for sockets, locks and leases; use a tmpfs, so that a reboot clears it [default: as at the last start,
    /// or /run/coracle].
    #[arg(long, value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Address and port of the Kubernetes API.
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:6443")]
    pub listen: SocketAddr,
    /// Further name or address in the API's certificate. May be repeated; use the same on every server. The nodes' names,
    /// NAME.local and the server's own addresses are always there.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = node_args::parse_tls_name)]
    pub tls_san: Vec<String>,
    /// Address and port on which monitoring tools read this node's metrics, as from any kubelet; `off` closes it.
    #[arg(long, value_name = "ADDRESS", default_value = "[::]:10250")]
    pub kubelet_listen: OptionalAddress,
    /// Name of the network bridge for pods [default: as at the last start, or cor0].
    #[arg(long, value_name = "NAME", value_parser = parse_bridge)]
    pub bridge: Option<String>,
    /// IPv4 network of this node's pods [default: a part of the cluster's network].
    #[arg(long, value_name = "CIDR", value_parser = parse_pod_cidr)]
    pub pod_cidr: Option<PodCidr>,
    /// Network from which each node gets a part for its pods. Add an IPv6 network after a comma for dual-stack pods
    /// (`10.42.0.0/16,fd42::/48`). Only used when a cluster is created; it cannot be changed later [default:
    /// 10.42.0.0/16, or another if the host uses that].
    #[arg(long, value_name = "CIDR[,CIDR]", value_parser = parse_cluster_cidr)]
    pub cluster_cidr: Option<ClusterCidr>,
    /// IPv4 network of the Services' cluster IPs. Only used when a cluster is created; it cannot be changed later
    /// [default: 10.43.0.0/16, or another if the host uses that].
    #[arg(long, value_name = "CIDR", value_parser = node_args::parse_service_cidr)]
    pub service_cidr: Option<PodCidr>,
    /// Addresses for Services of type LoadBalancer, such as 192.168.1.240-192.168.1.250,10.0.7.0/28. They apply to the
    /// whole cluster and are stored in the ConfigMap kube-system/coracle-load-balancer. Without any, Services get the
    /// nodes' own addresses. `none` leaves them to another load balancer, such as MetalLB.
    #[arg(long, value_name = "RANGES")]
    pub load_balancer_addresses: Option<AddressPool>,
    /// How pods' packets travel between nodes: `quic` (encrypted) or `vxlan` (faster, not encrypted, only for trusted
    /// networks). Only used when a cluster is created; it cannot be changed later [default: quic].
    #[arg(long, value_name = "KIND")]
    pub overlay: Option<Mode>,
    /// Name of the parent cgroup of all pods [default: as at the last start, or coracle].
    #[arg(long, value_name = "NAME", value_parser = parse_file_name)]
    pub cgroup_root: Option<String>,
    /// Firmware profile [default: the one for this board].
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Apply the runtime's default seccomp profile to containers that name none.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub seccomp_default: bool,
    /// For an agent that pays for its bytes: it sends a heartbeat only this often, so it is missed after four times as long.
    /// Stay below the time after which its router forgets a UDP connection.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "117", value_parser = clap::value_parser!(u64).range(10..=300))]
    pub metered: Option<u64>,
    /// The runtime for pods without a RuntimeClass, such as nvidia or crun [default: the built-in one].
    #[arg(long, value_name = "HANDLER")]
    pub default_runtime: Option<String>,
    /// Unsafe sysctls that pods may set, separated by commas; `kernel.msg*` allows all with that prefix.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_sysctl)]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Label for this node, KEY=VALUE, set at each start. May be repeated. Omitting a label later does not remove it.
    #[arg(long, value_name = "LABEL", value_parser = parse_label)]
    pub node_label: Vec<(String, String)>,
    /// Device of this board that pods can request in their limits: `/dev/ttyUSB0` is offered as `coracle.dev/ttyUSB0`,
    /// `camera=/dev/video0` as `coracle.dev/camera` (several devices may share a name), and `/dev/gpiochip0,count=8` to
    /// eight containers at once. May be repeated.
    #[arg(long, value_name = "DEVICE")]
    pub device: Vec<DeviceFlag>,
    /// Directory of static pods: one pod per YAML or JSON file. They run without the API, and changes are applied
    /// automatically.
    #[arg(long, value_name = "DIR")]
    pub manifest_dir: Option<PathBuf>,
    /// Directory whose manifests a server applies to the cluster, at its start and whenever they change. May be
    /// repeated [default: /etc/coracle/manifests, and `manifests` beside the file of --config].
    #[arg(long, value_name = "DIR")]
    pub apply_dir: Vec<PathBuf>,
    /// Directory of newer coracle binaries, one for each architecture, to which a server upgrades all nodes one by one. May
    /// be repeated [default: /etc/coracle/upgrades, and `upgrades` beside the file of --config].
    #[arg(long, value_name = "DIR")]
    pub upgrade_dir: Vec<PathBuf>,
    /// Directory of image archives, which this node imports and keeps. May be repeated [default: /etc/coracle/images, and
    /// `images` beside the file of --config].
    #[arg(long, value_name = "DIR")]
    pub image_dir: Vec<PathBuf>,
    /// Seed from `coracle token create --seed`, with which this node creates its cluster; the node then deletes it
    /// [default: cluster-seed.json beside the file of --config or in /etc/coracle, if there is one].
    #[arg(long, value_name = "FILE")]
    pub seed: Option<PathBuf>,
    /// File with the DNS resolvers for names outside the cluster, and the search domains of pods.
    #[arg(long, value_name = "FILE", default_value = host_record::RESOLV_CONF)]
    pub resolv_conf: PathBuf,
    #[command(flatten)]
    pub pressure: PressureArgs,
    /// How long a node may be silent before it counts as lost, such as 1m; at least 15s [default: 40s].
    #[arg(long, value_name = "DURATION", value_parser = node_args::parse_grace_period)]
    pub node_monitor_grace_period: Option<Duration>,
    /// How long a voting server may be silent before another server votes in its place, such as 10m; at least 10s. Use
    /// the same value on every server [default: 3m].
    #[arg(long, value_name = "DURATION", value_parser = node_args::parse_replacement)]
    pub replace_voters_after: Option<Duration>,
    /// Time for all pods to stop when the host reboots or powers off.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = node_args::parse_shutdown_grace_period)]
    pub shutdown_grace_period: Duration,
    #[command(flatten)]
    pub ingress: IngressArgs,
    /// Also write the events of `coracle audit` to this file, one per line. At 4 MiB it is rotated to FILE.1.
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<PathBuf>,
    #[command(flatten)]
    pub failover: failover_args::FailoverArgs,
    #[command(flatten)]
    pub sign_in: sign_in_args::SignInArgs,
    #[command(flatten)]
    pub releases: super::release_args::FollowArgs,
    #[command(flatten)]
    pub hub: super::hub_args::HubArgs,
}
