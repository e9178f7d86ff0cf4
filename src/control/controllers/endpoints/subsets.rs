//! Endpoints for Services with a selector: all addresses in one object, for clients that do not support slices.

use super::mirror::LEADER_ANNOTATION;
use super::truncate::{OVER_CAPACITY, truncate};
use super::{HEADLESS, is_ending, labels_patch, pacing, service_pods, with_owner_check};
use crate::action::{Action, Plan, Target};
use crate::cluster_state::{self, Change, ClusterState, Key, ObjectId};
use crate::runner::Controller;
use coracle_object::json_fields::FieldsMut;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Marks objects created by this controller (since Kubernetes 1.33), which are deleted with their Service.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";

pub struct ServiceEndpoints;

impl Controller for ServiceEndpoints {
    fn name(&self) -> &'static str {
        "endpoint-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.services.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Service(diff) => diff.key().into_iter().collect(),
            Change::Pod(diff) => service_pods::services_for_pod(state, diff),
            // Users may create Endpoints before the Service, so Endpoints are only deleted after a Service was.
            Change::Endpoints(diff) => {
                let ours = diff.latest().is_some_and(|e| is_ours(e));
                let key = diff.key();
                key.filter(|key| ours || state.services.get(key).is_some())
                    .into_iter()
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn debounce(&self, state: &ClusterState, change: &Change) -> Duration {
        match change {
            Change::Pod(_) => pacing::pod_debounce(state),
            _ => Duration::ZERO,
        }
    }

    fn pause_after(&self, state: &ClusterState, key: &Key, plan: &Plan) -> Duration {
        pacing::pause_after(state, key, plan)
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        match state.services.get(key) {
            None => delete_without_service(state, key),
            Some(service) if is_ending(&service.metadata) => Plan::default(),
            Some(service) => sync_service(state, service, key),
        }
    }
}

fn is_ours(endpoints: &Endpoints) -> bool {
    let labels = cluster_state::labels(&endpoints.metadata);
    labels.get(MANAGED_BY).is_some_and(|by| by == MANAGER)
}

fn delete_without_service(state: &ClusterState, key: &Key) -> Plan {
    let Some(endpoints) = state.endpoints.get(key) else {
        return Plan::default();
    };
    let annotations = endpoints.metadata.annotations.as_ref();
    if annotations.is_some_and(|all| all.contains_key(LEADER_ANNOTATION))
        || is_ending(&endpoints.metadata)
    {
        return Plan::default();
    }
    Plan::of(vec![
        Action::ConfirmGone(Target::named::<Service>(&key.0, &key.1)),
        Action::Delete {
            target: Target::of::<Endpoints>(&endpoints.metadata),
            resource_version: None,
            grace_period_seconds: None,
            propagation: None,
        },
    ])
}

fn sync_service(state: &ClusterState, service: &Service, key: &Key) -> Plan {
    let (Some(spec), Some(_)) = (&service.spec, cluster_state::service_selector(service)) else {
        return Plan::default();
    };
    let mut subsets = subsets(state, service);
    let is_truncated = truncate(&mut subsets);
    let mut labels = cluster_state::labels(&service.metadata).clone();
    labels.remove(HEADLESS);
    if service_pods::is_headless(spec) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    let Some(there) = state.endpoints.get(key) else {
        let annotations = is_truncated.then(|| json!({OVER_CAPACITY: "truncated"}));
        let mut object = json!({"metadata": {"namespace": key.0, "name": key.1, "labels": labels}});
        if let Some(annotations) = annotations {
            object.set(["metadata", "annotations"], annotations);
        }
        if !subsets.is_empty() {
            object.set("subsets", json!(subsets));
        }
        let create = Action::Create {
            target: Target::named::<Endpoints>(&key.0, &key.1),
            object,
        };
        let owner = Target::of::<Service>(&service.metadata);
        return Plan::of(with_owner_check(owner, vec![create]));
    };
    if is_ending(&there.metadata) {
        return Plan::default();
    }
    let mut patch = json!({});
    if there.subsets.as_deref().unwrap_or_default() != subsets {
        patch.set(
            "subsets",
            if subsets.is_empty() {
                Value::Null
            } else {
                json!(subsets)
            },
        );
    }
    if let Some(labels) = labels_patch(there.metadata.labels.as_ref(), &labels) {
        patch.set(["metadata", "labels"], labels);
    }
    let annotations = there.metadata.annotations.as_ref();
    let says = annotations.and_then(|a| a.get(OVER_CAPACITY)).is_some();
    if says != is_truncated {
        let value = is_truncated.then_some("truncated");
        patch.set(["metadata", "annotations"], json!({OVER_CAPACITY: value}));
    }
    if patch == json!({}) {
        return Plan::default();
    }
    Plan::of(vec![Action::Patch {
        target: Target::of::<Endpoints>(&there.metadata),
        subresource: None,
        resource_version: there.metadata.resource_version.clone(),
        patch,
    }])
}

/// Addresses are sorted by IP, then by uid.
type AddressKey = (Option<Ipv4Addr>, String);
/// Name, number, protocol, application protocol. `None`: a headless Service without ports.
type Port = Option<(String, i32, String, Option<String>)>;
type Addresses = BTreeMap<AddressKey, (EndpointAddress, bool)>;

/// Groups addresses with the same ports, ready or not, into one subset (upstream's `RepackSubsets`).
fn subsets(state: &ClusterState, service: &Service) -> Vec<EndpointSubset> {
    let Some(spec) = &service.spec else {
        return Vec::new();
    };
    let publish = spec.publish_not_ready_addresses.unwrap_or(false);
    let mut by_port: BTreeMap<Port, Addresses> = BTreeMap::new();
    // Endpoints support the primary family only.
    let family = service_pods::families(service)
        .first()
        .copied()
        .unwrap_or("IPv4");
    for (pod, ip) in service_pods::pods(state, service, family, publish) {
        let address = EndpointAddress {
            ip: ip.to_owned(),
            hostname: service_pods::hostname(pod, service),
            node_name: pod.spec.node_name.clone(),
            target_ref: Some(service_pods::reference(pod)),
        };
        let sort_key = (
            ip.parse().ok(),
            pod.metadata.uid.clone().unwrap_or_default(),
        );
        let ready = publish || pod.is_ready();
        let all = spec.ports.as_deref().unwrap_or_default();
        let mut ports: Vec<Port> = all
            .iter()
            .filter_map(|port| {
                Some(Some((
                    port.name.clone().unwrap_or_default(),
                    service_pods::port(pod, port)?,
                    port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                    port.app_protocol.clone(),
                )))
            })
            .collect();
        if all.is_empty() && service_pods::is_headless(spec) {
            ports.push(None);
        }
        for port in ports {
            let addresses = by_port.entry(port).or_default();
            addresses.insert(sort_key.clone(), (address.clone(), ready));
        }
    }
    let mut packed: Vec<(Vec<Port>, Addresses)> = Vec::new();
    for (port, addresses) in by_port {
        match packed.iter_mut().find(|(_, same)| *same == addresses) {
            Some((ports, _)) => ports.push(port),
            None => packed.push((vec![port], addresses)),
        }
    }
    packed.into_iter().map(subset).collect()
}

fn subset((ports, addresses): (Vec<Port>, Addresses)) -> EndpointSubset {
    let filled = |list: Vec<EndpointAddress>| Some(list).filter(|list| !list.is_empty());
    let (ready, waiting): (Vec<_>, Vec<_>) = addresses.into_values().partition(|(_, ready)| *ready);
    let plain = |list: Vec<(EndpointAddress, bool)>| list.into_iter().map(|(a, _)| a).collect();
    let ports: Vec<EndpointPort> = ports
        .into_iter()
        .flatten()
        .map(|(name, port, protocol, app_protocol)| EndpointPort {
            name: Some(name).filter(|name| !name.is_empty()),
            port,
            protocol: Some(protocol),
            app_protocol,
        })
        .collect();
    EndpointSubset {
        addresses: filled(plain(ready)),
        not_ready_addresses: filled(plain(waiting)),
        ports: Some(ports).filter(|ports| !ports.is_empty()),
    }
}
