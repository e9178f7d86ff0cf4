//! Pods that need attention, grouped by their workload. Pure.

use super::{ObjectName, Problem, Severity};
use crate::cause::Cause;
use crate::containers::all_containers;
use crate::object_facts::ObjectFacts;
use crate::pod::diagnose;
use crate::pod_facts::PodFacts;
use crate::{jobs, scheduling};
use coracle_claim_backup::PAUSING_CONTAINER;
use coracle_client::status_texts::PULL_ADVANCES;
use coracle_object::clock::age_seconds;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, boolean, integer, list, present, text};
use coracle_object::time::unix_seconds;
use serde_json::Value;
use std::collections::BTreeMap;

/// Time in which a pod may start, stop or become ready again without being called unhealthy.
const PATIENCE_SECONDS: i64 = 60;

#[derive(Debug, Default)]
pub struct Unhealthy(BTreeMap<ObjectName, Pods>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pods {
    pub count: usize,
    /// The name and the severity of the most urgent one.
    pub example: String,
    pub severity: Severity,
}

impl Unhealthy {
    /// Notes the pod if it needs attention.
    pub fn add(&mut self, pod: &Value, now: i64) {
        if !needs_attention(pod, now) {
            return;
        }

        let this = Pods {
            count: 0,
            example: text(pod, "/metadata/name").to_owned(),
            severity: severity(pod),
        };
        let pods = self.0.entry(workload(pod)).or_insert_with(|| this.clone());
        pods.count += 1;
        if this.severity < pods.severity {
            *pods = Pods {
                count: pods.count,
                ..this
            };
        }
    }

    pub fn into_workloads(self) -> BTreeMap<ObjectName, Pods> {
        self.0
    }
}

fn controller(object: &Value) -> Option<&Value> {
    let mut owners = list(object, "/metadata/ownerReferences").iter();
    owners.find(|owner| boolean(owner, "/controller"))
}

/// The object that users know: the Deployment instead of its ReplicaSet, or the pod itself.
fn workload(pod: &Value) -> ObjectName {
    let namespace = text(pod, "/metadata/namespace");
    let Some(owner) = controller(pod) else {
        return ObjectName::new("Pod", namespace, text(pod, "/metadata/name"));
    };
    let (kind, name) = (text(owner, "/kind"), text(owner, "/name"));
    let hash = text(pod, "/metadata/labels/pod-template-hash");
    let deployment = name
        .strip_suffix(hash)
        .and_then(|name| name.strip_suffix('-'));
    match deployment {
        Some(deployment) if kind == "ReplicaSet" && !hash.is_empty() => {
            ObjectName::new("Deployment", namespace, deployment)
        }
        _ => ObjectName::new(kind, namespace, name),
    }
}

fn needs_attention(pod: &Value, now: i64) -> bool {
    let is_old = |time: &str| {
        unix_seconds(time).is_none_or(|then| age_seconds(then, now) > PATIENCE_SECONDS)
    };
    if present(pod, "/metadata/deletionTimestamp") {
        // It is the time at which the pod should be gone.
        let end = unix_seconds(text(pod, "/metadata/deletionTimestamp"));
        return end.is_none_or(|end| now - end > PATIENCE_SECONDS);
    }
    let ready = condition(pod, "Ready");
    match text(pod, "/status/phase") {
        "Succeeded" => false,
        // Controllers replace failed pods, and their workloads have a condition if that happens again and again.
        "Failed" => controller(pod).is_none(),
        // A backup does its work in init containers, and its Job has a deadline.
        "Pending"
            if pod
                .field(["metadata", "annotations", PAUSING_CONTAINER])
                .is_string()
                && list(pod, "/status/initContainerStatuses")
                    .iter()
                    .any(|status| present(status, "/state/running")) =>
        {
            false
        }
        "Running" if text(ready, "/status") == "True" => false,
        _ => {
            is_stuck(pod)
                || is_old(text(pod, "/metadata/creationTimestamp"))
                    && is_old(text(ready, "/lastTransitionTime"))
                    && !has_just_started(pod, now)
        }
    }
}

/// After a long pull, a container still gets the usual time to become ready.
fn has_just_started(pod: &Value, now: i64) -> bool {
    all_containers(pod).iter().any(|container| {
        let run = container
            .exit()
            .or(container.status.pointer("/state/running"));
        let started = run.and_then(|run| unix_seconds(text(run, "/startedAt")));
        container.restarts() == 0
            && started.is_some_and(|then| (now - then).abs() <= PATIENCE_SECONDS)
    })
}

/// Nobody has to act for a pod that only waits for a pull that makes progress.
fn severity(pod: &Value) -> Severity {
    let is_pulling = all_containers(pod).iter().any(|container| {
        container
            .waiting()
            .is_some_and(|(_, message)| message == PULL_ADVANCES)
    });
    if is_pulling && !is_stuck(pod) && !present(pod, "/metadata/deletionTimestamp") {
        Severity::Watch
    } else {
        Severity::Act
    }
}

/// Whether a container waits for something that time alone does not bring.
fn is_stuck(pod: &Value) -> bool {
    let statuses = ["/status/initContainerStatuses", "/status/containerStatuses"];
    let mut all = statuses.iter().flat_map(|statuses| list(pod, statuses));
    all.any(|status| {
        let reason = text(status, "/state/waiting/reason");
        let fails_again = integer(status, "/restartCount") > 0
            && integer(status, "/state/terminated/exitCode") != 0;
        fails_again || !matches!(reason, "" | "ContainerCreating" | "PodInitializing")
    })
}

/// `None` if the pod is well by now.
pub fn pod_problem(workload: ObjectName, count: usize, facts: &PodFacts) -> Option<Problem> {
    let mut cause = diagnose(facts).into_iter().next()?;
    if count > 1 {
        cause.problem = format!("{count} pods do not run: {}", cause.problem);
    }
    cause = cause.command(facts.command(&format!("why {}", facts.name())));

    // The status of a pod on a lost node is out of date.
    let severity = if scheduling::node_problems(facts).is_empty() {
        severity(&facts.pod)
    } else {
        Severity::Act
    };
    Some(Problem::new("PodsNotReady", severity, workload, cause))
}

/// Jobs that gave up. Of a CronJob only the newest one counts: the next run may have succeeded.
pub fn failed_jobs(jobs: Vec<Value>, now: i64) -> Vec<Problem> {
    let mut newest: BTreeMap<ObjectName, Value> = BTreeMap::new();
    for job in jobs {
        let namespace = text(&job, "/metadata/namespace");
        let key = match controller(&job) {
            Some(owner) => ObjectName::new(text(owner, "/kind"), namespace, text(owner, "/name")),
            None => ObjectName::new("Job", namespace, text(&job, "/metadata/name")),
        };
        let created = |job: &Value| text(job, "/metadata/creationTimestamp").to_owned();
        let is_newer = newest
            .get(&key)
            .is_none_or(|known| created(known) <= created(&job));
        // One that still runs says nothing yet.
        if is_newer && integer(&job, "/status/active") == 0 {
            newest.insert(key, job);
        }
    }
    let failed = newest.into_iter().filter_map(|(name, job)| {
        if text(condition(&job, "Failed"), "/status") != "True" {
            return None;
        }
        let facts = ObjectFacts {
            kind_name: "job".to_owned(),
            object: job,
            now,
            ..ObjectFacts::default()
        };
        let cause: Cause = jobs::job(&facts).into_iter().next()?;
        Some(Problem::new("JobFailed", Severity::Act, name, cause))
    });
    failed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NOW: i64 = 10_000;

    fn pod(status: Value, metadata: Value) -> Value {
        let mut pod = json!({
            "metadata": {"name": "web-5f6d-x", "namespace": "shop", "creationTimestamp": "1970-01-01T02:00:00Z"},
            "status": status,
        });
        json_patch::merge(&mut pod["metadata"], &metadata);
        pod
    }

    #[test]
    fn a_backup_may_take_long() {
        let status = json!({"phase": "Pending", "initContainerStatuses": [{"state": {"running": {"startedAt": "1970-01-01T02:00:00Z"}}}]});
        assert!(needs_attention(&pod(status.clone(), json!({})), NOW));
        assert!(!needs_attention(
            &pod(status, json!({"annotations": {PAUSING_CONTAINER: "save"}})),
            NOW
        ));
    }

    fn ready(status: &str, since: &str) -> Value {
        json!([{"type": "Ready", "status": status, "lastTransitionTime": since}])
    }

    #[test]
    fn only_pods_that_time_does_not_heal_need_attention() {
        let long_ago = "1970-01-01T02:00:00Z";
        let just_now = "1970-01-01T02:46:30Z";
        let owned =
            json!({"ownerReferences": [{"kind": "ReplicaSet", "name": "a", "controller": true}]});
        let waiting = |reason: &str| json!([{"state": {"waiting": {"reason": reason}}}]);
        for (status, metadata, expected) in [
            (
                json!({"phase": "Running", "conditions": ready("True", long_ago)}),
                json!({}),
                false,
            ),
            (
                json!({"phase": "Running", "conditions": ready("False", long_ago)}),
                json!({}),
                true,
            ),
            (
                json!({"phase": "Running", "conditions": ready("False", just_now)}),
                json!({}),
                false,
            ),
            (
                json!({"phase": "Pending"}),
                json!({"creationTimestamp": just_now}),
                false,
            ),
            (json!({"phase": "Pending"}), json!({}), true),
            (
                json!({"phase": "Pending", "containerStatuses": waiting("ErrImagePull")}),
                json!({"creationTimestamp": just_now}),
                true,
            ),
            (
                json!({"phase": "Pending", "containerStatuses": waiting("ContainerCreating")}),
                json!({"creationTimestamp": just_now}),
                false,
            ),
            (json!({"phase": "Succeeded"}), json!({}), false),
            (json!({"phase": "Failed"}), json!({}), true),
            (json!({"phase": "Failed"}), owned, false),
            (
                json!({"phase": "Running"}),
                json!({"deletionTimestamp": just_now}),
                false,
            ),
            (
                json!({"phase": "Running"}),
                json!({"deletionTimestamp": long_ago}),
                true,
            ),
        ] {
            let pod = pod(status, metadata);
            assert_eq!(needs_attention(&pod, NOW), expected, "{pod}");
        }
    }

    #[test]
    fn pods_count_for_their_deployment() {
        let mut unhealthy = Unhealthy::default();
        let owner = json!({
            "labels": {"pod-template-hash": "5f6d"},
            "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5f6d", "controller": true}],
        });
        unhealthy.add(&pod(json!({"phase": "Pending"}), owner.clone()), NOW);
        unhealthy.add(&pod(json!({"phase": "Pending"}), owner), NOW);
        let found: Vec<_> = unhealthy.into_workloads().into_iter().collect();
        assert_eq!(found[0].0.to_string(), "deployment/web in namespace shop");
        assert_eq!((found.len(), found[0].1.count), (1, 2));
    }

    #[test]
    fn a_cron_jobs_newest_run_counts() {
        let job = |name: &str, created: &str, failed: &str| {
            json!({
                "metadata": {"name": name, "namespace": "a", "creationTimestamp": created,
                    "ownerReferences": [{"kind": "CronJob", "name": "tidy", "controller": true}]},
                "status": {"conditions": [{"type": "Failed", "status": failed, "reason": "BackoffLimitExceeded"}]},
            })
        };
        let (first, second) = ("1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z");
        for (old, new, expected) in [("True", "False", 0), ("False", "True", 1)] {
            let jobs = vec![job("tidy-2", second, new), job("tidy-1", first, old)];
            assert_eq!(failed_jobs(jobs, NOW).len(), expected);
        }
    }

    #[test]
    fn a_slow_pull_is_no_alarm_while_data_arrives() {
        let with_state = |state: Value| {
            let mut pod = pod(
                json!({"phase": "Pending", "containerStatuses": [{"name": "a", "state": state}]}),
                json!({}),
            );
            pod["spec"] = json!({"nodeName": "n", "containers": [{"name": "a"}]});
            pod
        };
        for (message, expected) in [(PULL_ADVANCES, Severity::Watch), ("", Severity::Act)] {
            let pod =
                with_state(json!({"waiting": {"reason": "ContainerCreating", "message": message}}));
            let facts = PodFacts {
                pod,
                now: NOW,
                ..PodFacts::default()
            };
            assert_eq!(
                pod_problem(workload(&facts.pod), 1, &facts)
                    .unwrap()
                    .severity,
                expected
            );
        }

        for (started, expected) in [
            ("1970-01-01T02:46:30Z", false),
            ("1970-01-01T02:40:00Z", true),
        ] {
            assert_eq!(
                needs_attention(&with_state(json!({"running": {"startedAt": started}})), NOW),
                expected
            );
        }
    }
}
