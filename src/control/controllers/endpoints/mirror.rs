//! Mirrors Endpoints that users write, for Services without a selector, to EndpointSlices.
//! <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/#endpointslice-mirroring>

use super::distribute::{Group, SliceOwner, delete, distribute, existing_slices};
use super::slices::service_of_slice;
use super::{Labels, is_ending, with_owner_check};
use crate::action::{Plan, Target};
use crate::cluster_state::{self, Change, ClusterState, Key, ObjectId};
use crate::runner::Controller;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort};
use std::net::IpAddr;

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Maximum number of endpoints in a slice, and of mirrored endpoints of one subset (upstream's default).
const ENDPOINTS_MAX: usize = 1000;
/// Label on Endpoints that disables mirroring.
const SKIP_LABEL: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Annotation on Endpoints that serve as a leader election lock.
pub const LEADER_ANNOTATION: &str = "control-plane.alpha.kubernetes.io/leader";
/// Annotations that apply only to the Endpoints object and are not copied.
const OWN_ANNOTATIONS: [&str; 2] = [
    "endpoints.kubernetes.io/last-change-trigger-time",
    "kubectl.kubernetes.io/last-applied-configuration",
];

pub struct EndpointsMirror;

impl Controller for EndpointsMirror {
    fn name(&self) -> &'static str {
        "endpoint-slice-mirroring-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.endpoints.identify(key)
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Service(diff) => diff.key().into_iter().collect(),
            Change::Endpoints(diff) => diff.key().into_iter().collect(),
            Change::Slice(diff) => service_of_slice(diff, MANAGER),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let endpoints = state.endpoints.get(key);
        match endpoints.filter(|endpoints| is_mirrored(state, key, endpoints)) {
            Some(endpoints) if is_ending(&endpoints.metadata) => Plan::default(),
            Some(endpoints) => mirror_endpoints(state, endpoints),
            None => {
                let uid = endpoints.and_then(|e| e.metadata.uid.as_deref());
                let slices =
                    existing_slices(state, &key.0, &key.1, MANAGER, uid.unwrap_or_default());
                Plan::of(slices.iter().map(|slice| delete(slice)).collect())
            }
        }
    }
}

fn is_mirrored(state: &ClusterState, key: &Key, endpoints: &Endpoints) -> bool {
    let skip = cluster_state::labels(&endpoints.metadata).get(SKIP_LABEL);
    let annotations = endpoints.metadata.annotations.as_ref();
    let is_lock = annotations.is_some_and(|all| all.contains_key(LEADER_ANNOTATION));
    let free = |service: &std::sync::Arc<k8s_openapi::api::core::v1::Service>| {
        let spec = service.spec.as_ref();
        spec.and_then(|s| s.selector.as_ref())
            .is_none_or(|s| s.is_empty())
    };
    skip.is_none_or(|skip| skip != "true") && !is_lock && state.services.get(key).is_some_and(free)
}

fn mirror_endpoints(state: &ClusterState, endpoints: &Endpoints) -> Plan {
    let mut groups: Vec<Group> = Vec::new();
    for subset in endpoints.subsets.iter().flatten() {
        for family in ["IPv4", "IPv6"] {
            let found = subset_endpoints(subset, family);
            let ports = ports(subset);
            let same = |group: &&mut Group| group.family == family && group.ports == ports;
            match groups.iter_mut().find(same) {
                _ if found.is_empty() => {}
                Some(group) => group.endpoints.extend(found),
                None => groups.push(Group {
                    family,
                    ports,
                    endpoints: found,
                }),
            }
        }
    }
    let labels = cluster_state::labels(&endpoints.metadata).clone();
    let mut slot =
        SliceOwner::new::<Endpoints>(&endpoints.metadata, labels, MANAGER, ENDPOINTS_MAX);
    let annotations = endpoints.metadata.annotations.iter().flatten();
    let about_both = annotations.filter(|(name, _)| !OWN_ANNOTATIONS.contains(&name.as_str()));
    slot.annotations = about_both
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect::<Labels>();
    let target = Target::of::<Endpoints>(&endpoints.metadata);
    Plan::of(with_owner_check(target, distribute(state, &slot, groups)))
}

fn ports(subset: &EndpointSubset) -> Vec<EndpointPort> {
    let ports = subset.ports.iter().flatten();
    ports
        .map(|port| EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(port.port),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            app_protocol: port.app_protocol.clone(),
        })
        .collect()
}

fn subset_endpoints(subset: &EndpointSubset, family: &str) -> Vec<Endpoint> {
    let ready = subset.addresses.iter().flatten().map(|a| (a, true));
    let waiting = subset.not_ready_addresses.iter().flatten();
    let waiting = waiting.map(|a| (a, false));
    ready
        .chain(waiting)
        .filter(|(address, _)| match address.ip.parse() {
            Ok(IpAddr::V4(_)) => family == "IPv4",
            Ok(IpAddr::V6(_)) => family == "IPv6",
            Err(_) => false,
        })
        .take(ENDPOINTS_MAX)
        .map(|(address, ready)| endpoint(address, ready))
        .collect()
}

fn endpoint(address: &EndpointAddress, ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            ..EndpointConditions::default()
        }),
        hostname: address.hostname.clone().filter(|name| !name.is_empty()),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}
