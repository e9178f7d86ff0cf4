//! Decides which pods to delete first on scale-down.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/#scaling-a-replicaset>

use crate::cluster_state::{ContainerStatusView, PodView};
use coracle_object::pod::ContainerSpec;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// <https://kubernetes.io/docs/reference/labels-annotations-taints/#pod-deletion-cost>
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The `count` pods to delete first. `related` are the pods to consider for the number of pods per node.
pub fn select_for_deletion(
    mut pods: Vec<Arc<PodView>>,
    related: &[Arc<PodView>],
    count: usize,
    now: Timestamp,
) -> Vec<Arc<PodView>> {
    let mut crowd: BTreeMap<&str, usize> = BTreeMap::new();
    for pod in related {
        if let Some(node) = node(pod) {
            *crowd.entry(node).or_default() += 1;
        }
    }
    // Upstream's comparison of two pods is not transitive, and a sort with it could panic.
    pods.sort_by_cached_key(|pod| {
        let neighbours = node(pod).and_then(|n| crowd.get(n)).copied().unwrap_or(0);
        (
            node(pod).is_some(),
            phase(pod),
            pod.is_ready(),
            cost(pod),
            Reverse(neighbours),
            age_class(ready_since(pod).filter(|_| pod.is_ready()), now),
            Reverse(restarts(pod)),
            age_class(created(pod), now),
            pod.metadata.uid.clone(),
        )
    });
    pods.truncate(count);
    pods
}

fn node(pod: &PodView) -> Option<&str> {
    pod.spec.node_name.as_deref().filter(|n| !n.is_empty())
}

fn phase(pod: &PodView) -> u8 {
    match pod.phase() {
        "Pending" => 0,
        "Unknown" => 1,
        _ => 2,
    }
}

/// An invalid cost counts as 0.
fn cost(pod: &PodView) -> i32 {
    let annotations = pod.metadata.annotations.as_ref();
    annotations
        .and_then(|a| a.get(DELETION_COST))
        .and_then(|cost| cost.parse().ok())
        .unwrap_or(0)
}

/// The highest restart count of any container. Sidecars break ties.
fn restarts(pod: &PodView) -> (i32, i32) {
    let most = |statuses: &[ContainerStatusView], of: &dyn Fn(&str) -> bool| {
        let counted = statuses.iter().filter(|s| of(&s.name));
        counted.map(|s| s.restart_count).max().unwrap_or(0)
    };
    let sidecar = |name: &str| {
        let mut inits = pod.spec.init_containers.iter();
        inits.any(|c| c.name == name && c.is_sidecar())
    };
    (
        most(&pod.status.container_statuses, &|_| true),
        most(&pod.status.init_container_statuses, &sidecar),
    )
}

fn ready_since(pod: &PodView) -> Option<Timestamp> {
    let since = pod.condition("Ready")?.last_transition_time.as_ref()?;
    Some(since.0)
}

fn created(pod: &PodView) -> Option<Timestamp> {
    let Time(at) = pod.metadata.creation_timestamp.as_ref()?;
    Some(*at)
}

/// Younger pods first, by the logarithm of their age. Among pods of similar age the uid decides, so that they do not
/// all come from one failure domain (KEP 2185). Pods without a time count as youngest.
fn age_class(since: Option<Timestamp>, now: Timestamp) -> Option<u32> {
    now.duration_since(since?).as_nanos().checked_ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_choice_does_not_depend_on_the_order_of_the_pods() {
        let pod = |number: usize| {
            let since = format!("2026-01-01T00:00:0{}Z", number % 2);
            let pod = json!({"metadata": {"uid": (number * 37 % 101).to_string()}, "status": {
                "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}],
                "containerStatuses": [{"name": "a", "restartCount": number}]}});
            Arc::new(serde_json::from_str::<PodView>(&pod.to_string()).unwrap())
        };
        let mut pods: Vec<_> = (0..60).map(pod).collect();
        for _ in 0..pods.len() {
            pods.rotate_left(1);
            let chosen = select_for_deletion(
                pods.clone(),
                &[],
                3,
                "2026-01-02T00:00:00Z".parse().unwrap(),
            );
            let counts: Vec<i32> = chosen.iter().map(|pod| restarts(pod).0).collect();
            assert_eq!(counts, [59, 58, 57]);
        }
    }
}
