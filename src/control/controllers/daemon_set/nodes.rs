//! Decides which nodes need a pod of a DaemonSet, and maps its pods to nodes.

use crate::cluster_state::{ClusterState, PodView};
use coracle_object::placement::{daemon_tolerations, should_run_on};
use k8s_openapi::api::apps::v1::DaemonSet;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One node and the set's pods on it.
#[derive(Debug, Default)]
pub struct DaemonNode {
    /// The node should have a pod.
    pub should_run: bool,
    /// An existing pod may keep running here.
    pub should_continue: bool,
    pub is_unreachable: bool,
    /// The set's pods on this node: scheduled ones first, then by age, oldest first.
    pub pods: Vec<Arc<PodView>>,
}

/// By node name.
#[derive(Debug, Default)]
pub struct DaemonNodes {
    pub nodes: BTreeMap<String, DaemonNode>,
    /// Unscheduled pods whose node does not exist.
    pub stray: Vec<Arc<PodView>>,
}

impl DaemonNodes {
    pub fn pods(&self) -> impl Iterator<Item = &Arc<PodView>> {
        let placed = self.nodes.values().flat_map(|node| &node.pods);
        placed.chain(&self.stray)
    }

    /// Number of nodes that should have a pod.
    pub fn desired(&self) -> i32 {
        let count = self.nodes.values().filter(|node| node.should_run).count();
        i32::try_from(count).unwrap_or(i32::MAX)
    }
}

pub fn daemon_nodes(state: &ClusterState, set: &DaemonSet, pods: &[Arc<PodView>]) -> DaemonNodes {
    let spec = set.spec.template.spec.clone().unwrap_or_default();
    let tolerations = daemon_tolerations(&spec);
    let mut nodes = DaemonNodes::default();
    for node in state.nodes.iter() {
        let (runs, stays) = should_run_on(&spec, &tolerations, node);
        let name = node.metadata.name.clone().unwrap_or_default();
        let pods = Vec::new();
        let mut taints = node
            .spec
            .iter()
            .flat_map(|spec| spec.taints.iter().flatten());
        nodes.nodes.insert(
            name,
            DaemonNode {
                should_run: runs,
                should_continue: stays,
                is_unreachable: taints.any(|taint| taint.key == "node.kubernetes.io/unreachable"),
                pods,
            },
        );
    }
    for pod in pods {
        let bound = pod.spec.node_name.as_ref().filter(|n| !n.is_empty());
        let name = bound.or(pod.spec.affinity.pinned_node.as_ref());
        match name.and_then(|name| nodes.nodes.get_mut(name)) {
            Some(daemon_node) => daemon_node.pods.push(pod.clone()),
            // Pods bound to a missing node are deleted by the pod garbage collector.
            None if bound.is_none() && name.is_some() => nodes.stray.push(pod.clone()),
            None => {}
        }
    }
    for daemon_node in nodes.nodes.values_mut() {
        daemon_node.pods.sort_by(|a, b| order(a).cmp(&order(b)));
    }
    nodes
}

fn order(pod: &PodView) -> (Reverse<bool>, Option<jiff::Timestamp>, &str) {
    let is_bound = pod.spec.node_name.as_ref().is_some_and(|n| !n.is_empty());
    let created = pod.metadata.creation_timestamp.as_ref().map(|at| at.0);
    (
        Reverse(is_bound),
        created,
        pod.metadata.name.as_deref().unwrap_or_default(),
    )
}
