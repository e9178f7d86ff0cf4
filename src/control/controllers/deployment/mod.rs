//! Deployments: one ReplicaSet for each version of the pod template, and rollouts from one to the next.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/deployment/>
//!
//! A plan creates and scales ReplicaSets, deletes the oldest, and writes the status. Pods are left to the ReplicaSet
//! controller. Invariants: a plan writes each ReplicaSet at most once. An earlier template reuses its ReplicaSet:
//! templates are compared by content, not by hash.

mod conditions;
mod new_replica_set;
mod plan;
mod replica_sets;
mod revisions;
mod rolling;
mod scaling;
mod status;
mod template;
#[cfg(test)]
mod tests;

pub use conditions::seconds;
pub use replica_sets::int_or_percent;
pub use template::{has_template, hash};

use super::action::{Action, Plan, Target};
use super::cluster_state::{self, Change, ClusterState, Key, ObjectId, controller, key};
use super::owner_references;
use super::runner::Controller;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::json;

pub struct Deployments;

impl Controller for Deployments {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.deployments.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Deployment(diff) => diff.key().into_iter().collect(),
            Change::ReplicaSet(diff) => {
                let mut keys = diff.controllers("Deployment");
                if let Some(set) = &diff.new
                    && controller(&set.metadata).is_none()
                {
                    keys.extend(possible_owners(state, set));
                }
                // The ReplicaSet may have the name that a Deployment needs for a new one.
                keys
            }
            // The Recreate strategy waits until the last pod is gone.
            Change::Pod(diff) => {
                let left = diff.new.as_ref().is_some_and(|pod| !pod.is_finished());
                if left {
                    return Vec::new();
                }
                let sets = diff.controllers("ReplicaSet");
                let sets = sets.iter().filter_map(|key| state.replica_sets.get(key));
                sets.filter_map(|set| {
                    let owner = controller(&set.metadata).filter(|o| o.kind == "Deployment")?;
                    Some((key(&set.metadata).0, owner.name.clone()))
                })
                .collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        match state.deployments.get(key) {
            Some(packed) => match packed.unpack() {
                Ok(deployment) => reconcile(state, &deployment, now),
                Err(error) => {
                    Plan::undecodable(&Target::of::<Deployment>(&packed.identity), &error)
                }
            },
            None => Plan::default(),
        }
    }
}

/// Deployments that could adopt the ReplicaSet.
fn possible_owners(state: &ClusterState, set: &ReplicaSet) -> Vec<Key> {
    let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
    let all = state.deployments.in_namespace(namespace);
    all.filter(|deployment| {
        // Its reconcile reports an error.
        deployment.selector().ok().is_none_or(|selector| {
            owner_references::selector(&selector)
                .is_some_and(|s| !s.is_empty() && s.matches(cluster_state::labels(&set.metadata)))
        })
    })
    .map(|deployment| key(&deployment.identity))
    .collect()
}

fn reconcile(state: &ClusterState, deployment: &Deployment, now: Timestamp) -> Plan {
    let spec = &deployment.spec;
    let Some(selector) = owner_references::selector(&spec.selector) else {
        return Plan::default();
    };
    if spec.selector == LabelSelector::default() || selector.is_empty() {
        return reject_empty_selector(deployment);
    }
    let sets = owner_references::candidates(&state.replica_sets, &deployment.metadata, &selector);
    let claim = owner_references::claim(deployment, &selector, sets);
    if !claim.actions.is_empty() {
        return Plan::of(claim.actions);
    }
    plan::plan(state, deployment, spec, claim.owned, now)
}

/// An empty selector would select every ReplicaSet. Records an event, once per generation.
fn reject_empty_selector(deployment: &Deployment) -> Plan {
    let status = deployment.status.clone().unwrap_or_default();
    let generation = deployment.metadata.generation;
    if status.observed_generation >= generation {
        return Plan::default();
    }
    let target = Target::of::<Deployment>(&deployment.metadata);
    Plan::of(vec![
        Action::event(
            &target,
            Kind::Warning,
            "SelectingAll",
            "This deployment is selecting all pods. A non-empty selector is required.".to_owned(),
        ),
        Action::Patch {
            target,
            subresource: Some("status"),
            resource_version: None,
            patch: json!({"status": {"observedGeneration": generation}}),
        },
    ])
}
