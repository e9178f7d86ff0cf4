//! Keeps a service of a profile that has ended, such as a restore, from running again on another node.

use super::replica_set;
use crate::action::{Action, Target};
use crate::backups::annotation;
use crate::cluster_state::{ClusterState, PodView, controller, key};
use crate::node::{evict_at, no_execute_taints, readiness};
use coracle_records::compose::{HAS_PROFILE, PodOptions, Restart, STOPPED_REPLICAS};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

/// Whether the node is being drained, or has a taint that evicts pods.
pub fn may_evict(node: &Node) -> bool {
    is_cordoned(node) || no_execute_taints(node).next().is_some()
}

fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
}

/// Stops the service like `compose stop`, if its pod has ended and is about to be replaced.
pub fn stop_before_move(state: &ClusterState, pod: &PodView) -> Option<Action> {
    let node = state
        .nodes
        .get(&(String::new(), pod.spec.node_name.clone()?));
    // The status on a silent node is from before any eviction. A drain ends containers itself.
    let is_moving = match node {
        Some(node) if readiness(node) != "Unknown" => {
            let is_evicted = is_cordoned(node) || evict_at(state, pod, node).is_some();
            (is_evicted || readiness(node) == "False") && !ended_by_deletion(pod)
        }
        _ => true,
    };
    if !is_moving || pod.is_finished() || !has_ended(pod) {
        return None;
    }

    let owner = controller(&replica_set(state, pod)?.metadata)?;
    let packed = state
        .deployments
        .get(&(key(&pod.metadata).0, owner.name.clone()))?;
    let metadata = packed.unpack().ok()?.metadata;
    let replicas = packed.replicas.filter(|replicas| *replicas > 0)?;
    annotation(&metadata, HAS_PROFILE)?;

    // A person has started it again.
    let mut siblings = state.pods.owned_by(&controller(&pod.metadata)?.uid);
    if siblings
        .any(|other| other.spec.node_name.is_some() && other.is_active() && !has_ended(other))
    {
        return None;
    }

    Some(Action::PatchKeepingManagers {
        target: Target::of::<Deployment>(&metadata),
        resource_version: metadata.resource_version.clone(),
        patch: json!({
            "metadata": {"annotations": {STOPPED_REPLICAS: replicas.to_string()}},
            "spec": {"replicas": 0},
        }),
    })
}

fn ended_by_deletion(pod: &PodView) -> bool {
    let Some(deadline) = &pod.metadata.deletion_timestamp else {
        return false;
    };
    let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
    let began = deadline.0.as_second().saturating_sub(grace);

    let statuses = pod.status.container_statuses.iter();
    let mut ends = statuses.filter_map(|status| status.state.terminated.as_ref());
    ends.any(|end| {
        end.finished_at
            .as_ref()
            .is_none_or(|at| at.0.as_second() >= began)
    })
}

fn has_ended(pod: &PodView) -> bool {
    let Ok(Some(options)) = PodOptions::of(&pod.metadata) else {
        return false;
    };
    let mut containers = options.containers.iter();
    !options.containers.is_empty()
        && containers.all(|(name, container)| {
            let status = pod.container_status(name);
            container.restart == Restart::No
                && status.is_some_and(|status| status.state.terminated.is_some())
        })
}
