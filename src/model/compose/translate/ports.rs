//! Published ports: load balancers, node ports and host ports.

use super::setting::Setting;
use super::workloads::Workload;
use super::{Context, add, networks};
use coracle_object::json_fields::FieldsMut;
use coracle_records::compose_network::PUBLISHED;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

/// Of a project. A Service has no ranges, so each port is an entry of its own on every node.
const PORTS_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    pub target: u16,
    pub protocol: String,
    /// `None`: the cluster chooses a node port.
    published: Option<u16>,
    /// `None`: all addresses.
    address: Option<IpAddr>,
    /// With `http`, the trial of a release sends a request.
    is_http: bool,
}

impl Port {
    /// An address that only one board has.
    pub fn pin(&self) -> Option<String> {
        self.address
            .filter(|address| !address.is_loopback())
            .map(|address| address.to_string())
    }

    /// The node's own connections need no rule in a policy.
    pub fn is_public(&self) -> bool {
        !self.address.is_some_and(|address| address.is_loopback())
    }

    fn conflicts_with(&self, other: &Port) -> bool {
        self.published.is_some()
            && (self.published, &self.protocol) == (other.published, &other.protocol)
            && self
                .address
                .zip(other.address)
                .is_none_or(|(ours, theirs)| ours == theirs)
    }
}

/// The ports of each workload.
pub fn of(workloads: &[Workload]) -> Vec<Vec<Port>> {
    let mut taken: Vec<(Port, &str)> = Vec::new();
    for workload in workloads
        .iter()
        .filter(|workload| workload.replicas > 0 && workload.owns_network())
    {
        for service in &workload.network_users {
            let list = service.get("ports");
            if list.is_set() && matches!(workload.owner.get("network_mode").text(), "host" | "none")
            {
                list.warn("has no effect with this `network_mode`, as under Docker");
                continue;
            }
            if list.is_set() && !networks::has_gateway(workload) {
                list.warn(
                    "has no effect if all the service's networks are internal, as under Docker",
                );
                continue;
            }

            let entries = list.children();
            if taken.len() + entries.len() > PORTS_MAX {
                list.refuse(format!(
                    "the project has more than {PORTS_MAX} ports; use `network_mode: host`"
                ));
                continue;
            }

            for entry in &entries {
                let Some(port) = parse(entry, workload) else {
                    continue;
                };
                // Files list a port twice for IPv4 and IPv6.
                let claim = (port, workload.owner.key());
                if taken.contains(&claim) {
                    continue;
                }
                if let Some((_, other)) = taken
                    .iter()
                    .find(|(other, _)| other.conflicts_with(&claim.0))
                {
                    entry.refuse(format!(
                        "{other} already publishes port {}; choose another",
                        entry.get("published").text()
                    ));
                }
                taken.push(claim);
            }
        }
    }

    let ports_of = |workload: &Workload| {
        let own = taken
            .iter()
            .filter(|(_, owner)| *owner == workload.service.key());
        own.map(|(port, _)| port.clone()).collect()
    };
    workloads.iter().map(ports_of).collect()
}

fn parse(entry: &Setting, workload: &Workload) -> Option<Port> {
    let target = entry.get("target").integer::<u16>();
    let protocol = entry.get("protocol").text().to_uppercase();
    let published = match entry.get("published").text().split('-').next() {
        None | Some("" | "0") => Ok(None),
        Some(first) => first.parse::<u16>().map(Some),
    };
    let address = match entry.get("host_ip").text().trim_matches(['[', ']']) {
        "" | "0.0.0.0" | "::" => Ok(None),
        address => address.parse::<IpAddr>().map(Some),
    };
    let (Some(target @ 1..), "TCP" | "UDP" | "SCTP", Ok(published), Ok(address)) =
        (target, protocol.as_str(), published, address)
    else {
        entry.refuse("must be [[ADDRESS:]PORT:]PORT[/tcp|udp|sctp], with ports from 1 to 65535");
        return None;
    };

    match (address, published) {
        (Some(address), None) => entry.refuse(format!(
            "a port on {address} needs a number; write ADDRESS:{target}:{target}"
        )),
        (Some(_), _) if workload.replicas > 1 => {
            entry.refuse("replicas cannot share a port on one address; remove the address");
        }
        _ => {}
    }
    Some(Port {
        target,
        protocol,
        published,
        address,
        is_http: entry
            .get("app_protocol")
            .text()
            .eq_ignore_ascii_case("http"),
    })
}

pub fn services(workload: &Workload, ports: &[Port]) -> Vec<Value> {
    let on_all_addresses = ports.iter().filter(|port| port.address.is_none());
    let (numbered, unnumbered): (Vec<_>, Vec<_>) =
        on_all_addresses.partition(|port| port.published.is_some());

    let mut services = Vec::new();
    if !numbered.is_empty() {
        let mut balancer = service(workload, "ports", "LoadBalancer", &numbered);
        let sharing_key = format!("compose-{}", workload.owner.project().name);
        balancer.set(
            ["metadata", "annotations", "metallb.io/allow-shared-ip"],
            sharing_key,
        );
        balancer.set(["spec", "allocateLoadBalancerNodePorts"], false);
        services.push(balancer);
    }
    if !unnumbered.is_empty() {
        services.push(service(workload, "node-ports", "NodePort", &unnumbered));
    }
    services
}

fn service(workload: &Workload, suffix: &str, service_type: &str, ports: &[&Port]) -> Value {
    let entries = ports.iter().map(|port| {
        let number = port.published.unwrap_or(port.target);
        let name = format!("{}-{number}", port.protocol.to_lowercase());
        let mut entry = json!({"name": name, "protocol": port.protocol, "port": number, "targetPort": port.target});
        if port.is_http {
            entry.set("appProtocol", "http");
        }
        entry
    });
    let spec = json!({
        "type": service_type,
        "selector": workload.selector(),
        // Under Docker a failing health check closes no port.
        "publishNotReadyAddresses": true,
        "ports": entries.collect::<Vec<_>>(),
    });

    let mut service = workload.object("v1", "Service", &format!("{}-{suffix}", workload.name));
    service.set(["metadata", "annotations", PUBLISHED], "true");
    service.set("spec", spec);
    service
}

pub fn set_host_ports(
    context: &Context,
    workload: &Workload,
    ports: &[Port],
    container: &mut Value,
) {
    // The templates of 0.4.0 have these ports. Without them, an upgrade would replace the pods of a folder's or a release's project.
    let needs_loopback =
        workload.replicas == 1 && context.workloads.iter().any(Workload::uses_host_network);
    let loopback = needs_loopback.then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));

    let (bound, unbound): (Vec<&Port>, Vec<&Port>) =
        ports.iter().partition(|port| port.address.is_some());
    let mut targets = Vec::new();
    for port in bound.into_iter().chain(unbound) {
        let (Some(address), Some(published)) = (port.address.or(loopback), port.published) else {
            continue;
        };
        // Server-side apply identifies a container's ports by number and protocol.
        if targets.contains(&(port.target, &port.protocol)) {
            if port.address.is_some() {
                workload.owner.get("ports").refuse(format!(
                    "port {} can be published on one address or on all; keep one entry",
                    port.target
                ));
            }
            continue;
        }

        targets.push((port.target, &port.protocol));
        let entry = json!({
            "containerPort": port.target,
            "protocol": port.protocol,
            "hostIP": address,
            "hostPort": published,
        });
        add(container.field_mut("ports"), entry);
    }
}
