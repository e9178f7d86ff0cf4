//! Tells a failure, which a pod's replacement may repeat, from a deletion, a drain, a stop, a shutdown or a failover.

use super::Series;
use crate::cluster_state::PodView;
use coracle_client::status_texts::PodFailure;
use coracle_records::compose_control::Stop;
use k8s_openapi::api::core::v1::{Node, PodCondition, Taint};
use std::time::Duration;

/// A pod that is evicted this soon has come to a node that was tainted already. A failover takes longer.
const EVICTED_ON_ARRIVAL: Duration = Duration::from_secs(3);
/// The part of a pod's message that its workload's condition repeats.
const MESSAGE_BYTES_MAX: usize = 512;

/// Whether a pod that has just stopped being active begins or continues a series of failures.
pub fn is_failure(pod: &PodView) -> bool {
    let is_shut_down =
        pod.status.reason.as_deref() == Some("Terminated") || Stop::of(&pod.metadata).is_some();
    eviction(pod).is_some() || pod.phase() == "Failed" && !pod.is_terminating() && !is_shut_down
}

/// Whether a replacement has run until its node was lost or tainted, and the pod before it did not end so on that node.
pub fn is_failover(pod: &PodView, lifetime: Duration, previous: &Series) -> bool {
    let has_run = pod.phase() != "Pending"
        && pod.status.start_time.is_some()
        && lifetime >= EVICTED_ON_ARRIVAL;
    let repeats = previous.was_evicted && pod.spec.node_name.as_ref() == Some(&previous.node);
    eviction(pod).is_some() && has_run && !repeats
}

/// The condition of a pod that is deleted because its node is tainted or does not exist.
pub fn eviction(pod: &PodView) -> Option<PodCondition> {
    let condition = pod
        .condition("DisruptionTarget")
        .filter(|condition| condition.is_true())?
        .to_pod_condition();
    matches!(
        condition.reason.as_deref(),
        Some("DeletionByTaintManager" | "DeletionByPodGC")
    )
    .then_some(condition)
}

/// Why the pod was rejected or evicted. `None` if only its containers failed.
pub fn describe(pod: &PodView) -> Option<String> {
    let eviction = eviction(pod);
    let (reason, message) = match &eviction {
        Some(condition) => (&condition.reason, &condition.message),
        None => (&pod.status.reason, &pod.status.message),
    };

    let message = message.as_deref().unwrap_or_default();
    let failure = PodFailure {
        reason: reason.as_deref()?,
        node: pod.spec.node_name.as_deref()?,
        message: message.get(..message.floor_char_boundary(MESSAGE_BYTES_MAX))?,
    };
    Some(failure.to_string())
}

/// Whether the node has lost a taint, has other labels or resources, or was rebooted or upgraded.
pub fn may_be_mended(old: &Node, new: &Node) -> bool {
    fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
        node.spec
            .iter()
            .flat_map(|spec| spec.taints.iter().flatten())
    }

    let statuses = old.status.as_ref().zip(new.status.as_ref());
    taints(old)
        .any(|taint| !taints(new).any(|kept| kept.key == taint.key && kept.effect == taint.effect))
        || old.metadata.labels != new.metadata.labels
        || statuses.is_some_and(|(old, new)| {
            old.allocatable != new.allocatable || old.node_info != new.node_info
        })
}
