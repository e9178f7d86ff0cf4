//! Tries the running machine's network: whether `nft` and the kernel take our rules, which addresses and networks the host
//! has, and what its firewalls block.

use super::firewall::{Firewall, Invocation, Openings, own_networks};
use super::service_options::ServiceOptions;
use super::{Check, Level};
use coracle_api::server::bootstrap::SERVICE_NETWORK;
use coracle_network::firewall::forward_policy;
use coracle_network::firewall::trial::{self, Way};
use coracle_network::host_network::HostNetwork;
use coracle_network::overlay::{self, Mode};
use coracle_network::{NetworkConfig, NetworkError, PodCidr, nft, nft_support};
use coracle_node::data_dir::host_record::HostRecord;
use coracle_node::{ClusterConfig, ClusterRanges, RequestedRanges};
use std::path::Path;

/// What the node of this host uses, or would use.
struct Node {
    network: NetworkConfig,
    ranges: ClusterRanges,
    openings: Openings,
    ways: Vec<Way>,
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
            .is_none_or(|cluster| cluster.role != coracle_mesh::Role::Agent)
            .then_some(options.mesh_port);
        let tcp: Vec<u16> = open.map(|address| address.port()).chain(tunnels).collect();
        let vxlan = cluster
            .is_some_and(|cluster| cluster.overlay == Mode::Vxlan)
            .then_some(overlay::VXLAN_PORT);
        let udp = [options.mesh_port]
            .into_iter()
            .chain(vxlan)
            .map(|port| (port, "udp"));
        let mut ways = vec![
            Way::PodToDns,
            Way::PodToHost(options.listen.port()),
            Way::PodToPod,
            Way::PodToOutside,
            Way::OutsideToPod,
            Way::OutsideToMesh(options.mesh_port),
        ];
        ways.extend(tcp.iter().copied().map(Way::OutsideToTcp));

        let pods6 = network.cluster_cidr6.map(|v6| v6.to_string());
        let openings = Openings {
            pods: [network.cluster_cidr.to_string()]
                .into_iter()
                .chain(pods6)
                .collect(),
            neighbours: own_networks(host),
            ports: udp.chain(tcp.iter().map(|port| (*port, "tcp"))).collect(),
            serves_gateways: options.ingress.is_some(),
        };
        Node {
            network,
            ranges,
            openings,
            ways,
        }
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
    let commands = firewall.commands(&node.openings);
    if let Some(fixed) = fixed.filter(|_| !blocked.is_empty() && !commands.is_empty()) {
        fixed.extend(commands.iter().map(run));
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
    if !is_certain {
        match firewall.admits_neighbours(&node.openings) {
            Ok(true) => {
                let networks = node.openings.neighbours.iter().map(ToString::to_string);
                let networks = networks.collect::<Vec<_>>().join(", ");
                return Ok(Check::ok(
                    subject,
                    format!("lets pods pass, and hosts of {networks}"),
                ));
            }
            Ok(false) => {}
            Err(error) => return Ok(unknown(subject, &error)),
        }
    }

    let remedy = remedy(&node.openings, &commands);
    let remedy = if is_certain || node.openings.neighbours.is_empty() {
        remedy
    } else {
        format!("fine if your own rules allow your network; otherwise {remedy}")
    };
    let blocked: Vec<String> = blocked.into_iter().map(describe).collect();
    Ok(Check::new(
        Level::Warn,
        subject,
        format!("{} blocks {}", firewall.name(), blocked.join(", ")),
        remedy,
    ))
}

fn remedy(openings: &Openings, commands: &[Invocation]) -> String {
    if commands.is_empty() {
        let ports = openings
            .ports
            .iter()
            .map(|(port, protocol)| format!("{port}/{protocol}"));
        return format!(
            "accept incoming and forwarded packets from {0}, and from your network forwarded ones to {0} and the ports {1}",
            openings.pods.join(" and "),
            ports.collect::<Vec<_>>().join(", ")
        );
    }
    if openings.neighbours.is_empty() {
        return "the board is in no local network; connect it and run `coracle doctor --fix`, or allow your clients yourself".to_owned();
    }
    let commands: Vec<String> = commands.iter().map(Invocation::text).collect();
    format!("`coracle doctor --fix`, or: {}", commands.join("; "))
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

fn run(command: &Invocation) -> String {
    match command.run() {
        Ok(_) => format!("fixed the firewall: {}", command.text()),
        Err(error) => format!("not fixed: {}: {error}", command.text()),
    }
}
