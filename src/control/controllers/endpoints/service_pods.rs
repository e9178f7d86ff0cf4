//! Selects the pods of a Service and resolves their ports.

use crate::cluster_state::{ClusterState, Diff, Key, PodView, key, service_selector};
use coracle_object::pod::ContainerSpec;
use k8s_openapi::api::core::v1::{
    ContainerPort, ObjectReference, Service, ServicePort, ServiceSpec,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

pub fn is_headless(spec: &ServiceSpec) -> bool {
    spec.cluster_ip.as_deref() == Some("None")
}

/// IP families of the Service, primary one first.
pub fn families(service: &Service) -> Vec<&'static str> {
    let requested = service.spec.as_ref().and_then(|s| s.ip_families.as_ref());
    let families = requested.into_iter().flatten();
    let families = families.map(|requested| if requested == "IPv6" { "IPv6" } else { "IPv4" });
    let families: Vec<_> = families.collect();
    if families.is_empty() {
        vec!["IPv4"]
    } else {
        families
    }
}

/// The Service's pods with an address in this family. Terminating pods are included on request.
pub fn pods<'a>(
    state: &'a ClusterState,
    service: &'a Service,
    family: &'a str,
    ending: bool,
) -> impl Iterator<Item = (&'a Arc<PodView>, &'a str)> {
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let pods = service_selector(service)
        .into_iter()
        .flat_map(move |labels| {
            let labels = labels
                .iter()
                .map(|(label, value)| (label.as_str(), value.as_str()));
            state.pods.with_labels(namespace, labels)
        });
    pods.filter(move |pod| !pod.has_ended() && (ending || !pod.is_terminating()))
        .filter_map(move |pod| Some((pod, address(pod, family)?)))
}

/// The pod's address in a family.
fn address<'a>(pod: &'a PodView, family: &str) -> Option<&'a str> {
    let others = pod.status.pod_ips.iter().map(|ip| ip.ip.as_str());
    let mut all = pod.status.pod_ip.as_deref().into_iter().chain(others);
    let is_ipv4 = family != "IPv6";
    all.find(|ip| ip.parse().is_ok_and(|ip: IpAddr| ip.is_ipv4() == is_ipv4))
}

/// The container port that a Service port maps to in this pod (upstream's `FindPort`).
pub fn port(pod: &PodView, port: &ServicePort) -> Option<i32> {
    let name = match &port.target_port {
        None => return Some(port.port),
        Some(IntOrString::Int(number)) => return Some(*number),
        Some(IntOrString::String(name)) => name,
    };
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    let fits = |p: &&ContainerPort| {
        p.name.as_ref() == Some(name) && p.protocol.as_deref().unwrap_or("TCP") == protocol
    };
    let sidecars = pod.spec.init_containers.iter();
    let sidecars = sidecars.filter(|c| c.is_sidecar());
    let containers = pod.spec.containers.iter().chain(sidecars);
    let found = containers.flat_map(|c| &c.ports).find(fits)?;
    Some(found.container_port)
}

pub fn reference(pod: &PodView) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".to_owned()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}

/// The pod's host name in the Service's domain, if it has one.
pub fn hostname(pod: &PodView, service: &Service) -> Option<String> {
    let hostname = pod.spec.hostname.clone().filter(|name| !name.is_empty())?;
    let subdomain = pod.spec.subdomain.as_deref().unwrap_or_default();
    (service.metadata.name.as_deref() == Some(subdomain)).then_some(hostname)
}

/// Services affected by a change of a pod.
pub fn services_for_pod(state: &ClusterState, diff: &Diff<PodView>) -> Vec<Key> {
    if let (Some(old), Some(new)) = (&diff.old, &diff.new)
        && endpoint_fields(old) == endpoint_fields(new)
    {
        return Vec::new();
    }
    let pods = [&diff.old, &diff.new].into_iter().flatten();
    let services = pods.flat_map(|pod| state.services.selecting(&pod.metadata));
    let keys: BTreeSet<Key> = services.map(|service| key(&service.metadata)).collect();
    keys.into_iter().collect()
}

/// The fields of a pod that affect endpoints and can change.
type EndpointFields<'a> = (
    [Option<&'a str>; 2],
    [bool; 3],
    &'a BTreeMap<String, String>,
    Option<&'a String>,
    Option<&'a String>,
);

fn endpoint_fields(pod: &PodView) -> EndpointFields<'_> {
    (
        [address(pod, "IPv4"), address(pod, "IPv6")],
        [pod.is_ready(), pod.is_terminating(), pod.has_ended()],
        pod.labels(),
        pod.spec.node_name.as_ref(),
        pod.metadata.uid.as_ref(),
    )
}
