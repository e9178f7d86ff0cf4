//! The workloads' controllers in their runner, with pods that fail in virtual time.

use crate::action::Action;
use crate::execute::Outcome;
use crate::runner::{NextPlan, Runner};
use crate::{daemon_set, job, replica_set, stateful_set};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const KINDS: [(&str, &str); 5] = [
    ("apps/v1", "ReplicaSet"),
    ("v1", "ReplicationController"),
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "DaemonSet"),
    ("batch/v1", "Job"),
];

struct Cluster {
    runner: Runner,
    start: Instant,
    second: u64,
    revision: u64,
    workload: Value,
    pods: Vec<Value>,
    /// The second in which each pod was created.
    creations: Vec<u64>,
}

fn node(taints: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "spec": {"taints": taints}})
}

fn rejected() -> Value {
    json!({"status": {"phase": "Failed", "reason": "OutOfcpu", "message": "too little"}})
}

fn disrupted(phase: &str, reason: &str) -> Value {
    json!({"metadata": {"deletionTimestamp": "2040-01-01T00:00:00Z"}, "status": {"phase": phase, "startTime": "1999-01-01T00:00:00Z",
        "conditions": [{"type": "DisruptionTarget", "status": "True", "reason": reason}]}})
}

impl Cluster {
    fn new((version, kind): (&str, &str), replicas: u32) -> Cluster {
        let labels = json!({"app": "a"});
        let selector = if version == "v1" {
            labels.clone()
        } else {
            json!({"matchLabels": labels})
        };
        let mut cluster = Cluster {
            runner: Runner::new(vec![
                Box::new(replica_set::ReplicaSets::new()),
                Box::new(replica_set::ReplicationControllers::new()),
                Box::new(stateful_set::StatefulSets),
                Box::new(daemon_set::DaemonSets),
                Box::new(job::Jobs),
            ]),
            start: Instant::now(),
            second: 0,
            revision: 0,
            workload: json!({"apiVersion": version, "kind": kind, "metadata": {"namespace": "a", "name": "w", "uid": "w", "generation": 1},
                "spec": {"replicas": replicas, "selector": selector,
                    "template": {"metadata": {"labels": labels}, "spec": {"nodeName": "n", "containers": []}}}}),
            pods: Vec::new(),
            creations: Vec::new(),
        };
        cluster.write(node(json!([{"key": "a", "effect": "PreferNoSchedule"}])));
        cluster.write(cluster.workload.clone());
        cluster.reconcile();
        cluster
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_secs(self.second)
    }

    fn write(&mut self, mut object: Value) {
        self.revision += 1;
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        let change = self.runner.cluster_state.apply_written(&object).unwrap();
        self.runner.on_changes([change], self.now());
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Batch(actions) => actions.into_iter().for_each(|action| self.execute(action)),
            Action::WithFollowUp { action, .. } => self.execute(*action),
            Action::SetStatus { status, .. } => {
                self.workload["status"] = status;
                self.write(self.workload.clone());
            }
            Action::Create { target, mut object } => {
                let uid = self.revision.to_string();
                let name = object["metadata"]["name"].as_str().unwrap_or(&uid);
                let identity = json!({"apiVersion": target.api_version, "kind": target.kind, "metadata": {"namespace": "a", "name": name, "uid": uid}});
                json_patch::merge(&mut object, &identity);
                if target.kind == "Pod" {
                    self.pods.push(object.clone());
                    self.creations.push(self.second);
                }
                self.write(object);
            }
            _ => {}
        }
    }

    /// The wall clock stands still.
    fn reconcile(&mut self) {
        while let NextPlan::Execute(key, plan) = self
            .runner
            .next_plan(self.now(), jiff::Timestamp::UNIX_EPOCH)
        {
            self.execute(Action::Batch(plan.actions));
            self.runner.finish(&key, Outcome::default(), self.now());
        }
    }

    /// Ends all pods, and collects them at once.
    fn end_pods(&mut self, end: &Value) {
        for mut pod in std::mem::take(&mut self.pods) {
            json_patch::merge(&mut pod, end);
            self.write(pod.clone());
            let key = (
                "a".to_owned(),
                pod["metadata"]["name"].as_str().unwrap().to_owned(),
            );
            let change = self.runner.cluster_state.apply_deleted(
                "v1",
                "Pod",
                &key,
                pod["metadata"]["uid"].as_str().unwrap(),
            );
            self.runner.on_changes(change, self.now());
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.second += seconds;
        self.reconcile();
    }

    fn fail_for(&mut self, seconds: u64, end: &Value) {
        for _ in 0..seconds {
            self.end_pods(end);
            self.wait(1);
        }
    }

    fn message(&self) -> Option<&str> {
        self.workload["status"]["conditions"][0]["message"].as_str()
    }
}

#[test]
fn rejected_and_evicted_pods_come_again_with_a_growing_delay() {
    for kind in KINDS {
        for end in [
            rejected(),
            disrupted("Pending", "DeletionByTaintManager"),
            disrupted("Running", "DeletionByTaintManager"),
        ] {
            let mut cluster = Cluster::new(kind, 1);
            cluster.fail_for(3600, &end);
            let delays: Vec<_> = cluster
                .creations
                .windows(2)
                .map(|pair| pair[1] - pair[0])
                .collect();
            assert_eq!(
                delays,
                [1, 1, 4, 16, 64, 256, 900, 900, 900],
                "{kind:?} {end}"
            );
        }
    }
}

#[test]
fn a_new_spec_or_a_mended_node_ends_the_delay_and_the_condition() {
    for kind in KINDS {
        for mends_node in [false, true] {
            let mut cluster = Cluster::new(kind, 1);
            cluster.fail_for(400, &rejected());
            assert_eq!(
                cluster.message(),
                Some("OutOfcpu on node n: too little"),
                "{kind:?}"
            );

            if mends_node {
                cluster.write(node(json!([])));
                cluster.wait(10);
            } else {
                cluster.workload["metadata"]["generation"] = 2.into();
                cluster.write(cluster.workload.clone());
                cluster.reconcile();
            }
            assert_eq!(cluster.pods.len(), 1, "{kind:?}");
            cluster.wait(10);
            assert_eq!(cluster.message(), None, "{kind:?}");
        }
    }
}

#[test]
fn failovers_drains_shutdowns_and_rare_failures_are_never_delayed() {
    for (lifetime, mut end) in [
        (8, disrupted("Running", "DeletionByTaintManager")),
        (0, disrupted("Pending", "EvictionByEvictionAPI")),
        (
            0,
            json!({"status": {"phase": "Failed", "reason": "Terminated"}}),
        ),
        (0, json!({})),
        (900, rejected()),
    ] {
        let mut cluster = Cluster::new(KINDS[0], 5);
        for round in 0..10 {
            end["spec"] = json!({"nodeName": format!("n{}", round % 2)});
            cluster.wait(lifetime);
            cluster.end_pods(&end);
            cluster.reconcile();
            assert_eq!((cluster.pods.len(), cluster.message()), (5, None), "{end}");
        }
    }
}

#[test]
fn a_failing_replica_does_not_delay_the_first_replacement_of_others() {
    let mut cluster = Cluster::new(KINDS[0], 3);
    let healthy = cluster.pods.split_off(1);
    cluster.fail_for(400, &rejected());

    cluster.pods = healthy;
    cluster.end_pods(&rejected());
    cluster.reconcile();
    assert_eq!(cluster.pods.len(), 2);

    cluster.wait(3600);
    cluster.wait(3600);
    assert!(
        cluster
            .runner
            .cluster_state
            .replacements
            .workloads
            .is_empty()
    );
}

#[test]
fn slow_evictions_from_one_node_are_delayed_too() {
    let mut cluster = Cluster::new(KINDS[0], 1);
    for _ in 0..360 {
        cluster.end_pods(&disrupted("Running", "DeletionByTaintManager"));
        cluster.reconcile();
        cluster.wait(10);
    }
    assert_eq!(cluster.creations.len(), 10);
}

#[test]
fn a_failover_does_not_continue_a_series_of_rejections() {
    for kind in KINDS {
        let mut cluster = Cluster::new(kind, 1);
        cluster.fail_for(10, &rejected());
        cluster.wait(16);
        cluster.wait(30);
        assert_eq!(cluster.pods.len(), 1, "{kind:?}");

        cluster.end_pods(&disrupted("Running", "DeletionByTaintManager"));
        cluster.wait(1);
        assert_eq!(
            (cluster.pods.len(), cluster.message()),
            (1, None),
            "{kind:?}"
        );
    }
}
