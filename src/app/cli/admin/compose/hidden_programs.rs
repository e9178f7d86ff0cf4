//! Refuses a new published port that would hide a program of a host.

use super::containers::Workload;
use super::deployed::{Deployed, SERVICES, annotation, name_of};
use super::nodes::{self, if_allowed};
use super::plan::Plan;
use anyhow::bail;
use coracle_diagnosis::gather::fetch;
use coracle_network::port_checks::host_listeners::HostListener;
use coracle_object::address_pool::{POOL, POOL_KEY};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, boolean, integer, list, text};
use coracle_records::compose_state::RECORD;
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

/// After `down`, nobody knows which ports the project had.
pub fn may_refuse(deployed: &Deployed, live: &[Workload]) -> bool {
    let record = deployed
        .namespace
        .as_ref()
        .and_then(|namespace| annotation(namespace, RECORD));
    record.is_none() || !live.is_empty()
}

/// `objects` and `wanted` are those that `up` applies.
pub async fn check(
    plan: &Plan,
    objects: &[Value],
    wanted: &[Workload],
    live: &[Workload],
) -> Result<(), anyhow::Error> {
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
    if new.is_empty() || live.iter().any(leaves_host_network) {
        return Ok(());
    }

    let client = &deployed.session.client;
    let pool = fetch(
        client,
        &format!("/api/v1/namespaces/{}/configmaps/{}", POOL.0, POOL.1),
        &[],
    )
    .await;
    let pool = if_allowed(crate::admin::volume::job::if_present(pool))?.flatten();
    if pool.is_some_and(|pool| !text(pool.field(["data", POOL_KEY]), "").trim().is_empty()) {
        new.retain(|port| port.address.is_some());
    }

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
        // Nodes before 0.4.0 have no such list.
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
        if let Some(Published { protocol, port, .. }) =
            here.find(|port| listeners.iter().any(|listener| port.hides(listener, &own)))
        {
            bail!(
                "port {port}/{protocol} is already in use by a program on node {name}: stop that program, or publish another port"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
            };
            assert_eq!(
                port.hides(&listener, &own),
                expected,
                "{port:?} {listener:?}"
            );
        }
    }
}
