//! The fields of a pod that matter to its Job.

use super::failure_policy;
use super::spec::Spec;
use crate::clock;
use crate::cluster_state::PodView;
use coracle_object::pod::ContainerSpec;
use jiff::Timestamp;
use std::cmp::Reverse;

/// Prevents the deletion of a pod until it has been counted.
/// <https://kubernetes.io/docs/concepts/workloads/controllers/job/#job-tracking-with-finalizers>
pub const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// An annotation and a label.
pub const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Annotation: the number of earlier failures of the pod's index.
pub const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation: earlier failures that the failure policy ignores.
pub const INDEX_IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Whether the pod has not been counted yet.
pub fn is_tracked(pod: &PodView) -> bool {
    let finalizers = pod.metadata.finalizers.iter().flatten();
    finalizers.into_iter().any(|f| f == FINALIZER)
}

pub fn uid(pod: &PodView) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

pub fn name(pod: &PodView) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

fn number(pod: &PodView, annotation: &str) -> Option<i32> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let value: i32 = annotations.get(annotation)?.parse().ok()?;
    (value >= 0).then_some(value)
}

pub fn index(pod: &PodView) -> Option<i32> {
    number(pod, INDEX)
}

/// The pod's index, if it is valid for the Job.
pub fn valid_index(spec: &Spec<'_>, pod: &PodView) -> Option<i32> {
    index(pod).filter(|index| *index < spec.completions.unwrap_or(0))
}

pub fn has_succeeded(pod: &PodView) -> bool {
    pod.phase() == "Succeeded"
}

/// Whether the pod counts as failed. A terminating pod does too, because it may never report a result, unless only
/// finished pods are replaced.
pub fn has_failed(spec: &Spec<'_>, pod: &PodView) -> bool {
    pod.phase() == "Failed"
        || !spec.replaces_only_failed && pod.is_terminating() && !has_succeeded(pod)
}

pub fn is_terminating(pod: &PodView) -> bool {
    pod.is_terminating() && !pod.is_finished()
}

/// Earlier failures of the pod's index: counted and ignored ones.
pub fn failures_before(pod: &PodView) -> (i32, i32) {
    let read = |annotation| number(pod, annotation).unwrap_or(0);
    (read(INDEX_FAILURES), read(INDEX_IGNORED))
}

/// The same numbers for the pod's replacement.
pub fn failures_after(spec: &Spec<'_>, pod: &PodView) -> (i32, i32) {
    let (counted, ignored) = failures_before(pod);
    if failure_policy::evaluate(spec, pod).counts() {
        (counted.saturating_add(1), ignored)
    } else {
        (counted, ignored.saturating_add(1))
    }
}

/// When the pod ended: from its containers, else its Ready condition, else its deletion, else its creation.
pub fn ended_at(pod: &PodView) -> Option<Timestamp> {
    containers_ended_at(pod)
        .or_else(|| {
            let ready = pod.condition("Ready").filter(|c| &*c.status == "False")?;
            ready.last_transition_time.as_ref().map(|at| at.0)
        })
        .or_else(|| {
            let deleted = pod.metadata.deletion_timestamp.as_ref()?;
            let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
            Some(clock::after(deleted.0, -grace))
        })
        .or_else(|| pod.metadata.creation_timestamp.as_ref().map(|at| at.0))
}

/// `None` while a container runs. Sidecars end after the others and count too.
fn containers_ended_at(pod: &PodView) -> Option<Timestamp> {
    let is_sidecar = |name: &str| {
        let mut all = pod.spec.init_containers.iter();
        all.any(|c| c.name == name && c.is_sidecar())
    };
    let sidecars = pod.status.init_container_statuses.iter();
    let sidecars = sidecars.filter(|status| is_sidecar(&status.name));
    let mut latest = None;
    for status in pod.status.container_statuses.iter().chain(sidecars) {
        let ended = status.state.terminated.as_ref()?;
        latest = latest.max(Some(ended.finished_at.as_ref()?.0));
    }
    latest
}

/// Sorts pods by progress, least first (upstream's `ActivePods`): unscheduled, pending, not ready, ready for a short
/// time, often restarted, young.
pub fn by_progress(pod: &PodView) -> impl Ord + use<> {
    let phase = match pod.phase() {
        "Pending" => 0,
        "Unknown" => 1,
        _ => 2,
    };
    let restarts = pod.status.container_statuses.iter();
    let restarts = restarts.map(|status| status.restart_count).max();
    let ready = pod.condition("Ready").filter(|ready| ready.is_true());
    let since = ready.and_then(|c| c.last_transition_time.as_ref());
    let created = pod.metadata.creation_timestamp.as_ref();
    (
        pod.spec.node_name.is_some(),
        phase,
        ready.is_some(),
        Reverse(since.map(|at| at.0)),
        Reverse(restarts),
        Reverse(created.map(|at| at.0)),
        pod.metadata.name.clone(),
    )
}
