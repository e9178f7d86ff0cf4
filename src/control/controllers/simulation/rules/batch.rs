//! Rules for Jobs and CronJobs.

use super::{is_owned, is_quota_exceeded, named};
use crate::cluster_state::{ClusterState, PodView, key};
use crate::job;

/// Holds a Job's pods until they are counted.
const FINALIZER: &str = "batch.kubernetes.io/job-tracking";

pub fn ended(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    for one in state.jobs.iter() {
        let (namespace, _) = key(&one.metadata);
        let spec = one.spec.clone().unwrap_or_default();
        let status = one.status.clone().unwrap_or_default();
        let none = spec.parallelism == Some(0) || spec.suspend == Some(true);
        let Some(end) = job::end_condition(one) else {
            if !none && !is_quota_exceeded(state, &namespace) {
                violations.push(format!("{} goes on: {status:?}", named(&one.metadata)));
            }
            continue;
        };
        if end.type_ == "Complete" && status.succeeded != spec.completions {
            violations.push(format!("{} is done with {status:?}", named(&one.metadata)));
        }
        if status.active.unwrap_or(0) + status.terminating.unwrap_or(0) != 0 {
            violations.push(format!("{} ended with {status:?}", named(&one.metadata)));
        }
    }
    for pod in state.pods.iter() {
        let mut held = pod.metadata.finalizers.iter().flatten();
        let is_held = held.any(|finalizer| finalizer == FINALIZER);
        let counting = state.jobs.iter().any(|object| {
            job::end_condition(object).is_none()
                && is_owned(
                    &pod.metadata,
                    object.metadata.uid.as_deref().unwrap_or_default(),
                )
        });
        if is_held && (!counting || pod.is_finished()) && !is_kept(state, pod) {
            violations.push(format!("{} is held", named(&pod.metadata)));
        }
    }
    violations
}

/// A failed pod that is kept because it carries its index's failure count and its replacement cannot be created: a
/// quota refuses it, or its Job is suspended. It stays even if somebody deletes it.
pub fn is_kept(state: &ClusterState, pod: &PodView) -> bool {
    let (namespace, _) = key(&pod.metadata);
    let mut jobs = state.jobs.in_namespace(&namespace);
    jobs.any(|object| {
        let spec = object.spec.clone().unwrap_or_default();
        let waits = spec.suspend == Some(true) || spec.parallelism == Some(0);
        spec.backoff_limit_per_index.is_some()
            && job::end_condition(object).is_none()
            && (waits || is_quota_exceeded(state, &namespace))
            && is_owned(
                &pod.metadata,
                object.metadata.uid.as_deref().unwrap_or_default(),
            )
    })
}

pub fn expired(state: &ClusterState) -> Vec<String> {
    let jobs = state.jobs.iter();
    let late = jobs.filter(|object| {
        let spec = object.spec.as_ref();
        let lasts = spec.and_then(|s| s.ttl_seconds_after_finished);
        lasts.is_some() && job::end_condition(object).is_some()
    });
    late.map(|object| named(&object.metadata)).collect()
}

pub fn history(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    for one in state.cron_jobs.iter() {
        let uid = one.metadata.uid.as_deref().unwrap_or_default();
        let own = || state.jobs.owned_by(uid);
        for (end, limit) in [("Complete", 2), ("Failed", 1)] {
            let count = own().filter(|j| job::end_condition(j).is_some_and(|c| c.type_ == end));
            let count = count.count();
            if count > limit {
                violations.push(format!("{} has {count} {end}", named(&one.metadata)));
            }
        }
        let active = own().filter(|j| job::end_condition(j).is_none());
        let mut active: Vec<_> = active.map(|j| j.metadata.uid.clone()).collect();
        let says = one.status.iter().flat_map(|s| s.active.iter().flatten());
        let mut says: Vec<_> = says.map(|r| r.uid.clone()).collect();
        active.sort();
        says.sort();
        if active != says {
            violations.push(format!(
                "{} says {says:?}: {active:?}",
                named(&one.metadata)
            ));
        }
    }
    violations
}
