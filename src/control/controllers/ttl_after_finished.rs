//! Deletes finished Jobs, with their pods, after their `ttlSecondsAfterFinished`.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/ttlafterfinished/>

use super::action::{Action, Plan, Target};
use super::cluster_state::{Change, ClusterState, Key, ObjectId};
use super::runner::Controller;
use super::{clock, job};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;

pub struct TtlAfterFinished;

impl Controller for TtlAfterFinished {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.jobs.identify(key)
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Job(diff) => diff.key().into_iter().collect(),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(job) = state.jobs.get(key) else {
            return plan;
        };
        let Some(at) = expiry(job) else {
            return plan;
        };
        if at > now {
            // If the clock was set back, the finish time may be in the future. Wait for it, so that results are not
            // deleted early.
            clock::requeue_at(&mut plan, at, now);
            return plan;
        }
        plan.actions.push(Action::Delete {
            target: Target::of::<Job>(&job.metadata),
            // The TTL may have been raised meanwhile.
            resource_version: job.metadata.resource_version.clone(),
            grace_period_seconds: None,
            propagation: Some("Foreground"),
        });
        plan
    }
}

/// When to delete the Job. `None`: it has no TTL or is already terminating.
fn expiry(job: &Job) -> Option<Timestamp> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let finished = job::end_condition(job)?.last_transition_time.as_ref()?.0;
    job.metadata
        .deletion_timestamp
        .is_none()
        .then(|| clock::after(finished, seconds.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::time::Duration;

    #[test]
    fn finished_jobs_are_deleted_after_their_ttl() {
        let now: Timestamp = "2026-01-01T00:00:30Z".parse().unwrap();
        let job = |ttl: Value, end: &str| {
            json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"namespace": "n", "name": "j", "uid": "J"},
                "spec": {"ttlSecondsAfterFinished": ttl, "template": {}},
                "status": {"conditions": [{"type": end, "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}})
        };
        let mut ending = job(json!(0), "Complete");
        ending["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        for (job, deletes, again) in [
            (job(json!(30), "Complete"), true, None),
            (job(json!(0), "Failed"), true, None),
            (job(json!(31), "Complete"), false, Some(1)),
            (job(json!(i32::MAX), "Complete"), false, Some(60)),
            (job(Value::Null, "Complete"), false, None),
            (job(json!(0), "FailureTarget"), false, None),
            (ending, false, None),
        ] {
            let plan = TtlAfterFinished.reconcile(
                &ClusterState::of(std::slice::from_ref(&job)),
                &("n".into(), "j".into()),
                now,
            );
            assert_eq!(!plan.actions.is_empty(), deletes, "{job}");
            assert_eq!(plan.requeue_after, again.map(Duration::from_secs), "{job}");
        }
    }
}
