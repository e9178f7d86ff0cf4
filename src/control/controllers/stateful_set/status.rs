//! The status of a StatefulSet.

use super::{ordinals, pods};
use crate::action::Plan;
use crate::cluster_state::PodView;
use crate::controller_revisions;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetStatus};
use std::sync::Arc;

/// Number of pods for which `is_so` is true.
fn count(pods: &[Arc<PodView>], is_so: impl Fn(&PodView) -> bool) -> i32 {
    let those = pods.iter().filter(|pod| is_so(pod)).count();
    i32::try_from(those).unwrap_or(i32::MAX)
}

/// The desired status. Requeues the set for pods that become available later.
pub fn of(
    set: &StatefulSet,
    all: &[Arc<PodView>],
    current: &ControllerRevision,
    update: &ControllerRevision,
    now: Timestamp,
    plan: &mut Plan,
) -> StatefulSetStatus {
    let old = set.status.clone().unwrap_or_default();
    let wait = set.spec.min_ready_seconds.unwrap_or(0);
    let is_available = |pod: &PodView| pods::is_ready(pod) && pod.available(wait, now).is_ok();
    for pod in all.iter().filter(|pod| pods::is_ready(pod)) {
        if let Err(Some(at)) = pod.available(wait, now) {
            crate::clock::requeue_at(plan, at, now);
        }
    }
    let of = |revision: &ControllerRevision| {
        let name = controller_revisions::name(revision);
        count(all, |p| !p.is_terminating() && pods::revision(p) == name)
    };
    let mut status = StatefulSetStatus {
        available_replicas: Some(count(all, is_available)),
        collision_count: Some(old.collision_count.unwrap_or(0)),
        conditions: old.conditions,
        current_replicas: Some(of(current)),
        current_revision: Some(controller_revisions::name(current).to_owned()),
        observed_generation: set.metadata.generation,
        ready_replicas: Some(count(all, pods::is_ready)),
        replicas: count(all, |_| true),
        update_revision: Some(controller_revisions::name(update).to_owned()),
        updated_replicas: Some(of(update)),
    };
    if is_complete(set, &status) {
        status.current_replicas = status.updated_replicas;
        status.current_revision = status.update_revision.clone();
    }
    status
}

/// Whether every pod is ready and uses the newest template, so that the update revision becomes the current one.
fn is_complete(set: &StatefulSet, status: &StatefulSetStatus) -> bool {
    let (_, desired) = ordinals(set);
    super::rolling_update::is_rolling(set)
        && status.replicas == desired
        && status.updated_replicas == Some(desired)
        && status.ready_replicas == Some(desired)
}

/// Whether the statuses differ. Zero and absent are equal.
pub fn differ(a: &StatefulSetStatus, b: &StatefulSetStatus) -> bool {
    let plain = |status: &StatefulSetStatus| {
        let some = |n: Option<i32>| n.filter(|n| *n != 0);
        StatefulSetStatus {
            available_replicas: some(status.available_replicas),
            collision_count: some(status.collision_count),
            conditions: status.conditions.clone().filter(|c| !c.is_empty()),
            current_replicas: some(status.current_replicas),
            current_revision: status.current_revision.clone(),
            observed_generation: status.observed_generation,
            ready_replicas: some(status.ready_replicas),
            replicas: status.replicas,
            update_revision: status.update_revision.clone(),
            updated_replicas: some(status.updated_replicas),
        }
    };
    plain(a) != plain(b)
}
