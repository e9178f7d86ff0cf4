//! Container `hostPort`s: ports of the node that are forwarded to ports of its pods.
//!
//! They are reachable from outside, from the node itself and from pods, on the node's own addresses. Two nftables maps
//! hold them. Their elements are built from the leases, so they survive a restart of the node process and go away with
//! the pod.

use super::catalog::Protocol;
use super::conntrack::{Flow, UDP};
use super::nft::Chain;
use super::{Address, NetworkConfig};
use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

/// One port of the node, and the pod's port it forwards to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub protocol: Protocol,
    /// The node's address it is open on; none: all addresses.
    pub address: Option<IpAddr>,
    pub port: u16,
    pub pod_port: u16,
}

/// One line of a lease file: `tcp 0.0.0.0 80 8080`.
impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let (protocol, port) = (self.protocol.name(), self.port);
        write!(f, "{protocol} {address} {port} {}", self.pod_port)
    }
}

/// A line of a lease file that is not a valid port.
#[derive(Debug, PartialEq, Eq)]
pub struct ParseHostPortError;

impl FromStr for HostPort {
    type Err = ParseHostPortError;

    fn from_str(line: &str) -> Result<HostPort, ParseHostPortError> {
        let fields: Vec<&str> = line.split(' ').collect();
        let [protocol, address, port, pod_port] = fields[..] else {
            return Err(ParseHostPortError);
        };
        let address: IpAddr = address.parse().map_err(|_| ParseHostPortError)?;
        Ok(HostPort {
            protocol: Protocol::ALL
                .into_iter()
                .find(|known| known.name() == protocol)
                .ok_or(ParseHostPortError)?,
            address: (!address.is_unspecified()).then_some(address),
            port: port.parse().map_err(|_| ParseHostPortError)?,
            pod_port: pod_port.parse().map_err(|_| ParseHostPortError)?,
        })
    }
}

pub const MAPS: &str = "\
map port-any { type inet_proto . inet_service : ipv4_addr . inet_service; }
map port-at { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service; }
map port-any6 { type inet_proto . inet_service : ipv6_addr . inet_service; }
map port-at6 { type ipv6_addr . inet_proto . inet_service : ipv6_addr . inet_service; }";

/// The static chains. Single ports are only in the maps.
pub fn chains(config: &NetworkConfig) -> [Chain; 5] {
    let links = config.pod_link_group();
    // Runs after the Services' chains, because a Service address may also be an address of the node.
    let arriving = Chain::base(
        "port-arriving",
        "type nat hook prerouting priority dstnat + 10",
    )
    // A neighbour can send packets for a loopback address, whose ports are for the node alone.
    .rule("ip daddr 127.0.0.0/8 return")
    .rule("fib daddr type local jump port-maps");
    let own = Chain::base("port-own", "type nat hook output priority -90")
        .rule("fib daddr type local jump port-maps");
    let mapping = Chain::regular("port-maps")
        .rule("dnat ip to ip daddr . meta l4proto . th dport map @port-at")
        .rule("dnat ip to meta l4proto . th dport map @port-any")
        .rule("dnat ip6 to ip6 daddr . meta l4proto . th dport map @port-at6")
        .rule("dnat ip6 to meta l4proto . th dport map @port-any6");
    // Packets from the node's loopback address need another source, or pods could not answer them.
    let leaving = Chain::base("port-leaving", "type nat hook postrouting priority srcnat")
        .rule(format!("oifgroup {links} ip saddr 127.0.0.0/8 masquerade"));
    // Links of pods accept loopback addresses (`route_localnet`). Pods must not use that to reach
    // services that listen on the node's loopback only. Answers are not dropped: they are translated back to loopback
    // addresses later.
    let guard = Chain::base("port-guard", "type filter hook prerouting priority raw")
        .rule(format!("iifgroup {links} ip daddr 127.0.0.0/8 drop"));
    [arriving, own, mapping, leaving, guard]
}

/// nft commands that replace the maps' elements with the ports of these pods, in one transaction.
pub fn map_elements<'a>(
    config: &NetworkConfig,
    pods: impl Iterator<Item = (Ipv4Addr, &'a [HostPort])>,
) -> String {
    let maps = ["port-any", "port-at", "port-any6", "port-at6"];
    let mut elements = maps.map(|_| Vec::new());
    let [any, at, any6, at6] = &mut elements;
    for (pod, ports) in pods {
        let pod = Address::new(pod, config.cluster_cidr6);
        for one in ports {
            let key = format!("{} . {}", one.protocol.name(), one.port);
            for leads_to in pod.iter() {
                let leads = format!("{key} : {leads_to} . {}", one.pod_port);
                match (leads_to, one.address) {
                    (IpAddr::V4(_), None) => any.push(leads),
                    (IpAddr::V6(_), None) => any6.push(leads),
                    (IpAddr::V4(_), Some(IpAddr::V4(own))) => at.push(format!("{own} . {leads}")),
                    (IpAddr::V6(_), Some(IpAddr::V6(own))) => at6.push(format!("{own} . {leads}")),
                    // The host port is open on an address of the other family.
                    _ => {}
                }
            }
        }
    }
    let mut script = String::new();
    for (map, elements) in maps.iter().zip(elements) {
        let of = format!("inet {} {map}", config.table);
        // Writing to a string cannot fail.
        let _ = writeln!(script, "flush map {of}");
        if !elements.is_empty() {
            let _ = writeln!(script, "add element {of} {{ {} }}", elements.join(", "));
        }
    }
    script
}

/// Current targets of the node's UDP ports, to find stale conntrack entries. UDP has no end of connection: a client
/// that keeps sending keeps its entry, which may still point to a deleted pod or bypass a new one.
pub struct UdpTargets {
    /// The node's addresses.
    node_addresses: Vec<IpAddr>,
    targets: Vec<(HostPort, Address)>,
}

impl UdpTargets {
    pub fn new<'a>(
        config: &NetworkConfig,
        pods: impl Iterator<Item = (Ipv4Addr, &'a [HostPort])>,
        node_addresses: Vec<IpAddr>,
    ) -> UdpTargets {
        let pairs = pods.flat_map(|(pod, ports)| {
            let pod = Address::new(pod, config.cluster_cidr6);
            ports.iter().map(move |port| (*port, pod))
        });
        UdpTargets {
            targets: pairs.collect(),
            node_addresses,
        }
    }

    /// Whether a new flow to one of the `changed` ports would go to another target than this one.
    pub fn is_stale(&self, flow: &Flow, changed: &[HostPort]) -> bool {
        let (address, port) = flow.destination;
        let matches = |one: &HostPort| {
            one.protocol == Protocol::Udp
                && one.port == port
                && one.address.is_none_or(|own| own == address)
        };
        let is_own = address.is_loopback() || self.node_addresses.contains(&address);
        if flow.protocol != UDP || !is_own || !changed.iter().any(matches) {
            return false;
        }
        let mut matching: Vec<_> = self
            .targets
            .iter()
            .filter(|(one, _)| matches(one))
            .collect();
        // The chains look up ports on a single address first.
        matching.sort_by_key(|(one, _)| one.address.is_none());
        let now = matching.first().and_then(|(one, pod)| {
            let mut pod = pod.iter();
            let pod = pod.find(|pod| pod.is_ipv4() == address.is_ipv4())?;
            Some((pod, one.pod_port))
        });
        flow.reply_source != now.unwrap_or(flow.destination)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_stale_udp_flows() {
        let dns: HostPort = "udp 0.0.0.0 53 5353".parse().unwrap();
        let one: HostPort = "udp 192.0.2.1 53 53".parse().unwrap();
        let own: Vec<IpAddr> = ["192.0.2.1", "192.0.2.2", "fd00::1"]
            .map(|ip| ip.parse().unwrap())
            .into();
        let config = NetworkConfig {
            bridge: String::new(),
            pod_cidr: "10.42.7.0/24".parse().unwrap(),
            cluster_cidr: "10.42.0.0/16".parse().unwrap(),
            cluster_cidr6: Some("fd42::/48".parse().unwrap()),
            table: String::new(),
            leases_dir: std::path::PathBuf::new(),
        };
        let (first, second) = (Ipv4Addr::new(10, 42, 7, 2), Ipv4Addr::new(10, 42, 7, 3));
        let (dns, one) = ([dns], [one]);
        let held = [(first, &dns[..]), (second, &one[..])];
        let now = UdpTargets::new(&config, held.into_iter(), own.clone());
        let nobody = UdpTargets::new(&config, std::iter::empty(), own);
        for (to, from, is_stale, is_stale_without) in [
            (("192.0.2.2", 53), ("10.42.7.2", 5353), false, true),
            (("192.0.2.2", 53), ("10.42.7.9", 5353), true, true),
            (("192.0.2.2", 53), ("192.0.2.2", 53), true, false),
            (("fd00::1", 53), ("fd42::a2a:702", 5353), false, true),
            (("127.0.0.1", 53), ("127.0.0.1", 53), true, false),
            // This address' port belongs to another pod.
            (("192.0.2.1", 53), ("10.42.7.2", 5353), true, true),
            (("192.0.2.1", 53), ("10.42.7.3", 53), false, true),
            // Ports of other hosts, and other ports of this one.
            (("192.0.2.77", 53), ("192.0.2.77", 53), false, false),
            (("192.0.2.2", 54), ("10.42.7.9", 5353), false, false),
        ] {
            let at = |(address, port): (&str, u16)| (address.parse().unwrap(), port);
            let flow = Flow::of(UDP, at(to), at(from));
            assert_eq!(now.is_stale(&flow, &dns), is_stale, "{flow:?}");
            assert_eq!(nobody.is_stale(&flow, &dns), is_stale_without, "{flow:?}");
            assert!(!now.is_stale(&Flow::of(6, at(to), at(from)), &dns));
        }
    }

    #[test]
    fn lines_round_trip() {
        for line in [
            "tcp 0.0.0.0 80 8080",
            "udp 127.0.0.1 53 53",
            "sctp fd00::1 9 9",
        ] {
            assert_eq!(line.parse::<HostPort>().unwrap().to_string(), line);
        }
        for line in [
            "",
            "tcp 0.0.0.0 80",
            "icmp 0.0.0.0 1 1",
            "tcp x 1 1",
            "tcp 0.0.0.0 1 65536",
        ] {
            assert_eq!(line.parse::<HostPort>(), Err(ParseHostPortError), "{line}");
        }
    }
}
