//! Names the containers that were killed for memory in the last day, also if their pods have been replaced. Pure.

use crate::cause::{PodFault, sentence};
use crate::history::{Kill, recorded_workload};
use crate::pod::containers::{Container, all_containers};
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_history::Workload;
use coracle_history::event::{Event, Exit, ExitReason};
use coracle_history::query::DAY;
use coracle_history::usage::Kib;
use coracle_object::json_fields::{integer, text};
use coracle_object::quantity::Quantity;
use jiff::Timestamp;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A node and the pod's status may round the time of the same exit differently.
const SAME_EXIT_SECONDS: i64 = 2;

#[derive(Debug, Default)]
pub struct Kills {
    /// Only workloads that have pods are named.
    workloads: BTreeMap<Workload, NewestPod>,
    newest: BTreeMap<Workload, Kill>,
    /// By name.
    namespace_uids: BTreeMap<String, String>,
}

#[derive(Debug)]
struct NewestPod {
    created: String,
    /// By container.
    limits: Vec<(String, Kib)>,
}

fn memory_limit(container: &Container) -> Kib {
    let limit = Quantity::parse(text(container.spec, "/resources/limits/memory"));
    limit.map_or_default(|limit| Kib::from_bytes(limit.value().unsigned_abs()))
}

impl Kills {
    /// A pod's status has its last exit, but no peak. It serves where no node's record is at hand.
    pub fn add_pod(&mut self, pod: &Value, now: i64) {
        let workload = recorded_workload("Pod", pod);
        let containers = all_containers(pod);
        for container in &containers {
            let end = container.last_exit().unwrap_or(&Value::Null);
            let time = text(end, "/finishedAt").parse::<Timestamp>().ok();
            let time = time.filter(|time| (now - time.as_second()).abs() < DAY);
            if let Some(time) = time.filter(|_| text(end, "/reason") == "OOMKilled") {
                let exit = Exit {
                    workload: workload.clone(),
                    namespace_uid: None,
                    pod: text(pod, "/metadata/name").to_owned(),
                    container: container.name.to_owned(),
                    run: String::new(),
                    reason: ExitReason::OutOfMemory,
                    exit_code: integer(end, "/exitCode") as i32,
                    memory_peak: Kib::NONE,
                    memory_limit: memory_limit(container),
                    last_lines: Vec::new(),
                    log_error: None,
                };
                self.add(Kill { time, exit }, 0);
            }
        }

        let created = text(pod, "/metadata/creationTimestamp");
        let known = self.workloads.get(&workload);
        if known.is_none_or(|known| known.created.as_str() < created) {
            let limits = (containers.iter()).map(|it| (it.name.to_owned(), memory_limit(it)));
            let pod = NewestPod {
                created: created.to_owned(),
                limits: limits.collect(),
            };
            self.workloads.insert(workload, pod);
        }
    }

    pub fn add_namespace(&mut self, namespace: &Value) {
        let field = |pointer| text(namespace, pointer).to_owned();
        (self.namespace_uids).insert(field("/metadata/name"), field("/metadata/uid"));
    }

    /// Whether it happened in an earlier namespace of the same name.
    fn is_of_predecessor(&self, exit: &Exit) -> bool {
        let present = self.namespace_uids.get(&exit.workload.namespace);
        (exit.namespace_uid.as_ref().zip(present)).is_some_and(|(then, now)| then != now)
    }

    /// Call it after all pods and namespaces were added.
    pub fn add_recorded(&mut self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            if let Some(exit) = event.kill().filter(|exit| !self.is_of_predecessor(exit)) {
                let (time, exit) = (event.time, exit.clone());
                self.add(Kill { time, exit }, SAME_EXIT_SECONDS);
            }
        }
    }

    fn add(&mut self, kill: Kill, lead_seconds: i64) {
        let known = self.newest.get(&kill.exit.workload);
        if known.is_none_or(|known| known.time.as_second() <= kill.time.as_second() + lead_seconds)
        {
            self.newest.insert(kill.exit.workload.clone(), kill);
        }
    }

    pub fn ignore(&mut self, ignored: &BTreeSet<ObjectName>) {
        (self.workloads).retain(|workload, _| !ignored.contains(&workload.into()));
    }

    /// Adds a problem for each kill, or the peak to the problem of a workload that still fails for that reason.
    pub fn report(&self, problems: &mut Vec<Problem>) {
        for (workload, kill) in &self.newest {
            let Some(pod) = self.workloads.get(workload) else {
                continue;
            };
            let limit = (pod.limits.iter()).find(|(name, _)| *name == kill.exit.container);
            let limit = limit.map_or(kill.exit.memory_limit, |(_, limit)| *limit);

            let object = ObjectName::from(workload);
            let present = problems.iter_mut().find(|problem| {
                (problem.pod.iter()).any(|pod| pod.cause == PodFault::OutOfMemory)
                    && problem.concerns(&object)
            });
            match present {
                Some(_) if kill.exit.memory_peak == Kib::NONE => {}
                Some(problem) => problem.reasons.push(sentence(&kill.reason(limit))),
                None => problems.push(Problem::new(
                    Code::ContainerOutOfMemory,
                    Severity::Watch,
                    object,
                    kill.cause(limit),
                )),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// 08:00 on the day of the kill.
    const MORNING: i64 = 1_799_481_600;

    fn pod(name: &str, created: &str, limit: &str, last_state: Value) -> Value {
        json!({
            "metadata": {
                "namespace": "shop", "name": name, "creationTimestamp": created, "labels": {"pod-template-hash": "5f"},
                "ownerReferences": [{"controller": true, "kind": "ReplicaSet", "name": "web-5f"}],
            },
            "spec": {"containers": [{"name": "app", "resources": {"limits": {"memory": limit}}}]},
            "status": {"containerStatuses": [{"name": "app", "lastState": last_state}]},
        })
    }

    /// `recorded_in` is the UID of the recorded kill's namespace.
    fn reasons(pods: &[&Value], recorded_in: Option<&str>, now: i64) -> Vec<String> {
        let recorded = json!({
            "time": "2027-01-09T03:11:59Z", "type": "exit", "reason": "OOMKilled", "exitCode": 137, "lastLines": [], "run": "r",
            "workload": {"kind": "Deployment", "namespace": "shop", "name": "web"}, "pod": "old", "container": "app",
            "memoryPeakBytes": 64 << 20, "memoryLimitBytes": 64 << 20, "namespaceUid": recorded_in,
        });
        let mut kills = Kills::default();
        for pod in pods {
            kills.add_pod(pod, now);
        }
        kills.add_namespace(&json!({"metadata": {"name": "shop", "uid": "present"}}));
        kills.add_recorded(recorded_in.map(|_| serde_json::from_value(recorded).unwrap()));

        let mut problems = Vec::new();
        kills.report(&mut problems);
        problems
            .into_iter()
            .flat_map(|problem| problem.reasons)
            .collect()
    }

    #[test]
    fn a_kill_at_night_is_named_in_the_morning() {
        let killed =
            json!({"terminated": {"reason": "OOMKilled", "finishedAt": "2027-01-09T03:12:00Z"}});
        let old = pod("old", "2027-01-01T00:00:00Z", "64Mi", killed);
        let new = pod("new", "2027-01-09T07:00:00Z", "128Mi", Value::Null);
        let raised = "Its peak of 64 MiB is only the old limit, so it needed more than that; the limit is 128 MiB now.";

        assert_eq!(reasons(&[&new], Some("present"), MORNING), [raised]);
        assert_eq!(reasons(&[&new, &old], Some("present"), MORNING), [raised]);
        let without_record = "Its limit was 64 MiB, and its peak is not known.";
        assert_eq!(reasons(&[&old], None, MORNING), [without_record]);

        assert_eq!(reasons(&[&old], None, MORNING + DAY), [""; 0]);
        assert_eq!(reasons(&[&new], Some("earlier"), MORNING), [""; 0]);
        assert_eq!(reasons(&[], Some("present"), MORNING), [""; 0]);
    }
}
