//! Decides which nodes need a pod of a DaemonSet, and maps its pods to nodes.

use crate::cluster_state::{self, ClusterState, PodView};
use coracle_object::node_selector;
use coracle_object::taint::is_tolerated;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, PodSpec, Toleration};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Tolerations that every DaemonSet pod gets, so that it stays on nodes with problems.
/// <https://kubernetes.io/docs/concepts/workloads/controllers/daemonset/#taints-and-tolerations>
const DEFAULT_TOLERATIONS: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// Pods with host networking can also run before the pod network is ready.
const HOST_NETWORK_TOLERATION: (&str, &str) =
    ("node.kubernetes.io/network-unavailable", "NoSchedule");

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
    let tolerations = tolerations(&spec);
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

/// Whether the node's name, labels and taints allow a new pod. A DaemonSet's pods tolerate more than their template says.
pub fn may_run_on(spec: &PodSpec, is_daemon: bool, node: &Node) -> bool {
    let tolerations = if is_daemon {
        tolerations(spec)
    } else {
        spec.tolerations.clone().unwrap_or_default()
    };
    should_run_on(spec, &tolerations, node).0
}

/// Whether the node should run a pod, and whether an existing pod may continue (upstream's `nodeShouldRunDaemonPod`).
fn should_run_on(spec: &PodSpec, tolerations: &[Toleration], node: &Node) -> (bool, bool) {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let labels = cluster_state::labels(&node.metadata);
    let named = spec.node_name.as_deref().unwrap_or_default();
    let selected = spec.node_selector.iter().flatten();
    let mut selected = selected.into_iter();
    let affinity = spec
        .affinity
        .as_ref()
        .and_then(|a| a.node_affinity.as_ref());
    let required = affinity.and_then(|a| {
        a.required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    let is_selected = (named.is_empty() || named == name)
        && selected.all(|(key, value)| labels.get(key) == Some(value))
        && required.is_none_or(|selector| node_selector::matches(selector, name, labels));
    if !is_selected {
        return (false, false);
    }
    let taints = node.spec.iter().flat_map(|s| s.taints.iter().flatten());
    let minded: Vec<&str> = taints
        .filter(|taint| !is_tolerated(taint, tolerations))
        .map(|taint| taint.effect.as_str())
        .collect();
    let runs = !minded
        .iter()
        .any(|e| matches!(*e, "NoSchedule" | "NoExecute"));
    (runs, !minded.contains(&"NoExecute"))
}

/// The template's tolerations, and those added to every DaemonSet pod.
pub fn tolerations(spec: &PodSpec) -> Vec<Toleration> {
    let mut all = spec.tolerations.clone().unwrap_or_default();
    let network = Some(HOST_NETWORK_TOLERATION).filter(|_| spec.host_network == Some(true));
    for (key, effect) in DEFAULT_TOLERATIONS.into_iter().chain(network) {
        let toleration = Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        };
        let is_same = |t: &&mut Toleration| {
            let value = t.value.as_deref().unwrap_or_default();
            (&t.key, &t.operator, &t.effect, value)
                == (
                    &toleration.key,
                    &toleration.operator,
                    &toleration.effect,
                    "",
                )
        };
        match all.iter_mut().find(is_same) {
            Some(same) => *same = toleration,
            None => all.push(toleration),
        }
    }
    all
}
