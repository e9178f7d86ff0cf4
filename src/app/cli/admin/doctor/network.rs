//! Tries the running machine's network: whether `nft` and the kernel take our rules, which addresses and networks the host
//! has, and what its firewalls block. `--fix` opens ufw and firewalld in their own terms.

use super::service_options::ServiceOptions;
use super::{Check, Level};
use coracle_api::bootstrap::SERVICE_NETWORK;
use coracle_network::firewall::forward_policy;
use coracle_network::firewall::trial::{self, Way};
use coracle_network::host_network::HostNetwork;
use coracle_network::overlay::{self, Mode};
use coracle_network::{NetworkConfig, NetworkError, PodCidr, nft, nft_support};
use coracle_node::data_dir::host_record::HostRecord;
use coracle_node::{ClusterConfig, ClusterRanges, RequestedRanges};
use std::path::Path;
use std::process::Command;

/// What the node of this host uses, or would use.
struct Node {
    network: NetworkConfig,
    ranges: ClusterRanges,
    /// Ports that other hosts must reach: `6443/tcp`.
    ports: Vec<String>,
    ways: Vec<Way>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Firewall {
    Ufw,
    Firewalld,
    Other,
}

/// The trial adds links and rules to the host while it runs.
pub enum FirewallTrial<'a> {
    Skip,
    Run,
    /// Also opens the firewall, and adds a line for each command.
    Fix(&'a mut Vec<String>),
}

/// Needs root.
pub fn check(data_dir: &Path, options: &ServiceOptions, trial: FirewallTrial<'_>) -> Vec<Check> {
    match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime.block_on(try_all(data_dir, options, trial)),
        Err(error) => vec![unknown("network", &error)],
    }
}

fn unknown(subject: &'static str, error: &dyn std::fmt::Display) -> Check {
    Check::new(
        Level::Warn,
        subject,
        format!("cannot tell: {error}"),
        "correct the problems above, and try again",
    )
}

async fn try_all(
    data_dir: &Path,
    options: &ServiceOptions,
    trial: FirewallTrial<'_>,
) -> Vec<Check> {
    let rules = rules().await;
    let host = match HostNetwork::read().await {
        Ok(host) => host,
        Err(error) => return vec![rules, unknown("network", &error)],
    };
    let node = Node::of(data_dir, options, &host);
    let firewall = firewall(&node, trial)
        .await
        .unwrap_or_else(|error| unknown("firewall", &error));
    vec![
        rules,
        addresses(&host),
        ranges(node.ranges, &host),
        firewall,
    ]
}

impl Node {
    fn of(data_dir: &Path, options: &ServiceOptions, host: &HostNetwork) -> Node {
        let cluster = ClusterConfig::read(data_dir).ok().flatten();
        // Once the node is a member, its options no longer count.
        let requested = RequestedRanges {
            pods: cluster
                .as_ref()
                .and_then(|cluster| cluster.cluster_cidr)
                .or(options.cluster_cidr),
            services: cluster
                .as_ref()
                .map(|cluster| cluster.service_cidr.unwrap_or(SERVICE_NETWORK.into())),
            node: None,
        };
        let ranges = ClusterRanges::choose(requested, host);
        let network = HostRecord::read(data_dir).ok().flatten().map_or_else(
            || NetworkConfig {
                pod_cidr: PodCidr {
                    prefix: ranges.pods.v4.prefix.max(24),
                    ..ranges.pods.v4
                },
                cluster_cidr: ranges.pods.v4,
                cluster_cidr6: ranges.pods.v6,
                ..HostRecord::with_defaults(None).network
            },
            |record| record.network,
        );
        let ingress = options
            .ingress
            .into_iter()
            .flat_map(|ports| [ports.http, ports.https]);
        let open = [options.listen]
            .into_iter()
            .chain(ingress)
            .filter(|address| !address.ip().is_loopback());
        // Nodes without UDP reach the others there.
        let tunnels = cluster
            .as_ref()
            .is_none_or(|cluster| cluster.role != coracle_mesh::join::Role::Agent)
            .then_some(options.mesh_port);
        let tcp: Vec<u16> = open.map(|address| address.port()).chain(tunnels).collect();
        let vxlan = cluster
            .is_some_and(|cluster| cluster.overlay == Mode::Vxlan)
            .then_some(overlay::VXLAN_PORT);
        let udp = [options.mesh_port]
            .into_iter()
            .chain(vxlan)
            .map(|port| format!("{port}/udp"));
        let mut ways = vec![
            Way::PodToDns,
            Way::PodToHost(options.listen.port()),
            Way::PodToPod,
            Way::PodToOutside,
            Way::OutsideToPod,
            Way::OutsideToMesh(options.mesh_port),
        ];
        ways.extend(tcp.iter().copied().map(Way::OutsideToTcp));
        Node {
            network,
            ranges,
            ports: udp
                .chain(tcp.iter().map(|port| format!("{port}/tcp")))
                .collect(),
            ways,
        }
    }

    fn pod_networks(&self) -> Vec<String> {
        let v6 = self.network.cluster_cidr6.map(|v6| v6.to_string());
        [self.network.cluster_cidr.to_string()]
            .into_iter()
            .chain(v6)
            .collect()
    }
}

async fn rules() -> Check {
    let subject = "nftables";
    let remedy = match (nft_support::check().await, nft_support::version().await) {
        (Ok(()), Ok(version)) => {
            return Check::ok(
                subject,
                format!("nft {version} and the kernel accept the rules"),
            );
        }
        (Err(error @ NetworkError::KernelLacks(_)), _) => {
            format!("{error}; NVIDIA's kernel for Jetson boards must be rebuilt with them")
        }
        (Err(error), _) | (_, Err(error)) => error.to_string(),
    };
    Check::new(
        Level::Fail,
        subject,
        "cannot load the rules for pods",
        remedy,
    )
}

fn addresses(host: &HostNetwork) -> Check {
    let all: Vec<String> = host.addresses.iter().map(ToString::to_string).collect();
    if all.is_empty() {
        return Check::new(
            Level::Warn,
            "addresses",
            "none, so only this board reaches its node",
            "check the cable or Wi-Fi, and the DHCP server",
        );
    }
    Check::ok("addresses", all.join(" "))
}

fn ranges(ranges: ClusterRanges, host: &HostNetwork) -> Check {
    let Some(collision) = ranges.collision(host) else {
        return Check::ok(
            "networks",
            format!(
                "{} for pods and {} for Services are free",
                ranges.pods, ranges.services
            ),
        );
    };
    let level = if collision.cuts_off {
        Level::Fail
    } else {
        Level::Warn
    };
    let remedy = format!(
        "give that network other addresses, or create the cluster with another {}",
        collision.option
    );
    Check::new(level, "networks", collision.description, remedy)
}

async fn firewall(node: &Node, trial: FirewallTrial<'_>) -> Result<Check, NetworkError> {
    let subject = "firewall";
    let chains = nft::run(&["list", "chains"], String::new()).await?;
    let mut tables = chains
        .lines()
        .filter_map(|line| line.strip_prefix("table ")?.split(' ').nth(1));
    if tables.all(|table| table.starts_with("coracle")) && !forward_policy::is_legacy_in_use() {
        return Ok(Check::ok(subject, "none"));
    }

    let fixed = match trial {
        FirewallTrial::Skip => {
            return Ok(Check::new(
                Level::Warn,
                subject,
                "there is one, which was not tried",
                "run `sudo coracle doctor`",
            ));
        }
        FirewallTrial::Run => None,
        FirewallTrial::Fix(lines) => Some(lines),
    };

    let firewall = Firewall::find(&chains);
    let mut blocked = trial::blocked(&node.network, &node.ways).await?;
    let commands = firewall.commands(&node.pod_networks(), &node.ports);
    if let Some(fixed) = fixed.filter(|_| !blocked.is_empty() && !commands.is_empty()) {
        fixed.extend(commands.iter().map(|command| run(command)));
        blocked = trial::blocked(&node.network, &node.ways).await?;
    }
    if forward_policy::is_pending(&node.network) && blocked.iter().all(|way| way.is_forwarded()) {
        return Ok(Check::ok(
            subject,
            "iptables drops forwarded packets, as with Docker; a running node lets its own pass",
        ));
    }
    if blocked.is_empty() {
        return Ok(Check::ok(
            subject,
            "lets the packets of pods and nodes pass",
        ));
    }
    // The stand-in for another host is not on the user's network, which may be the only one allowed.
    let is_certain = blocked.iter().any(|way| {
        !matches!(
            way,
            Way::OutsideToPod | Way::OutsideToTcp(_) | Way::OutsideToMesh(_)
        )
    });
    let remedy = match firewall {
        Firewall::Other => format!(
            "accept incoming and forwarded packets from {0}, forwarded ones to {0}, and the ports {1}",
            node.pod_networks().join(" and "),
            node.ports.join(", ")
        ),
        _ => format!("`coracle doctor --fix`, or: {}", commands.join("; ")),
    };
    let remedy = if is_certain {
        remedy
    } else {
        format!("fine if you allow only your own network; otherwise {remedy}")
    };
    let blocked: Vec<String> = blocked.into_iter().map(describe).collect();
    Ok(Check::new(
        Level::Warn,
        subject,
        format!("{} blocks {}", firewall.name(), blocked.join(", ")),
        remedy,
    ))
}

fn describe(way: Way) -> String {
    match way {
        Way::PodToDns => "pods' DNS".to_owned(),
        Way::PodToHost(_) => "pods' connections to the API".to_owned(),
        Way::PodToPod => "connections between pods".to_owned(),
        Way::PodToOutside => "pods' connections to other hosts".to_owned(),
        Way::OutsideToPod => "node ports and load balancers".to_owned(),
        Way::OutsideToTcp(port) => format!("TCP {port} from other hosts"),
        Way::OutsideToMesh(port) => format!("UDP {port} from other nodes"),
    }
}

impl Firewall {
    fn find(chains: &str) -> Firewall {
        let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        if chains.contains("table inet firewalld") {
            Firewall::Firewalld
        } else if ufw.lines().any(|line| line.trim() == "ENABLED=yes") {
            Firewall::Ufw
        } else {
            Firewall::Other
        }
    }

    fn name(self) -> &'static str {
        match self {
            Firewall::Ufw => "ufw",
            Firewall::Firewalld => "firewalld",
            Firewall::Other => "it",
        }
    }

    /// Commands whose rules survive a reboot.
    fn commands(self, pods: &[String], ports: &[String]) -> Vec<String> {
        match self {
            Firewall::Ufw => {
                let rules = pods.iter().flat_map(|pods| {
                    ["allow from", "route allow from", "route allow to"]
                        .map(|rule| format!("{rule} {pods}"))
                });
                let rules = rules.chain(ports.iter().map(|port| format!("allow {port}")));
                rules
                    .map(|rule| format!("ufw {rule} comment coracle"))
                    .collect()
            }
            Firewall::Firewalld => {
                let options = |name: &str, values: &[String]| {
                    values
                        .iter()
                        .map(|value| format!("--{name}={value}"))
                        .collect::<Vec<_>>()
                        .join(" ")
                };
                vec![
                    format!(
                        "firewall-cmd --permanent --zone=trusted {}",
                        options("add-source", pods)
                    ),
                    format!("firewall-cmd --permanent {}", options("add-port", ports)),
                    "firewall-cmd --reload".to_owned(),
                ]
            }
            Firewall::Other => Vec::new(),
        }
    }
}

fn run(command: &str) -> String {
    let mut words = command.split(' ');
    match Command::new(words.next().unwrap_or_default())
        .args(words)
        .output()
    {
        Ok(output) if output.status.success() => format!("fixed the firewall: {command}"),
        Ok(output) => format!(
            "not fixed: {command}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ),
        Err(error) => format!("not fixed: {command}: {error}"),
    }
}
