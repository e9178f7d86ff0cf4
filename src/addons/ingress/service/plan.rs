//! Decides what one server writes. Pure. All servers come to the same Service, whatever their flags are.

use super::address::{AddressChoice, has_address, has_spare_address, requested};
use super::state::{FAMILIES, State, is_ready, node_of, slice_name};
use super::write::{NODES, SERVICES, SLICES, Write};
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use coracle_records::annotations::ingress::{
    CHOSEN_ADDRESSES, MANAGER, MANAGER_LABEL, NAME_LABEL, SERVICE,
};
use coracle_records::held_ports::INGRESS_LISTENERS;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

const PORTS: [(&str, u16); 2] = [("http", 80), ("https", 443)];
/// It says why the ingress takes no spare address of the pool unless you choose one.
/// - On: EndpointSlice of the ingress
/// - Set by: Its server
/// - Section: Names that Coracle sets
const NO_AUTOMATIC_ADDRESS: &str = "coracle.dev/no-automatic-address";
const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// What only this server knows.
#[derive(Default)]
pub struct Server {
    pub node: String,
    pub gateways: Vec<IpAddr>,
    /// Where HTTP and HTTPS accept connections on the pod network.
    pub endpoints: [Vec<SocketAddr>; 2],
    /// The value of [`INGRESS_LISTENERS`].
    pub listeners: Option<String>,
    pub has_sites: bool,
    pub listens_everywhere: bool,
    pub is_on_pool_lan: bool,
    pub address: Option<AddressChoice>,
    /// The flag overwrites another choice only once, so that servers with different flags do not fight.
    pub has_stored_choice: bool,
    /// Other servers whose process does not answer.
    pub stopped: BTreeSet<String>,
}

pub fn writes(state: &State, server: &Server) -> Vec<Write> {
    let Some(node) = state.node().filter(|_| state.is_synced()) else {
        return Vec::new();
    };
    let annotated = json!({"metadata": {"annotations": {INGRESS_LISTENERS: server.listeners}}});
    let mut writes = service_writes(state, server, node);
    writes.extend(Write::ensuring(NODES, Some(node), annotated));
    writes
}

fn service_writes(state: &State, server: &Server, node: &Value) -> Vec<Write> {
    let existing = state.service();
    let is_labelled =
        |service: &Value| service.field(["metadata", "labels", MANAGER_LABEL]) == MANAGER;
    // A user's own Service may have had the name before us.
    if existing.is_some_and(|service| !is_labelled(service)) && state.slices().next().is_none() {
        return Vec::new();
    }

    let mut writes = Vec::new();
    if existing.is_some() {
        for gateway in &server.gateways {
            let desired = slice(state, server, node, *gateway);
            let stored = state
                .slices()
                .find(|slice| text(slice, "/metadata/name") == text(&desired, "/metadata/name"));
            writes.extend(Write::ensuring(SLICES, stored, desired));
        }
    }

    // A server that was withdrawn itself has probably been cut off, and is wrong about the others.
    if writes.is_empty() {
        writes.extend(withdrawals(state, |node| server.stopped.contains(node)));
    }
    writes.extend(Write::ensuring(
        SERVICES,
        existing,
        service(state, server, node),
    ));
    writes
}

/// The last server keeps its endpoint, so that its restart writes nothing.
pub fn departure(state: &State, own: &str) -> Vec<Write> {
    let has_others = state.ready_nodes().iter().any(|node| *node != own);
    withdrawals(state, |node| has_others && node == own)
}

fn withdrawals(state: &State, is_meant: impl Fn(&str) -> bool) -> Vec<Write> {
    let writes = state.slices().filter_map(|slice| {
        let node = node_of(slice).filter(|node| is_meant(node) && is_ready(slice))?;
        let endpoint = endpoint(node, text(slice, "/endpoints/0/addresses/0"), false);
        Write::ensuring(SLICES, Some(slice), json!({"endpoints": [endpoint]}))
    });
    writes.collect()
}

/// One that is not ready counts as terminating, so that nodes still try it when there is no other.
fn endpoint(node: &str, address: &str, is_ready: bool) -> Value {
    json!({
        "addresses": [address],
        "nodeName": node,
        "conditions": {"ready": is_ready, "serving": true, "terminating": !is_ready},
        "hints": {"forNodes": [{"name": node}]},
    })
}

fn owner(node: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "name": text(node, "/metadata/name"), "uid": text(node, "/metadata/uid")})
}

pub fn other_owners(service: &Value, node: &str) -> Vec<Value> {
    let owners = list(service, "/metadata/ownerReferences").iter();
    owners
        .filter(|owner| text(owner, "/name") != node)
        .cloned()
        .collect()
}

fn slice(state: &State, server: &Server, node: &Value, gateway: IpAddr) -> Value {
    let [four, six] = FAMILIES;
    let family = if gateway.is_ipv4() { four } else { six };
    let ports = PORTS
        .iter()
        .zip(&server.endpoints)
        .filter_map(|((name, _), endpoints)| {
            let endpoint = endpoints.iter().find(|endpoint| endpoint.ip() == gateway)?;
            Some(json!({"name": name, "port": endpoint.port(), "protocol": "TCP"}))
        });
    let ports: Vec<Value> = ports.collect();

    // The announcer gets the connections to both ports, so a server that lacks one is the last resort.
    let has_better = ports.len() < PORTS.len()
        && state.slices().any(|other| {
            node_of(other) != Some(&server.node)
                && is_ready(other)
                && list(other, "/ports").len() == PORTS.len()
        });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": slice_name(&server.node, family),
            "labels": {"kubernetes.io/service-name": SERVICE, "endpointslice.kubernetes.io/managed-by": SERVICE},
            "annotations": {NO_AUTOMATIC_ADDRESS: objection(state, server, node)},
            "ownerReferences": [owner(node)],
        },
        "addressType": family,
        "endpoints": [endpoint(&server.node, &gateway.to_string(), !ports.is_empty() && !has_better)],
        "ports": ports,
    })
}

/// Why an address that nobody has chosen would expose this server's ingress further than intended, or lead nowhere.
fn objection(state: &State, server: &Server, node: &Value) -> Option<&'static str> {
    if server.address == Some(AddressChoice::None) {
        Some("the server has --ingress-address none")
    } else if !server.listens_everywhere {
        Some("the server's ingress listens on one address only")
    } else if map(node, "/metadata/labels").contains_key(EXCLUDED_LABEL) {
        Some("the server is excluded from load balancers")
    } else if state.pool().is_some() && !server.is_on_pool_lan {
        Some("the server has no link in the pool's network")
    } else {
        None
    }
}

fn service(state: &State, server: &Server, node: &Value) -> Value {
    let existing = state.service().unwrap_or(&Value::Null);
    let mut owners = other_owners(existing, &server.node);
    owners.push(owner(node));
    owners.sort_by(|a, b| text(a, "/name").cmp(text(b, "/name")));

    let ports = PORTS.map(|(name, port)| json!({"name": name, "port": port, "protocol": "TCP"}));
    let mut service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": SERVICE, "labels": {NAME_LABEL: SERVICE, MANAGER_LABEL: MANAGER}, "ownerReferences": owners},
        "spec": {
            "type": "ClusterIP",
            "ports": ports,
            "selector": null,
            "externalName": null,
            "internalTrafficPolicy": "Cluster",
            "ipFamilyPolicy": "PreferDualStack",
        },
    });

    let is_chosen = store_choice(&mut service, existing, server);
    if is_load_balancer(state, server, node, is_chosen) {
        service.set(["spec", "type"], "LoadBalancer");
        service.set(["spec", "allocateLoadBalancerNodePorts"], false);
        service.set(["spec", "externalTrafficPolicy"], "Local");
    }
    service
}

/// Returns whether the Service then asks for certain addresses.
fn store_choice(service: &mut Value, existing: &Value, server: &Server) -> bool {
    let is_chosen = requested(existing).is_some();
    let addresses = match &server.address {
        Some(AddressChoice::Fixed(addresses)) if !server.has_stored_choice || !is_chosen => Some(
            addresses
                .iter()
                .map(IpAddr::to_string)
                .collect::<Vec<_>>()
                .join(","),
        ),
        Some(_) if !server.has_stored_choice => None,
        _ => return is_chosen,
    };

    service.set(
        ["metadata", "annotations"],
        json!({CHOSEN_ADDRESSES: addresses}),
    );
    service.set(["spec", "loadBalancerIP"], Value::Null);
    addresses.is_some()
}

fn is_load_balancer(state: &State, server: &Server, node: &Value, is_chosen: bool) -> bool {
    // Another type would lose these fields.
    let is_customised = state.service().is_some_and(|service| {
        present(service, "/spec/loadBalancerClass")
            || !list(service, "/spec/loadBalancerSourceRanges").is_empty()
    });
    if is_customised {
        return true;
    }
    // Without a pool, a load balancer would take ports 80 and 443 of the nodes.
    if is_chosen {
        return state.pool_text().is_some();
    }

    let has_objection = objection(state, server, node).is_some()
        || state
            .slices()
            .any(|slice| map(slice, "/metadata/annotations").contains_key(NO_AUTOMATIC_ADDRESS));
    // The next holder of the address would get the sites' visitors.
    let is_in_use = server.has_sites && has_address(state);
    !has_objection && (is_in_use || has_spare_address(state))
}
