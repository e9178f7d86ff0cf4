//! Refuses a new published port that is taken: by the built-in ingress, by another Service, or by a program of a host.

use super::deployed::{SERVICES, annotation, name_of};
use super::nodes::{self, if_allowed};
use super::plan::Plan;
use anyhow::bail;
use coracle_applications::workload::Workload;
use coracle_diagnosis::gather::fetch;
use coracle_object::address_pool::{POOL, POOL_KEY};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, boolean, integer, list, text};
use coracle_records::held_ports::{self, HELD_PORTS, HostListener, IngressPorts, RESERVED_PORTS};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// A node that has just died still counts as ready.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Published {
    /// In lower case.
    protocol: String,
    port: i64,
    /// `None`: the load balancer's addresses.
    address: Option<IpAddr>,
}

impl Published {
    /// `own` are the node's addresses, which the load balancer has without a pool.
    fn hides(&self, listener: &HostListener, own: &[IpAddr]) -> bool {
        let bound = listener.address.ip();
        let addresses = if self.address.is_some() {
            self.address.as_slice()
        } else {
            own
        };
        listener.protocol == self.protocol
            && i64::from(listener.address.port()) == self.port
            && (bound.is_unspecified() || addresses.contains(&bound))
    }
}

fn published<'a>(
    services: &[Value],
    workloads: impl IntoIterator<Item = &'a Workload>,
) -> BTreeSet<Published> {
    let describe = |port: &Value, number| Published {
        protocol: text(port, "/protocol").to_lowercase(),
        port: integer(port, number),
        address: text(port, "/hostIP").parse().ok(),
    };
    let balancers = services
        .iter()
        .filter(|service| text(service, "/spec/type") == "LoadBalancer");
    let mut all: BTreeSet<Published> = balancers
        .flat_map(|service| list(service, "/spec/ports"))
        .map(|port| describe(port, "/port"))
        .collect();

    let containers = workloads
        .into_iter()
        .flat_map(|workload| &workload.containers);
    all.extend(
        containers
            .flat_map(|container| list(&container.spec, "/ports"))
            .map(|port| describe(port, "/hostPort")),
    );
    all
}

/// Why a port is not free on the nodes' addresses. `services` are those of other namespaces.
fn holder<'a>(
    new: &Published,
    mut nodes: impl Iterator<Item = &'a Value>,
    services: &[Value],
) -> Option<String> {
    const POOL_ADVICE: &str = "set an address pool with --load-balancer-addresses";

    let protocol = new.protocol.to_uppercase();
    let port = (protocol.as_str(), i32::try_from(new.port).ok()?);
    if new.address.is_none() && RESERVED_PORTS.contains(&port) {
        return Some(format!(
            "the nodes themselves: publish another port, or {POOL_ADVICE}"
        ));
    }

    let has_ingress = |node: &&Value| {
        let held = IngressPorts::of_json(node);
        match new.address {
            Some(address) => held.holds(port, address),
            None => nodes::addresses(node).any(|own| !own.is_loopback() && held.holds(port, own)),
        }
    };
    if let Some(node) = nodes.find(has_ingress) {
        // A pool does not move a port that names its address.
        let or_pool = match new.address {
            Some(_) => String::new(),
            None => format!(", or {POOL_ADVICE}"),
        };
        return Some(format!(
            "the built-in ingress on node {}: publish another port{or_pool}. If the project's own proxy is to \
             have the port, start the server without --ingress",
            name_of(node)
        ));
    }

    let holds = |service: &&Value| {
        text(service, "/spec/loadBalancerClass").is_empty()
            && annotation(service, HELD_PORTS)
                .is_some_and(|record| held_ports::parse(record).contains(&port))
    };
    let service = services
        .iter()
        .find(holds)
        .filter(|_| new.address.is_none())?;
    Some(format!(
        "Service {}/{}: publish another port, or {POOL_ADVICE}",
        text(service, "/metadata/namespace"),
        name_of(service)
    ))
}

async fn check_holders(plan: &Plan, new: &BTreeSet<Published>) -> Result<(), anyhow::Error> {
    let session = &plan.deployed.session;
    // For a user who may not see them, the leader lets the Service wait, and `up` fails then.
    let listed = if_allowed(fetch(&session.client, "/api/v1/services", &[]).await)?;
    let mut services = list(&listed.unwrap_or_default(), "/items").to_vec();
    services.retain(|service| text(service, "/metadata/namespace") != session.namespace);

    ensure_free(plan, new, &services)
}

fn ensure_free(
    plan: &Plan,
    ports: &BTreeSet<Published>,
    services: &[Value],
) -> Result<(), anyhow::Error> {
    for published in ports {
        let nodes = plan.nodes.iter().flatten().filter(|node| {
            published.address.is_none() || plan.node().is_none_or(|own| own == name_of(node))
        });
        if let Some(holder) = holder(published, nodes, services) {
            let Published { protocol, port, .. } = published;
            bail!("port {port}/{protocol} is already in use by {holder}");
        }
    }
    Ok(())
}

/// `objects` and `wanted` are those that `up` applies.
pub async fn check(
    plan: &Plan,
    objects: &[Value],
    wanted: &[Workload],
    live: &[Workload],
) -> Result<(), anyhow::Error> {
    // Unlike a Service, a pod cannot pass a port of the ingress on to its successor.
    let mut of_pods = published(&[], wanted);
    of_pods.retain(|port| port.address.is_some());
    ensure_free(plan, &of_pods, &[])?;

    let deployed = &plan.deployed;
    let present = published(&deployed.list(SERVICES).await?, live);
    let mut new = &published(objects, wanted) - &present;
    // The program may be that service, which this command takes out of the host's network.
    let uses_host_network =
        |workload: &Workload| boolean(&workload.deployment, "/spec/template/spec/hostNetwork");
    let leaves_host_network = |old: &Workload| {
        uses_host_network(old)
            && wanted
                .iter()
                .any(|new| new.name() == old.name() && !uses_host_network(new))
    };
    if new.is_empty() {
        return Ok(());
    }

    let client = &deployed.session.client;
    let pool = fetch(
        client,
        &format!("/api/v1/namespaces/{}/configmaps/{}", POOL.0, POOL.1),
        &[],
    )
    .await;
    let pool = if_allowed(crate::volume::job::if_present(pool))?.flatten();
    if pool.is_some_and(|pool| !text(pool.field(["data", POOL_KEY]), "").trim().is_empty()) {
        new.retain(|port| port.address.is_some());
    }

    check_holders(plan, &new).await?;
    if live.iter().any(leaves_host_network) {
        return Ok(());
    }
    check_programs(plan, &new).await
}

async fn check_programs(plan: &Plan, new: &BTreeSet<Published>) -> Result<(), anyhow::Error> {
    let client = &plan.deployed.session.client;
    for node in plan
        .nodes
        .iter()
        .flatten()
        .filter(|node| has_condition(node, "Ready"))
    {
        let name = name_of(node);
        let mut here = new
            .iter()
            .filter(|port| port.address.is_none() || plan.node() == Some(name))
            .peekable();
        if here.peek().is_none() {
            continue;
        }
        let path = format!("/api/v1/nodes/{name}/proxy/network/listeners");
        let answer = tokio::time::timeout(NODE_TIMEOUT, fetch(client, &path, &[])).await;
        let Some(listeners) = answer
            .ok()
            .and_then(Result::ok)
            .and_then(|list| serde_json::from_value::<Vec<HostListener>>(list).ok())
        else {
            eprintln!(
                "Warning: node {name} does not say whether a program of its host has one of the new ports."
            );
            continue;
        };

        let own: Vec<IpAddr> = nodes::addresses(node).collect();
        if let Some(listener) =
            here.find_map(|port| listeners.iter().find(|listener| port.hides(listener, &own)))
        {
            bail!("{}", refusal(listener, name));
        }
    }
    Ok(())
}

fn refusal(listener: &HostListener, node: &str) -> String {
    let (holder, advice) = if listener.is_own {
        ("Coracle itself", "publish another port")
    } else {
        ("a program", "stop that program, or publish another port")
    };
    format!(
        "port {}/{} is already in use by {holder} on node {node}: {advice}",
        listener.address.port(),
        listener.protocol
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_told_to_stop_coracle() {
        let listener = HostListener {
            protocol: "tcp".to_owned(),
            address: "[::]:7443".parse().unwrap(),
            is_own: true,
        };
        assert_eq!(
            refusal(&listener, "pi"),
            "port 7443/tcp is already in use by Coracle itself on node pi: publish another port"
        );
    }

    #[test]
    fn a_taken_port_names_its_holder() {
        let node = serde_json::json!({"metadata": {"name": "pi", "annotations": {"coracle.dev/ingress": "true"}},
            "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        let services = [
            serde_json::json!({"metadata": {"namespace": "a", "name": "b", "annotations": {HELD_PORTS: "81/TCP"}}}),
        ];
        for (port, address, expected) in [
            (80, None, Some("the built-in ingress on node pi")),
            (
                443,
                Some("192.0.2.1"),
                Some("the built-in ingress on node pi"),
            ),
            (80, Some("127.0.0.1"), None),
            (81, None, Some("Service a/b")),
            (6443, None, Some("the nodes themselves")),
            (82, None, None),
        ] {
            let new = Published {
                protocol: "tcp".to_owned(),
                port,
                address: address.map(|address| address.parse().unwrap()),
            };
            let found = holder(&new, [&node].into_iter(), &services);
            let named = found.as_deref().and_then(|text| text.split(':').next());
            assert_eq!(named, expected, "{new:?}");
        }
    }

    #[test]
    fn only_a_program_on_the_same_address_is_hidden() {
        let own = ["192.0.2.1".parse().unwrap()];
        for (address, protocol, bound, expected) in [
            (None, "udp", "0.0.0.0:53", true),
            (None, "udp", "[::]:53", true),
            (None, "udp", "192.0.2.1:53", true),
            (None, "udp", "127.0.0.53:53", false),
            (None, "udp", "192.168.122.1:53", false),
            (None, "tcp", "0.0.0.0:53", false),
            (None, "udp", "0.0.0.0:54", false),
            (Some("127.0.0.1"), "udp", "127.0.0.1:53", true),
            (Some("127.0.0.1"), "udp", "192.0.2.1:53", false),
        ] {
            let port = Published {
                protocol: "udp".to_owned(),
                port: 53,
                address: address.map(|address| address.parse().unwrap()),
            };
            let listener = HostListener {
                protocol: protocol.to_owned(),
                address: bound.parse().unwrap(),
                is_own: false,
            };
            assert_eq!(
                port.hides(&listener, &own),
                expected,
                "{port:?} {listener:?}"
            );
        }
    }
}
