//! StatefulSets: pods with stable names, storage and order.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/>
//!
//! Invariants: an ordinal never has two pods, because the pod's name contains the ordinal. With ordered management, a
//! pod is only changed if all pods before it are available. A set that is being deleted creates and deletes no pods.
//! Claims are not deleted here, but by the garbage collector when their owner is gone.

mod claims;
mod identity;
mod plan;
mod pods;
mod rolling_update;
mod status;
#[cfg(test)]
mod tests;

use super::action::Plan;
use super::cluster_state::{self, Change, ClusterState, Key, ObjectId, PodView, controller, key};
use super::controller_revisions;
use super::owner_references;
use super::runner::Controller;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::sync::Arc;

pub struct StatefulSets;

impl Controller for StatefulSets {
    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.stateful_sets.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::StatefulSet(diff) => diff.key().into_iter().collect(),
            Change::Pod(diff) => {
                let mut keys = diff.controllers("StatefulSet");
                // Whoever owns the pod, its name may block a pod of a StatefulSet.
                let named = diff.latest().and_then(|pod| set_of(state, &pod.metadata));
                keys.extend(named);
                keys
            }
            Change::Revision(diff) => {
                let mut keys = diff.controllers("StatefulSet");
                if let Some(revision) = &diff.new
                    && controller(&revision.metadata).is_none()
                {
                    keys.extend(possible_owners(state, &revision.metadata));
                }
                keys
            }
            Change::Claim(diff) => {
                let claim = diff.latest();
                claim.map_or_else(Vec::new, |c| sets_using_claim(state, &c.metadata))
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        match state.stateful_sets.get(key) {
            Some(set) => reconcile(state, set, now),
            None => Plan::default(),
        }
    }
}

/// The StatefulSet that a pod of this name would belong to.
fn set_of(state: &ClusterState, pod: &ObjectMeta) -> Option<Key> {
    let (namespace, name) = key(pod);
    let (set, _) = identity::split_pod_name(&name)?;
    let key = (namespace, set.to_owned());
    state.stateful_sets.get(&key).map(|_| key)
}

fn possible_owners(state: &ClusterState, revision: &ObjectMeta) -> Vec<Key> {
    let namespace = revision.namespace.as_deref().unwrap_or_default();
    let sets = state.stateful_sets.in_namespace(namespace);
    sets.filter(|set| {
        owner_references::selector(&set.spec.selector)
            .is_some_and(|s| !s.is_empty() && s.matches(cluster_state::labels(revision)))
    })
    .map(|set| key(&set.metadata))
    .collect()
}

/// StatefulSets with a pod that uses a claim of this name.
fn sets_using_claim(state: &ClusterState, claim: &ObjectMeta) -> Vec<Key> {
    let (namespace, name) = key(claim);
    let Some((front, _)) = identity::split_pod_name(&name) else {
        return Vec::new();
    };
    let sets = state.stateful_sets.in_namespace(&namespace);
    sets.filter(|set| {
        let own = set.metadata.name.as_deref().unwrap_or_default();
        claims::templates(set).iter().any(|template| {
            let its = template.metadata.name.as_deref().unwrap_or_default();
            front.strip_prefix(its).and_then(|f| f.strip_prefix('-')) == Some(own)
        })
    })
    .map(|set| key(&set.metadata))
    .collect()
}

fn reconcile(state: &ClusterState, set: &Arc<StatefulSet>, now: Timestamp) -> Plan {
    let Some(selector) = owner_references::selector(&set.spec.selector) else {
        return Plan::default();
    };
    let name = set.metadata.name.as_deref().unwrap_or_default();
    let is_member = |pod: &Arc<PodView>| identity::ordinal(name, &pod.metadata).is_some();
    let candidates = owner_references::candidates(&state.pods, &set.metadata, &selector);
    let members = candidates.filter(|pod| is_member(pod));
    let pods = owner_references::claim(set.as_ref(), &selector, members);
    let history = controller_revisions::claim(state, set.as_ref(), &selector);
    let mut actions = pods.actions;
    actions.extend(history.actions);
    if set.metadata.deletion_timestamp.is_none() {
        actions.extend(release_misnamed(state, &set.metadata, is_member));
    }
    if !actions.is_empty() {
        return Plan::of(actions);
    }
    plan::plan(state, set, &pods.owned, &history.owned, now)
}

/// Releases pods whose name does not belong to the set.
fn release_misnamed<'a>(
    state: &'a ClusterState,
    set: &'a ObjectMeta,
    is_member: impl Fn(&Arc<PodView>) -> bool + 'a,
) -> impl Iterator<Item = super::action::Action> + 'a {
    let uid = set.uid.as_deref().unwrap_or_default();
    state
        .pods
        .owned_by(uid)
        .filter(move |pod| !is_member(pod))
        .map(move |pod| owner_references::release::<PodView>(&pod.metadata, uid))
}

/// The first ordinal and the number of replicas.
fn ordinals(set: &StatefulSet) -> (i32, i32) {
    let start = set.spec.ordinals.as_ref().and_then(|o| o.start);
    (start.unwrap_or(0), set.spec.replicas.unwrap_or(1).max(0))
}

fn is_in_range(set: &StatefulSet, ordinal: i32) -> bool {
    let (start, count) = ordinals(set);
    ordinal >= start && ordinal < start.saturating_add(count)
}
