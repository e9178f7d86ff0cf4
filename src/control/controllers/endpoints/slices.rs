//! EndpointSlices for Services with a selector.

use super::distribute::{Group, SliceOwner, distribute};
use super::{
    HEADLESS, MANAGED_BY, SERVICE_NAME, is_ending, pacing, service_pods, with_owner_check,
};
use crate::action::{Plan, Target};
use crate::cluster_state::{self, Change, ClusterState, Diff, Key, ObjectId, PodView, key};
use crate::runner::Controller;
use coracle_object::topology::ZONE;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointPort, EndpointSlice, ForNode, ForZone,
};
use std::time::Duration;

const MANAGER: &str = "endpointslice-controller.k8s.io";
/// Maximum number of endpoints in a slice (upstream's default).
pub const ENDPOINTS_MAX: usize = 100;

pub struct EndpointSlices;

impl Controller for EndpointSlices {
    fn name(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.services.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Service(diff) => diff.key().into_iter().collect(),
            Change::Pod(diff) => service_pods::services_for_pod(state, diff),
            Change::Slice(diff) => service_of_slice(diff, MANAGER),
            Change::Node(diff) if zone(diff.old.as_deref()) != zone(diff.new.as_deref()) => {
                state.services.iter().map(|s| key(&s.metadata)).collect()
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
            Some(service) if !is_ending(&service.metadata) => sync_service(state, service),
            _ => Plan::default(),
        }
    }
}

/// The Service of a slice of this manager.
pub fn service_of_slice(diff: &Diff<EndpointSlice>, manager: &str) -> Vec<Key> {
    let mut keys = Vec::new();
    for slice in [&diff.old, &diff.new].into_iter().flatten() {
        let labels = cluster_state::labels(&slice.metadata);
        if labels.get(MANAGED_BY).is_some_and(|by| by == manager)
            && let Some(name) = labels.get(SERVICE_NAME)
        {
            let namespace = slice.metadata.namespace.clone().unwrap_or_default();
            keys.push((namespace, name.clone()));
        }
    }
    keys.dedup();
    keys
}

fn zone(node: Option<&Node>) -> Option<String> {
    node?.metadata.labels.as_ref()?.get(ZONE).cloned()
}

fn sync_service(state: &ClusterState, service: &Service) -> Plan {
    let (Some(spec), Some(_)) = (&service.spec, cluster_state::service_selector(service)) else {
        return Plan::default();
    };
    let mut groups: Vec<Group> = Vec::new();
    for family in service_pods::families(service) {
        for (pod, address) in service_pods::pods(state, service, family, true) {
            let ports = ports(service, pod);
            let endpoint = endpoint(state, service, pod, address);
            let is_same = |group: &&mut Group| group.family == family && group.ports == ports;
            match groups.iter_mut().find(is_same) {
                Some(group) => group.endpoints.push(endpoint),
                None => groups.push(Group {
                    family,
                    ports,
                    endpoints: vec![endpoint],
                }),
            }
        }
    }
    let mut labels = cluster_state::labels(&service.metadata).clone();
    labels.remove(HEADLESS);
    if service_pods::is_headless(spec) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    let slot = SliceOwner::new::<Service>(&service.metadata, labels, MANAGER, ENDPOINTS_MAX);
    let target = Target::of::<Service>(&service.metadata);
    Plan::of(with_owner_check(target, distribute(state, &slot, groups)))
}

/// The Service's ports in this pod. A pod without any of them is still an endpoint, as upstream has it.
fn ports(service: &Service, pod: &PodView) -> Vec<EndpointPort> {
    let ports = service.spec.iter().flat_map(|s| s.ports.iter().flatten());
    let found = ports.filter_map(|port| {
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(service_pods::port(pod, port)?),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            app_protocol: port.app_protocol.clone(),
        })
    });
    found.collect()
}

fn endpoint(state: &ClusterState, service: &Service, pod: &PodView, address: &str) -> Endpoint {
    let publish = service
        .spec
        .as_ref()
        .and_then(|s| s.publish_not_ready_addresses)
        .unwrap_or(false);
    let (serving, terminating) = (pod.is_ready(), pod.is_terminating());
    let node = pod.spec.node_name.clone();
    let placed = node
        .as_ref()
        .and_then(|name| state.nodes.get(&(String::new(), name.clone())));
    let (ready, zone) = (
        publish || (serving && !terminating),
        zone(placed.map(AsRef::as_ref)),
    );
    Endpoint {
        hints: hints(service, node.as_ref(), zone.as_ref()).filter(|_| ready),
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: service_pods::hostname(pod, service),
        zone,
        node_name: node,
        target_ref: Some(service_pods::reference(pod)),
        ..Endpoint::default()
    }
}

/// Topology hints from the Service's `trafficDistribution` (upstream's `trafficdist`), or its older annotations.
fn hints(service: &Service, node: Option<&String>, zone: Option<&String>) -> Option<EndpointHints> {
    let spec = service.spec.as_ref()?;
    let annotations = [
        "service.kubernetes.io/topology-aware-hints",
        "service.kubernetes.io/topology-mode",
    ];
    let mode = annotations
        .iter()
        .find_map(|name| service.metadata.annotations.as_ref()?.get(*name));
    let by_annotation = mode
        .filter(|mode| mode.eq_ignore_ascii_case("auto"))
        .map(|_| "PreferSameZone");
    let by_node = match by_annotation.or(spec.traffic_distribution.as_deref())? {
        "PreferSameNode" => true,
        "PreferClose" | "PreferSameZone" => false,
        _ => return None,
    };
    let node = node.filter(|_| by_node).cloned();
    let hints = EndpointHints {
        for_nodes: node.map(|name| vec![ForNode { name }]),
        for_zones: zone.cloned().map(|name| vec![ForZone { name }]),
    };
    (hints != EndpointHints::default()).then_some(hints)
}
