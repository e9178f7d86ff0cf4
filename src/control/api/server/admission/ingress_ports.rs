//! Keeps newcomers off the ports of the built-in ingress, where no controller could let them wait: `externalIPs`, and the
//! host ports of pods that name their node or replace a running pod. It also keeps clients from
//! writing a load balancer's record of its ports.

use super::AdmissionResult;
use crate::server::request::call::Call;
use crate::status::ApiResult;
use crate::stored::decode_stored;
use coracle_object::json_fields::{Fields, FieldsMut, boolean, integer, list, text};
use coracle_object::pod::is_finished;
use coracle_object::selector::LabelSelector;
use coracle_records::annotations::ingress;
use coracle_records::held_ports::{HELD_PORTS, INGRESS_ADVICE, IngressPorts, ON_LOOPBACK, Port};
use coracle_store::{Key, Store};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

const CHUNK_ROWS: usize = 16;
/// Those of the ingress's Service.
const SERVICE_PORTS: [i32; 2] = [80, 443];

/// A copy of a Service must not inherit its ports, and `kubectl replace` must not lose them. `before` is null for a new one.
pub fn keep_record(call: &Call<'_>, before: &Value, service: &mut Value) {
    if call.is_in_process && !before.is_null() {
        return;
    }
    for name in [HELD_PORTS, ON_LOOPBACK] {
        keep_annotation(name, before, service);
    }
}

fn keep_annotation(name: &str, before: &Value, service: &mut Value) {
    let path = ["metadata", "annotations", name];
    let record = before.field(path);
    if service.field(path) == record {
        return;
    }

    if !record.is_null() {
        service.set(path, record.clone());
    } else if let Value::Object(annotations) = service.field_mut(["metadata", "annotations"]) {
        annotations.shift_remove(name);
    }
}

/// `before` is null for a new Service. One that has such a port keeps it.
pub fn check_service(store: &Store, before: &Value, service: &Value) -> AdmissionResult {
    if list(service, "/spec/externalIPs").is_empty() || is_ingress(service) {
        return Ok(Ok(()));
    }
    let (old, new) = (External::of(before), External::of(service));

    let key = format!("services/{}/{}", ingress::NAMESPACE, ingress::SERVICE);
    let own = read(store, key)?;
    let of_pool = addresses(&own, "/status/loadBalancer/ingress", "/ip");
    let mut taken = new.conflict(&old, &of_pool, |(protocol, number), _| {
        is_ingress(&own) && protocol == "TCP" && SERVICE_PORTS.contains(&number)
    });

    for node in store.scan("nodes/", CHUNK_ROWS) {
        let node = decode_stored(&node?.json)?;
        let held = IngressPorts::of_json(&node);
        let of_node = addresses(&node, "/status/addresses", "/address");
        taken = taken
            .or_else(|| new.conflict(&old, &of_node, |port, address| held.holds(port, address)));
    }

    Ok(taken.map_or(Ok(()), |address| {
        Err(format!(
            "the external address {address} belongs to the built-in ingress: {INGRESS_ADVICE}"
        ))
    }))
}

/// The scheduler checks the pods that name no node.
pub fn check_pod(store: &Store, pod: &Value) -> AdmissionResult {
    check_host_ports(store, pod, text(pod, "/spec/nodeName"))
}

/// Refuses a template that would stop a running pod for a successor that its node cannot take.
pub fn check_rollout(store: &Store, before: &Value, workload: &Value) -> AdmissionResult {
    let [old, new] = [before, workload].map(|one| one.field(["spec", "template"]));
    let may_move = ["nodeName", "nodeSelector", "affinity"]
        .into_iter()
        .any(|key| old.field(["spec", key]) != new.field(["spec", key]));
    if host_ports(new).next().is_none() || old == new || may_move {
        return Ok(Ok(()));
    }
    // Validation reports an invalid selector.
    let Ok(selector) = LabelSelector::from_json(before.field(["spec", "selector"])) else {
        return Ok(Ok(()));
    };

    let prefix = format!("pods/{}/", text(before, "/metadata/namespace"));
    for pod in store.scan(&prefix, CHUNK_ROWS) {
        let json = pod?.json;
        if selector.matches_json(&json) {
            let pod = decode_stored(&json)?;
            if !is_finished(text(&pod, "/status/phase"))
                && let Err(why) = check_host_ports(store, new, text(&pod, "/spec/nodeName"))?
            {
                return Ok(Err(why));
            }
        }
    }
    Ok(Ok(()))
}

/// For a pod or a template. On the host's network, a pod has to bind its ports and diverts nothing.
fn host_ports(pod: &Value) -> impl Iterator<Item = &Value> {
    let diverts = !boolean(pod, "/spec/hostNetwork");
    let containers = list(pod, "/spec/containers").iter();
    containers
        .chain(list(pod, "/spec/initContainers"))
        .flat_map(|container| list(container, "/ports"))
        .filter(move |port| diverts && integer(port, "/hostPort") > 0)
}

fn check_host_ports(store: &Store, pod: &Value, node: &str) -> AdmissionResult {
    let mut ports = host_ports(pod).peekable();
    if node.is_empty() || ports.peek().is_none() {
        return Ok(Ok(()));
    }

    let held = IngressPorts::of_json(&read(store, format!("nodes/{node}"))?);
    let taken =
        ports.find(|port| held.holds_host_port(port_at(port, "/hostPort"), text(port, "/hostIP")));
    Ok(taken.map_or(Ok(()), |port| {
        Err(format!(
            "hostPort {} belongs to the built-in ingress on node {node}: use an Ingress or another port, or drop --ingress",
            integer(port, "/hostPort")
        ))
    }))
}

fn is_ingress(service: &Value) -> bool {
    text(service, "/metadata/namespace") == ingress::NAMESPACE
        && text(service, "/metadata/name") == ingress::SERVICE
        && service.field(["metadata", "labels", ingress::MANAGER_LABEL]) == ingress::MANAGER
}

/// A Service's `externalIPs` and ports. It serves each pair, of which there may be millions.
struct External<'a> {
    addresses: BTreeSet<IpAddr>,
    ports: BTreeSet<Port<'a>>,
}

impl<'a> External<'a> {
    fn of(service: &'a Value) -> External<'a> {
        let ports = list(service, "/spec/ports").iter();
        External {
            addresses: addresses(service, "/spec/externalIPs", ""),
            ports: ports.map(|port| port_at(port, "/port")).collect(),
        }
    }

    /// The first port that is new at one of `holder`'s addresses, and held there.
    fn conflict(
        &self,
        before: &External<'a>,
        holder: &BTreeSet<IpAddr>,
        holds: impl Fn(Port, IpAddr) -> bool,
    ) -> Option<SocketAddr> {
        self.addresses.intersection(holder).find_map(|&address| {
            let had_address = before.addresses.contains(&address);
            let is_new = |port: &Port<'a>| !had_address || !before.ports.contains(port);
            let mut ports = self.ports.iter().copied();
            let (_, number) = ports.find(|port| is_new(port) && holds(*port, address))?;
            Some(SocketAddr::new(address, number.try_into().ok()?))
        })
    }
}

fn port_at<'a>(port: &'a Value, number: &str) -> Port<'a> {
    let number = integer(port, number).try_into().unwrap_or_default();
    (text(port, "/protocol"), number)
}

fn addresses(object: &Value, entries: &str, field: &str) -> BTreeSet<IpAddr> {
    let entries = list(object, entries).iter();
    entries
        .filter_map(|entry| text(entry, field).parse().ok())
        .collect()
}

/// Null if the object does not exist.
fn read(store: &Store, key: String) -> ApiResult<Value> {
    let stored = store.get(&Key(key))?;
    stored.map_or(Ok(Value::Null), |stored| decode_stored(&stored.json))
}
