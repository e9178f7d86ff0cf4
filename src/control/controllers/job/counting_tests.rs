//! Property test: whatever the order of pod completions, deletions and crashes during a plan, each pod is counted once.
use super::tests::{job, now};
use super::*;
use crate::cluster_state::ClusterState;
use proptest::prelude::*;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const CASES: u32 = 256;
/// Reconciles until a Job must have ended. Each one ends or creates at least one pod.
const ROUNDS_MAX: usize = 200;

#[derive(Debug, Clone)]
enum Step {
    /// A reconcile in which the process crashes after this many writes.
    Decide(usize),
    End(usize, bool),
    Delete(usize),
    Advance(u16),
}

/// Objects as the API server stores them.
struct Store {
    world: ClusterState,
    objects: BTreeMap<String, Value>,
    revision: u64,
    now: Timestamp,
    /// Pods that have ended or were deleted.
    ended: BTreeSet<String>,
}

impl Store {
    fn new(spec: Value) -> Store {
        let mut store = Store {
            world: ClusterState::default(),
            objects: BTreeMap::new(),
            revision: 0,
            now: now(),
            ended: BTreeSet::new(),
        };
        store.put(job(spec, json!({})));
        store
    }

    fn put(&mut self, mut object: Value) {
        self.revision += 1;
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        let meta = &object["metadata"];
        let name = meta["name"].as_str().unwrap().to_owned();
        let held = meta["finalizers"]
            .as_array()
            .is_some_and(|all| !all.is_empty());
        let over = matches!(
            object["status"]["phase"].as_str(),
            Some("Succeeded" | "Failed")
        );
        if object["kind"] == "Pod" && !meta["deletionTimestamp"].is_null() && over && !held {
            self.world
                .apply_deleted("v1", "Pod", &("n".into(), name.clone()), &name);
            self.objects.remove(&name);
            return;
        }
        self.world.apply_written(&object);
        self.objects.insert(name, object);
    }

    /// Returns false for a conflict.
    fn write(&mut self, action: &Action) -> bool {
        match action {
            Action::SetStatus {
                target,
                resource_version,
                status,
            } => {
                let mut object = self.objects[&target.name].clone();
                assert_eq!(
                    object["metadata"]["resourceVersion"].as_str(),
                    resource_version.as_deref()
                );
                object["status"] = status.clone();
                self.put(object);
            }
            Action::Patch {
                target,
                resource_version,
                patch,
                ..
            } => {
                let Some(mut object) = self.objects.get(&target.name).cloned() else {
                    return false;
                };
                if object["metadata"]["resourceVersion"].as_str() != resource_version.as_deref() {
                    return false;
                }
                object["metadata"]["finalizers"] = patch["metadata"]["finalizers"].clone();
                self.put(object);
            }
            Action::Delete { target, .. } => return self.delete(&target.name),
            Action::Create { object, .. } => {
                let mut pod = object.clone();
                let name = format!("pod-{}", self.revision);
                (pod["apiVersion"], pod["kind"]) = ("v1".into(), "Pod".into());
                pod["metadata"]["name"] = name.as_str().into();
                pod["metadata"]["uid"] = name.into();
                pod["metadata"]["creationTimestamp"] = json!(self.now);
                pod["status"] = json!({"phase": "Running"});
                self.put(pod);
            }
            other => panic!("{other:?}"),
        }
        true
    }

    fn delete(&mut self, name: &str) -> bool {
        let Some(mut pod) = self.objects.get(name).cloned() else {
            return false;
        };
        if pod["metadata"]["deletionTimestamp"].is_null() {
            pod["metadata"]["deletionTimestamp"] = json!(self.now);
            self.ended.insert(name.to_owned());
            self.put(pod);
        }
        true
    }

    fn pods(&self, is_one: impl Fn(&Value) -> bool) -> Vec<String> {
        let pods = self
            .objects
            .iter()
            .filter(|(_, o)| o["kind"] == "Pod" && is_one(o));
        pods.map(|(name, _)| name.clone()).collect()
    }

    fn running(&self) -> Vec<String> {
        self.pods(|pod| pod["status"]["phase"] == "Running")
    }

    fn end(&mut self, name: &str, well: bool) {
        self.ended.insert(name.to_owned());
        let mut pod = self.objects[name].clone();
        let (phase, code) = if well {
            ("Succeeded", 0)
        } else {
            ("Failed", 1)
        };
        pod["status"] = json!({"phase": phase, "containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": false,
            "restartCount": 0, "state": {"terminated": {"exitCode": code, "finishedAt": self.now}}}]});
        self.put(pod);
    }

    /// Returns whether there was something to do.
    fn decide(&mut self, writes: usize) -> bool {
        let plan = Jobs.reconcile(&self.world, &("n".into(), "j".into()), self.now);
        let mut left = Vec::new();
        flatten(&plan.actions, &mut left);
        for action in left.iter().take(writes) {
            if !self.write(action) {
                break;
            }
        }
        !left.is_empty()
    }

    fn step(&mut self, step: &Step) {
        let pick = |names: Vec<String>, index: usize| {
            let at = index.checked_rem(names.len())?;
            names.into_iter().nth(at)
        };
        match step {
            Step::Decide(writes) => {
                self.decide(*writes);
            }
            Step::End(index, well) => {
                if let Some(name) = pick(self.running(), *index) {
                    self.end(&name, *well);
                }
            }
            Step::Delete(index) => {
                if let Some(name) = pick(self.pods(|_| true), *index) {
                    self.delete(&name);
                }
            }
            Step::Advance(seconds) => self.now = clock::after(self.now, (*seconds).into()),
        }
    }

    /// Lets all pods succeed.
    fn run_to_completion(&mut self) {
        for _ in 0..ROUNDS_MAX {
            while self.decide(usize::MAX) {}
            let running = self.running();
            for name in &running {
                self.end(name, true);
            }
            self.now = clock::after(self.now, 600);
            if running.is_empty() && !self.decide(usize::MAX) {
                return;
            }
        }
        panic!("the Job does not end");
    }
}

/// The writes in order. Follow-up actions of failed writes are left out.
fn flatten(actions: &[Action], all: &mut Vec<Action>) {
    for action in actions {
        match action {
            Action::Batch(actions) => flatten(actions, all),
            Action::WithFollowUp {
                action,
                on_success: done,
                ..
            } => {
                flatten(std::slice::from_ref(action), all);
                flatten(done, all);
            }
            Action::Event { .. } => {}
            other => all.push(other.clone()),
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..12_usize).prop_map(Step::Decide),
        4 => (0..8_usize, any::<bool>()).prop_map(|(index, well)| Step::End(index, well)),
        1 => (0..8_usize).prop_map(Step::Delete),
        2 => (0..700_u16).prop_map(Step::Advance),
    ];
    prop::collection::vec(step, 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: CASES, ..ProptestConfig::default() })]

    #[test]
    fn each_pod_is_counted_once(steps in steps(), indexed in any::<bool>(), replacement in any::<bool>()) {
        let mode = if indexed { "Indexed" } else { "NonIndexed" };
        let replacement = if replacement { "Failed" } else { "TerminatingOrFailed" };
        let mut store = Store::new(json!({"completions": 5, "parallelism": 3, "backoffLimit": 1000,
            "completionMode": mode, "podReplacementPolicy": replacement}));
        for step in &steps {
            store.step(step);
        }
        store.run_to_completion();
        let status = &store.objects["j"]["status"];
        let count = |field: &str| status[field].as_u64().unwrap_or(0);
        prop_assert_eq!(count("succeeded"), 5);
        // A deleted pod counts as succeeded or failed, depending on what is seen first, but only once.
        prop_assert_eq!(count("succeeded") + count("failed"), store.ended.len() as u64);
        prop_assert_eq!(status["conditions"][1]["type"].as_str(), Some("Complete"));
        prop_assert!(store.pods(|pod| pod["metadata"]["finalizers"] != json!([])).is_empty());
    }
}
