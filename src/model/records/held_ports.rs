//! Who holds the ports of the nodes' own addresses: Services of type `LoadBalancer`, the built-in ingress, and the nodes.

use crate::annotations::RUNS_INGRESS;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The ports that the Service has on the nodes' addresses, such as `80/TCP,53/UDP`. Another Service that asks for one of them waits.
/// - On: Service
/// - Set by: The leader
/// - Section: Names that Coracle sets
pub const HELD_PORTS: &str = "coracle.dev/held-ports";

/// The ports in `coracle.dev/held-ports` also answer on each node's `127.0.0.1`. The namespace must allow the host's network.
/// - On: Service
/// - Set by: The leader
/// - Section: Names that Coracle sets
pub const ON_LOOPBACK: &str = "coracle.dev/on-loopback";

/// Where the node's ingress listens, separated by commas. Without it, that is `[::]:80,[::]:443`.
/// - On: Node
/// - Set by: That node, if it is a server
/// - Section: Names that Coracle sets
pub const INGRESS_LISTENERS: &str = "coracle.dev/ingress-listeners";

/// A protocol and a number.
pub type Port<'a> = (&'a str, i32);

/// Ports that Services cannot use on the nodes' own addresses: SSH, the API, the mesh and the kubelet. Without these
/// the board would be unreachable.
pub const RESERVED_PORTS: &[Port] = &[("TCP", 22), ("TCP", 6443), ("UDP", 7443), ("TCP", 10250)];

/// The ways to get a port that the ingress holds.
pub const INGRESS_ADVICE: &str =
    "use an Ingress or another port, set --load-balancer-addresses, or drop --ingress";

const DEFAULT_LISTENERS: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 80),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 443),
];

/// The ports that the built-in ingress holds on one node. A newcomer must not take them, because it would get the
/// sites' visitors with their cookies and passwords.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IngressPorts(Vec<SocketAddr>);

impl IngressPorts {
    pub fn of_node(node: &Node) -> IngressPorts {
        let annotations = node.metadata.annotations.as_ref();
        IngressPorts::read(|key| Some(annotations?.get(key)?.as_str()))
    }

    pub fn of_json(node: &Value) -> IngressPorts {
        let annotations = node.pointer("/metadata/annotations");
        IngressPorts::read(|key| annotations?.get(key)?.as_str())
    }

    fn read<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> IngressPorts {
        if annotation(RUNS_INGRESS) != Some("true") {
            return IngressPorts::default();
        }
        let listeners = annotation(INGRESS_LISTENERS)
            .and_then(|text| text.split(',').map(|entry| entry.parse().ok()).collect());
        IngressPorts(listeners.unwrap_or_else(|| DEFAULT_LISTENERS.into()))
    }

    /// The value of [`INGRESS_LISTENERS`].
    pub fn annotation(listeners: [SocketAddr; 2]) -> Option<String> {
        let [http, https] = listeners;
        (listeners != DEFAULT_LISTENERS).then(|| format!("{http},{https}"))
    }

    /// `address` is one of the node's, or unspecified for all. A loopback address has no visitors, and counts only if
    /// the ingress listens on exactly that one.
    pub fn holds(&self, (protocol, number): Port, address: IpAddr) -> bool {
        let overlaps = |own: IpAddr| {
            own == address
                || (own.is_unspecified() && !address.is_loopback())
                || (address.is_unspecified() && !own.is_loopback())
        };
        let mut listeners = self.0.iter();
        protocol == "TCP"
            && listeners.any(|own| i32::from(own.port()) == number && overlaps(own.ip()))
    }

    /// Like [`Self::holds`], for the text of a `hostIP`, which is empty for all addresses.
    pub fn holds_host_port(&self, port: Port, host_ip: &str) -> bool {
        self.holds(
            port,
            host_ip.parse().unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
        )
    }
}

/// The annotation's value.
pub fn format<'a>(ports: impl Iterator<Item = Port<'a>>) -> String {
    let entries = ports.map(|(protocol, number)| format!("{number}/{protocol}"));
    entries.collect::<Vec<_>>().join(",")
}

/// The ports in the annotation's value. A malformed entry grants none.
pub fn parse(annotation: &str) -> BTreeSet<Port<'_>> {
    let ports = annotation.split(',').filter_map(|entry| {
        let (number, protocol) = entry.split_once('/')?;
        Some((protocol, number.parse().ok()?))
    });
    ports.collect()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostListener {
    /// In lower case.
    pub protocol: String,
    pub address: SocketAddr,
    /// The port is one of Coracle's. Only [`read_with_owners`] sets this.
    #[serde(default)]
    pub is_own: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_is_read_as_it_was_written() {
        let ports: BTreeSet<Port> = ["TCP", "UDP", "SCTP"]
            .into_iter()
            .flat_map(|protocol| (1..=65535).map(move |number| (protocol, number)))
            .collect();
        assert_eq!(parse(&format(ports.iter().copied())), ports);
    }

    #[test]
    fn the_ingress_holds_the_ports_on_which_it_listens() {
        for (runs, listeners, port, address, expected) in [
            ("true", None, ("TCP", 443), "", true),
            ("true", None, ("TCP", 80), "192.0.2.1", true),
            ("true", None, ("UDP", 443), "", false),
            ("true", None, ("TCP", 80), "127.0.0.1", false),
            ("false", Some("[::]:80"), ("TCP", 80), "", false),
            ("true", Some("[::]:8080"), ("TCP", 80), "", false),
            ("true", Some("[::]:8080"), ("TCP", 8080), "0.0.0.0", true),
            ("true", Some("127.0.0.1:80"), ("TCP", 80), "", false),
            ("true", Some("127.0.0.1:80"), ("TCP", 80), "127.0.0.1", true),
            (
                "true",
                Some("192.0.2.1:80"),
                ("TCP", 80),
                "192.0.2.2",
                false,
            ),
            ("true", Some("damaged"), ("TCP", 80), "", true),
        ] {
            let annotations = serde_json::json!({RUNS_INGRESS: runs, INGRESS_LISTENERS: listeners});
            let node = serde_json::json!({"metadata": {"annotations": annotations}});
            let holds = IngressPorts::of_json(&node).holds_host_port(port, address);
            assert_eq!(holds, expected, "{listeners:?} {port:?} {address}");
        }
    }

    #[test]
    fn malformed_entries_leave_the_others() {
        assert_eq!(parse(""), BTreeSet::new());
        assert_eq!(
            parse("80,/TCP,,x/TCP,53/UDP,99999999999/TCP"),
            [("UDP", 53)].into()
        );
    }
}
