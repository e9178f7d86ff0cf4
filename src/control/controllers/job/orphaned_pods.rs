//! Removes the tracking finalizer from pods that no Job will count: their Job is gone or has ended, or they never had
//! one.

use super::pods;
use super::{is_ours, spec};
use crate::action::{Action, Plan, Target};
use crate::cluster_state::{Change, ClusterState, Key, ObjectId, PodView, controller, key};
use crate::owner_references;
use crate::runner::Controller;
use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::Job;

pub struct OrphanedPods;

impl Controller for OrphanedPods {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.pods.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Pod(diff) => {
                let tracked = diff.new.iter().filter(|pod| pods::is_tracked(pod));
                tracked.map(|pod| key(&pod.metadata)).collect()
            }
            Change::Job(diff) => {
                let ended = diff
                    .new
                    .as_ref()
                    .is_none_or(|job| spec::end_condition(job).is_some());
                let uid = diff.latest().and_then(|job| job.metadata.uid.as_deref());
                let pods = state.pods.owned_by(uid.unwrap_or_default());
                let tracked = pods.filter(|pod| ended && pods::is_tracked(pod));
                tracked.map(|pod| key(&pod.metadata)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let Some(pod) = state.pods.get(key).filter(|pod| pods::is_tracked(pod)) else {
            return Plan::default();
        };
        let mut actions = Vec::new();
        match controller(&pod.metadata) {
            Some(owner) if owner.kind != Job::KIND || owner.api_version != Job::API_VERSION => {
                return Plan::default();
            }
            Some(owner) => {
                let name = (key.0.clone(), owner.name.clone());
                let job = state.jobs.get(&name);
                match job.filter(|job| job.metadata.uid.as_ref() == Some(&owner.uid)) {
                    // Its Job will count it.
                    Some(job) if !is_ours(job) || spec::end_condition(job).is_none() => {
                        return Plan::default();
                    }
                    Some(_) => {}
                    None => {
                        let target = Target {
                            uid: owner.uid.clone(),
                            ..Target::named::<Job>(&key.0, &owner.name)
                        };
                        actions.push(Action::ConfirmGone(target));
                    }
                }
            }
            // A Job that selects the pod will adopt it.
            None if state
                .jobs
                .in_namespace(&key.0)
                .any(|job| would_adopt(job, pod)) =>
            {
                return Plan::default();
            }
            None => {}
        }
        actions.push(remove_finalizer(pod));
        Plan::of(actions)
    }
}

fn would_adopt(job: &Job, pod: &PodView) -> bool {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = selector.and_then(owner_references::selector);
    is_ours(job)
        && spec::end_condition(job).is_none()
        && job.metadata.deletion_timestamp.is_none()
        && !pod.is_terminating()
        && selector.is_some_and(|s| !s.is_empty() && s.matches(pod.labels()))
}

/// Removes the tracking finalizer from the pod. Other finalizers stay.
pub fn remove_finalizer(pod: &PodView) -> Action {
    let mut finalizers = pod.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|finalizer| finalizer != pods::FINALIZER);
    Action::Patch {
        target: Target::of::<PodView>(&pod.metadata),
        subresource: None,
        resource_version: pod.metadata.resource_version.clone(),
        patch: serde_json::json!({"metadata": {"finalizers": finalizers}}),
    }
}
