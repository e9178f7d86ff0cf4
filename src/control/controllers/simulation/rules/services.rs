//! Rules for the endpoints and addresses of Services.

use super::named;
use crate::cluster_state::{ClusterState, key};
use crate::endpoints::{MANAGED_BY, SERVICE_NAME};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Label on Endpoints that are not mirrored.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
const MIRROR: &str = "endpointslicemirroring-controller.k8s.io";

fn slices<'a>(
    state: &'a ClusterState,
    namespace: &'a str,
    service: &'a str,
) -> impl Iterator<Item = &'a Arc<EndpointSlice>> {
    state.slices.in_namespace(namespace).filter(move |slice| {
        let labels = slice.metadata.labels.as_ref();
        labels.and_then(|l| l.get(SERVICE_NAME)).map(String::as_str) == Some(service)
    })
}

pub fn served(state: &ClusterState) -> Vec<String> {
    let violations = state.services.iter().filter_map(|service| {
        let selector = service.spec.as_ref()?.selector.as_ref()?;
        let (namespace, name) = key(&service.metadata);
        let mut pods: Vec<String> = state
            .pods
            .in_namespace(&namespace)
            .filter(|pod| selector.iter().all(|(k, v)| pod.labels().get(k) == Some(v)))
            .filter(|pod| pod.is_active() && pod.is_ready())
            .filter_map(|pod| pod.metadata.uid.clone())
            .collect();
        pods.sort();
        let mut sliced: Vec<String> = slices(state, &namespace, &name)
            .flat_map(|slice| slice.endpoints.iter().flatten())
            .filter(|e| e.conditions.as_ref().and_then(|c| c.ready) == Some(true))
            .filter_map(|e| e.target_ref.as_ref()?.uid.clone())
            .collect();
        sliced.sort();
        let listed = state.endpoints.get(&(namespace, name.clone()));
        let mut listed: Vec<String> = listed
            .iter()
            .flat_map(|e| e.subsets.iter().flatten())
            .flat_map(|subset| subset.addresses.iter().flatten())
            .filter_map(|address| address.target_ref.as_ref()?.uid.clone())
            .collect();
        listed.sort();
        (pods != sliced || pods != listed)
            .then(|| format!("{name}: pods {pods:?}, slices {sliced:?}, endpoints {listed:?}"))
    });
    violations.collect()
}

/// Each address belongs to one Service, and only Services of type LoadBalancer have any.
pub fn balanced(state: &ClusterState) -> Vec<String> {
    let mut held = BTreeMap::new();
    let mut violations = Vec::new();
    for service in state.services.iter() {
        let name = named(&service.metadata);
        let kind = service.spec.as_ref().and_then(|s| s.type_.as_deref());
        let status = service
            .status
            .as_ref()
            .and_then(|s| s.load_balancer.as_ref());
        let ingress = status.and_then(|balancer| balancer.ingress.as_deref());
        let addresses: Vec<&String> = ingress.into_iter().flatten().flat_map(|i| &i.ip).collect();
        if kind != Some("LoadBalancer") && !addresses.is_empty() {
            violations.push(format!("{name} is a {kind:?} and has {addresses:?}"));
        }
        if kind == Some("LoadBalancer") && addresses.is_empty() {
            violations.push(format!("{name} has no address"));
        }
        for address in addresses {
            if let Some(other) = held.insert(address, name.clone()) {
                violations.push(format!("{address} belongs to {other} and {name}"));
            }
        }
    }
    violations
}

/// Mirrored slices contain the addresses that users wrote, and exist only if the Service does.
pub fn mirrored(state: &ClusterState) -> Vec<String> {
    let is_mirror = |slice: &&Arc<EndpointSlice>| {
        let labels = slice.metadata.labels.as_ref();
        labels.and_then(|l| l.get(MANAGED_BY)).map(String::as_str) == Some(MIRROR)
    };
    let mut violations = Vec::new();
    for endpoints in state.endpoints.iter() {
        let (namespace, name) = key(&endpoints.metadata);
        let labels = endpoints.metadata.labels.as_ref();
        let skips = labels.is_some_and(|l| l.contains_key(SKIP));
        let is_free = state
            .services
            .get(&key(&endpoints.metadata))
            .is_some_and(|s| s.spec.as_ref().is_some_and(|s| s.selector.is_none()));
        let subsets = endpoints.subsets.iter().flatten();
        let mut expected: Vec<(String, bool)> = subsets
            .flat_map(|s| {
                let ready = s.addresses.iter().flatten().map(|a| (a.ip.clone(), true));
                let waiting = s.not_ready_addresses.iter().flatten();
                ready.chain(waiting.map(|a| (a.ip.clone(), false)))
            })
            .filter(|_| is_free && !skips)
            .collect();
        expected.sort();
        let mut found: Vec<(String, bool)> = slices(state, &namespace, &name)
            .filter(is_mirror)
            .flat_map(|slice| slice.endpoints.iter().flatten())
            .flat_map(|e| {
                let ready = e.conditions.as_ref().and_then(|c| c.ready) == Some(true);
                e.addresses.iter().map(move |ip| (ip.clone(), ready))
            })
            .collect();
        found.sort();
        if expected != found {
            violations.push(format!("{name}: {expected:?}, mirrored {found:?}"));
        }
    }
    let alone = |slice: &&Arc<EndpointSlice>| {
        let (namespace, _) = key(&slice.metadata);
        let labels = slice.metadata.labels.as_ref();
        let name = labels.and_then(|l| l.get(SERVICE_NAME)).cloned();
        state
            .endpoints
            .get(&(namespace, name.unwrap_or_default()))
            .is_none()
    };
    let alone = state.slices.iter().filter(is_mirror).filter(alone);
    violations.extend(alone.map(|slice| format!("{} mirrors nothing", named(&slice.metadata))));
    violations
}
