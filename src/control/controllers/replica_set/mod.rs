//! ReplicaSets and ReplicationControllers: keep a number of identical pods running. Both kinds share one
//! implementation.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/>
//!
//! Invariants: only existing pods count, not requested ones. An owner that is being deleted creates and deletes no
//! pods. ReplicaSets of one Deployment are considered together when pods are selected for deletion, so that the rest
//! stay spread over nodes.

mod deletion_order;
mod kind;
mod pods;
mod status;
#[cfg(test)]
mod tests;

pub use kind::{ReplicaKind, ReplicaSets, ReplicationControllers};
pub use pods::delete_pods;

use super::action::{Action, Plan, Target};
use super::cluster_state::{Change, ClusterState, Diff, Key, ObjectId, PodView, controller};
use super::owner_references;
use super::runner::Controller;
use jiff::Timestamp;
use std::marker::PhantomData;
use std::sync::Arc;

/// Pods created or deleted in one plan (upstream's burst). The next plan handles the rest.
const BURST_MAX: usize = 500;

/// The controller for one of the two kinds.
pub struct ReplicaController<K>(pub PhantomData<fn() -> K>);

impl<K> ReplicaController<K> {
    pub fn new() -> ReplicaController<K> {
        ReplicaController(PhantomData)
    }
}

impl<K: ReplicaKind> Controller for ReplicaController<K> {
    fn name(&self) -> &'static str {
        K::CONTROLLER
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        K::table(state).identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Pod(diff) => owners_of_pod::<K>(state, diff),
            other => K::changed(other).into_iter().collect(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        match K::table(state).get(key) {
            Some(object) => reconcile::<K>(state, object, now),
            None => Plan::default(),
        }
    }
}

/// The pod's owner. For a pod without one: all sets that could adopt it.
fn owners_of_pod<K: ReplicaKind>(state: &ClusterState, diff: &Diff<PodView>) -> Vec<Key> {
    let mut keys = diff.controllers(K::KIND);
    let Some(pod) = &diff.new else { return keys };
    if controller(&pod.metadata).is_some() {
        return keys;
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for object in K::table(state).in_namespace(namespace) {
        let fits = owner_references::selector(&object.selector());
        if fits.is_some_and(|s| !s.is_empty() && s.matches(pod.labels())) {
            keys.push(super::cluster_state::key(object.metadata()));
        }
    }
    keys
}

fn reconcile<K: ReplicaKind>(state: &ClusterState, object: &Arc<K>, now: Timestamp) -> Plan {
    let set = match K::to_replica_set(object) {
        Ok(set) => set,
        Err(error) => return Plan::undecodable(&Target::of::<K>(object.metadata()), &error),
    };
    let spec = &set.spec;
    let Some(selector) = owner_references::selector(&spec.selector) else {
        return Plan::default();
    };
    let candidates = owner_references::candidates(&state.pods, &set.metadata, &selector);
    let claim = owner_references::claim(
        object.as_ref(),
        &selector,
        candidates.filter(|pod| !pod.is_finished()),
    );
    if !claim.actions.is_empty() {
        // The results of these writes trigger the next reconcile, which then has correct counts.
        return Plan::of(claim.actions);
    }
    let (active, ending): (Vec<_>, Vec<_>) =
        claim.owned.into_iter().partition(|pod| pod.is_active());
    let target = Target::of::<K>(&set.metadata);
    let desired = usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or(0);
    let is_ending = set.metadata.deletion_timestamp.is_some();

    let mut plan = Plan::default();
    let delays = state.replacements.of(&set.metadata, &mut plan);
    let due = desired.saturating_sub(active.len() + delays.waiting(""));
    let work = match desired.cmp(&active.len()) {
        _ if is_ending => PodChange::Nothing,
        std::cmp::Ordering::Greater if due > 0 => PodChange::Create(due.min(BURST_MAX)),
        std::cmp::Ordering::Less => PodChange::Delete((active.len() - desired).min(BURST_MAX)),
        _ => PodChange::Nothing,
    };

    let was = set.status.clone().unwrap_or_default();
    let mut is = status::of(
        &set,
        &active,
        K::COUNTS_TERMINATING.then_some(ending.len()),
        work == PodChange::Nothing,
        now,
        &mut plan,
    );
    delays.set_condition(&mut is.conditions, status::FAILURE, now);
    // While pods are created or deleted, do not write the status yet: each of them triggers another reconcile. An
    // exception is a set with failures, which may not make progress.
    let is_stuck = status::failure(&was).is_some();
    if status::differ(&was, &is) && (work == PodChange::Nothing || is_stuck) {
        plan.actions.push(Action::SetStatus {
            target: target.clone(),
            resource_version: set.metadata.resource_version.clone(),
            status: serde_json::json!(is),
        });
    }
    let (steps, reason) = match work {
        PodChange::Nothing => return plan,
        PodChange::Create(count) => (pods::create_pods::<K>(&set, &target, count), "FailedCreate"),
        PodChange::Delete(count) => {
            let related = pods_of_same_owner(state, &set.metadata, &active);
            let chosen = deletion_order::select_for_deletion(active, &related, count, now);
            (pods::delete_pods(&target, &chosen), "FailedDelete")
        }
    };
    let mut failed = Vec::new();
    if !is_stuck {
        failed.push(status::failure_patch(&target, &is, reason, now));
    }
    plan.actions.push(Action::WithFollowUp {
        action: Box::new(Action::Batch(steps)),
        on_success: Vec::new(),
        on_failure: failed,
    });
    plan
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PodChange {
    Nothing,
    Create(usize),
    Delete(usize),
}

/// Active pods of all sets with the same owner, which should be spread over nodes together.
fn pods_of_same_owner(
    state: &ClusterState,
    meta: &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta,
    own: &[Arc<PodView>],
) -> Vec<Arc<PodView>> {
    let Some(owner) = controller(meta) else {
        return own.to_vec();
    };
    let siblings = state.replica_sets.owned_by(&owner.uid);
    let uids = siblings.filter_map(|set| set.metadata.uid.as_deref());
    uids.flat_map(|uid| state.pods.owned_by(uid))
        .filter(|pod| pod.is_active())
        .cloned()
        .collect()
}
