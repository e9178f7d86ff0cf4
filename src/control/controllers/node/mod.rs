//! The node lifecycle: detects lost nodes and evicts their pods.
//! <https://kubernetes.io/docs/concepts/architecture/nodes/#node-controller>
//!
//! Each step works on what the previous one wrote: nodes without heartbeats get the condition `Unknown` (`health`),
//! conditions become taints (`taints`) at a rate that depends on the zone (`zones`), pods on lost nodes become not
//! ready (`pods`), and pods that do not tolerate the taints are evicted (`eviction`).
//!
//! Invariants: missing heartbeats are measured without wall clocks, neither the node's nor ours
//! (`cluster_state::heartbeats`). If no node is ready, no pod is evicted, because then this server is probably the one
//! that is disconnected.

mod eviction;
mod health;
mod pods;
mod taints;
#[cfg(test)]
mod tests;
mod zones;

pub use eviction::{TaintEviction, disruption_condition};
pub use health::NodeHealth;
pub use pods::PodsOfLostNodes;
pub use taints::NodeTaints;

use super::cluster_state::{ClusterState, Diff, Key, key};
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The node's condition of this type, if it has one.
pub fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}

/// The annotation of a node or pod that exempts it from failover; empty if there is none.
fn failover(metadata: &ObjectMeta) -> &str {
    let annotations = metadata.annotations.as_ref();
    annotations
        .and_then(|all| all.get(coracle_records::annotations::FAILOVER))
        .map_or("", String::as_str)
}

/// The status of the Ready condition: `True`, `False`, `Unknown`, or empty if the node never reported it.
pub fn readiness(node: &Node) -> &str {
    condition(node, "Ready").map_or("", |ready| ready.status.as_str())
}

/// Whether the node's readiness changed, or the node was added or removed.
pub fn readiness_changed(diff: &Diff<Node>) -> bool {
    let of =
        |node: &Option<std::sync::Arc<Node>>| node.as_ref().map(|node| readiness(node).to_owned());
    of(&diff.old) != of(&diff.new)
}

/// The pods bound to this node.
fn pods_of(state: &ClusterState, node: &str) -> Vec<Key> {
    let bound = state.pods.iter();
    bound
        .filter(|pod| pod.spec.node_name.as_deref() == Some(node))
        .map(|pod| key(&pod.metadata))
        .collect()
}

/// The node that the pod is bound to, if the node exists.
fn node_of<'a>(state: &'a ClusterState, pod: &Key) -> Option<&'a Node> {
    let name = state.pods.get(pod)?.spec.node_name.clone()?;
    state.nodes.get(&(String::new(), name)).map(AsRef::as_ref)
}
