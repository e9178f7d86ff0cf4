//! Pods and nodes for tests.
use super::cluster::{Cluster, TrackedPod};
use super::pod_and_node_info::{NodeInfo, PodInfo};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use std::sync::Arc;

/// A node with capacity for ten pods, its name as hostname, and `change` merged in.
pub fn node(name: &str, change: &Value) -> Node {
    let mut node = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"allocatable": {"cpu": "4", "memory": "4Gi", "pods": "10"}},
    });
    json_patch::merge(&mut node, change);
    serde_json::from_value(node).unwrap()
}

/// A node in a zone.
pub fn zoned(name: &str, zone: &str) -> Node {
    node(
        name,
        &json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}}),
    )
}

/// A pod in namespace `n`, with its name as uid, and `change` merged in.
pub fn pod(name: &str, change: &Value) -> Pod {
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "n", "uid": name},
        "spec": {"containers": [{"name": "c"}]},
    });
    json_patch::merge(&mut pod, change);
    serde_json::from_value(pod).unwrap()
}

/// A pod with the label `app`, on a node or unscheduled.
pub fn labelled(name: &str, app: &str, on: Option<&str>) -> Pod {
    pod(
        name,
        &json!({"metadata": {"labels": {"app": app}}, "spec": {"nodeName": on}}),
    )
}

/// A spread constraint for pods of `app`.
pub fn spread(app: &str, key: &str, change: &Value) -> Value {
    let mut constraint = json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": app}}});
    json_patch::merge(&mut constraint, change);
    constraint
}

/// An affinity term for pods of `app`.
pub fn term(app: &str, key: &str) -> Value {
    json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}})
}

/// `spec.affinity` with required terms of `podAffinity` or `podAntiAffinity`.
pub fn required(sort: &str, terms: &[Value]) -> Value {
    json!({"spec": {"affinity": {sort: {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}})
}

/// The same with preferred terms.
pub fn preferred(sort: &str, weight: i32, term: &Value) -> Value {
    json!({"spec": {"affinity": {sort: {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": weight, "podAffinityTerm": term}]}}}})
}

/// Merges both changes.
pub fn both(a: &Value, b: &Value) -> Value {
    let mut merged = a.clone();
    json_patch::merge(&mut merged, b);
    merged
}

/// A cluster of these nodes, with these pods on the nodes they name.
pub fn cluster(nodes: Vec<Node>, pods: Vec<Pod>) -> Cluster {
    let mut cluster = Cluster::default();
    for node in nodes {
        cluster.set_node(Arc::new(NodeInfo::read(node)));
    }
    for pod in pods {
        let tracked = track(&mut cluster, pod);
        if let Some(name) = &tracked.pod.node {
            cluster.add_pod(&tracked, name);
        }
    }
    cluster.order();
    cluster
}

/// Tracks a pod, with its counters.
pub fn track(cluster: &mut Cluster, pod: Pod) -> Arc<TrackedPod> {
    let pod = Arc::new(PodInfo::read(pod));
    let footing = cluster.counts.acquire(&pod);
    Arc::new(TrackedPod {
        pod,
        counters: footing,
    })
}
