//! Assesses each pod, and keeps a summary for each workload.

use super::kills::Kills;
use super::nodes::is_ready;
use super::objects::{assessed_cause, is_helm_test, name_of, progress};
use super::{PodCounts, UnhealthyPod};
use crate::gather::gather;
use crate::pod::pod_facts::{PodFacts, ReferenceKind};
use crate::pod::{diagnose, failing_pod, was_stopped};
use crate::problem::{Code, FailingPod, ObjectName, Problem, Severity, controller, workload_of};
use coracle_client::Client;
use coracle_client::reasons::scheduling::{Preemption, Unschedulable};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{boolean, present, text};
use coracle_object_status::{Assessment, Pods, State, assess};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Workloads for which a cause is looked up. The others are still named.
const EXPLAINED_MAX: usize = 20;
/// Pods that the status lists by name.
const LISTED_MAX: usize = 500;

#[derive(Debug, Default)]
pub struct PodSurvey {
    pub counts: PodCounts,
    pub listed: Vec<UnhealthyPod>,
    /// For each Job, its newest failed pod and when that was created.
    failed_runs: BTreeMap<ObjectName, (String, FailingPod)>,
    down_nodes: BTreeSet<String>,
    /// By workload. Pods that are being deleted also count for their Namespace.
    summaries: BTreeMap<ObjectName, Pods>,
    unhealthy: BTreeMap<ObjectName, Unhealthy>,
    pub kills: Kills,
    /// Workloads with a pod that is being stopped, within its grace period.
    stopping: BTreeSet<ObjectName>,
    /// Namespaces in which a Job's pod is running.
    running_jobs: BTreeSet<String>,
}

/// The pods of one workload that are not current.
#[derive(Debug)]
struct Unhealthy {
    failed: usize,
    /// The most telling one.
    example: Example,
    is_on_one_node: bool,
    may_be_standbys: bool,
}

#[derive(Debug, Clone)]
struct Example {
    pod: ObjectName,
    node: String,
    is_node_down: bool,
    is_one_off: bool,
    waits_for_room: bool,
    assessment: Assessment,
}

impl Example {
    /// A dead node must not hide what happens on the others.
    fn rank(&self) -> (bool, State, bool, bool) {
        (
            !self.is_node_down,
            self.assessment.state,
            !self.assessment.may_recover,
            self.assessment.is_delayed,
        )
    }
}

impl Unhealthy {
    /// The node whose outage would explain them all.
    fn node(&self) -> Option<ObjectName> {
        let Example {
            node, is_node_down, ..
        } = &self.example;
        (*is_node_down || (self.is_on_one_node && !node.is_empty()))
            .then(|| ObjectName::new("Node", "", node))
    }
}

impl PodSurvey {
    pub fn new(nodes: &[Value]) -> PodSurvey {
        let down = nodes.iter().filter(|node| !is_ready(node));
        PodSurvey {
            down_nodes: down
                .map(|node| text(node, "/metadata/name").to_owned())
                .collect(),
            ..PodSurvey::default()
        }
    }

    pub fn add(&mut self, pod: &Value, now: i64) {
        match text(pod, "/status/phase") {
            "Running" => self.counts.running += 1,
            "Failed" if was_stopped(pod) => {}
            "Failed" => self.counts.failed += 1,
            "Succeeded" => {}
            _ => self.counts.pending += 1,
        }

        self.kills.add_pod(pod, now);
        let assessment = assess("Pod", pod, now);
        let workload = workload_of(pod);
        let is_owned = controller(pod).is_some();
        if is_owned {
            self.summaries
                .entry(workload.clone())
                .or_default()
                .add(pod, &assessment, now);
        }
        if workload.kind == "Job" && text(pod, "/status/phase") == "Running" {
            self.running_jobs.insert(workload.namespace.clone());
        }
        if present(pod, "/metadata/deletionTimestamp") {
            self.stopping
                .extend((!assessment.has_failed()).then(|| workload.clone()));
            let namespace = ObjectName::new("Namespace", "", &workload.namespace);
            self.summaries
                .entry(namespace)
                .or_default()
                .add(pod, &assessment, now);
        }

        if !assessment.is_current() && self.listed.len() < LISTED_MAX {
            self.listed.push(UnhealthyPod {
                name: text(pod, "/metadata/name").to_owned(),
                workload: workload.clone(),
                has_failed: assessment.has_failed(),
            });
        }
        if workload.kind == "Job" && assessment.is_final {
            self.add_failed_run(workload.clone(), pod, now);
        }

        // A controller replaces a failed pod, and fails itself if that does not help. The pod of an ended Compose service stays.
        let is_replaced =
            is_owned && assessment.is_final && text(pod, "/status/phase") != "Running";
        if !assessment.is_current() && !is_replaced {
            self.add_unhealthy(workload, pod, assessment);
        }
    }

    fn add_failed_run(&mut self, job: ObjectName, pod: &Value, now: i64) {
        let created = text(pod, "/metadata/creationTimestamp");
        let known = self.failed_runs.get(&job);
        if known.is_some_and(|(known, _)| known.as_str() > created) {
            return;
        }

        let facts = PodFacts {
            pod: pod.clone(),
            now,
            ..PodFacts::default()
        };
        if let Some(cause) = diagnose(&facts).first() {
            self.failed_runs
                .insert(job, (created.to_owned(), failing_pod(pod, cause)));
        }
    }

    /// The newest failed pod of a Job.
    pub fn failed_pod(&self, job: &ObjectName) -> Option<FailingPod> {
        self.failed_runs.get(job).map(|(_, pod)| pod.clone())
    }

    fn add_unhealthy(&mut self, workload: ObjectName, pod: &Value, assessment: Assessment) {
        let node = text(pod, "/spec/nodeName");
        let example = Example {
            pod: name_of("Pod", pod),
            node: node.to_owned(),
            is_one_off: is_one_off(pod) || is_helm_test(pod),
            waits_for_room: waits_for_room(pod),
            is_node_down: self.down_nodes.contains(node),
            assessment,
        };

        let pods = self.unhealthy.entry(workload).or_insert_with(|| Unhealthy {
            failed: 0,
            example: example.clone(),
            is_on_one_node: true,
            may_be_standbys: true,
        });
        pods.failed += usize::from(example.assessment.has_failed());
        pods.may_be_standbys &=
            example.assessment.may_be_standby || !example.assessment.has_failed();
        pods.is_on_one_node &= pods.example.node == node;
        if example.rank() > pods.example.rank() {
            pods.example = example;
        }
    }

    pub fn summary(&self, owner: &ObjectName) -> Pods {
        self.summaries.get(owner).copied().unwrap_or_default()
    }

    /// The node of all pods that the workload waits for.
    pub fn awaited_node(&self, workload: &ObjectName) -> Option<ObjectName> {
        self.unhealthy.get(workload)?.node()
    }

    /// Whether the workload's next pod may only be waiting for the room of one that will end. That pod has its own deadline.
    pub fn is_queued(&self, workload: &ObjectName) -> bool {
        self.stopping.contains(workload)
            || (workload.kind == "Job" && self.running_jobs.contains(&workload.namespace))
    }

    pub async fn problems(&self, client: &Client) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut explained = 0;
        for (workload, pods) in &self.unhealthy {
            let Example {
                pod, assessment, ..
            } = &pods.example;
            if !assessment.has_failed() && !assessment.is_delayed {
                // A workload reports its own progress.
                if workload == pod {
                    problems.push(progress(pod.clone(), assessment).depending_on(pods.node()));
                }
                continue;
            }

            explained += 1;
            let facts = if explained > EXPLAINED_MAX {
                None
            } else {
                match gather(client, &pod.namespace, &pod.name).await {
                    Err(error) if error.is_not_found() => continue,
                    facts => facts.ok().map(crate::pod::probe_details::remove),
                }
            };
            let mut problem = pods_problem(workload, pods, facts.as_ref());
            problem.may_recover = assessment.may_recover;
            problem.may_be_standby = pods.may_be_standbys
                && matches!(workload.kind.as_str(), "Deployment" | "StatefulSet");
            if pods.example.waits_for_room && self.is_queued(workload) {
                problem.severity = Severity::Watch;
            }
            problems.push(problem);
        }
        problems
    }
}

fn pods_problem(workload: &ObjectName, pods: &Unhealthy, facts: Option<&PodFacts>) -> Problem {
    let Example {
        pod, assessment, ..
    } = &pods.example;
    let known = facts.and_then(|facts| diagnose(facts).into_iter().next());
    let failing = facts
        .zip(known.as_ref())
        .map(|(facts, cause)| failing_pod(&facts.pod, cause));
    let mut cause = known.unwrap_or_else(|| assessed_cause(pod, assessment));
    if pods.failed > 1 {
        cause.problem = format!("{} pods do not run: {}", pods.failed, cause.problem);
    }
    if workload.kind == "StatefulSet" && assessment.has_failed() && !pods.example.is_node_down {
        cause = cause.mend("if you have corrected the template, delete this pod: a StatefulSet waits for it to be ready");
    }
    let cause = cause.command(match pod.namespace.as_str() {
        "default" => format!("coracle why {}", pod.name),
        namespace => format!("coracle -n {namespace} why {}", pod.name),
    });

    let severity = if assessment.has_failed() && !pods.example.is_one_off {
        Severity::Act
    } else {
        Severity::Watch
    };
    let problem = Problem {
        pod: failing,
        ..Problem::new(Code::PodsNotReady, severity, workload.clone(), cause)
    };
    problem
        .depending_on(pods.node())
        .depending_on(facts.map_or_default(prerequisites))
}

/// Whether the end of another pod may give this one a node. The scheduler says on how many nodes that would not help.
fn waits_for_room(pod: &Value) -> bool {
    let message = text(condition(pod, "PodScheduled"), "/message");
    let fits_nowhere = Unschedulable::parse(message).preemption == Some(Preemption::NotHelpful);
    // Preemption does not consider devices, which a pod's end does free.
    text(pod, "/spec/nodeName").is_empty()
        && (!fits_nowhere || present(pod, "/spec/resourceClaims"))
}

/// A command that a person has run with `kubectl run` or `kubectl debug`, and that has ended by itself.
fn is_one_off(pod: &Value) -> bool {
    let is_by_hand = text(pod, "/metadata/labels/run") == text(pod, "/metadata/name")
        || boolean(pod, "/spec/containers/0/stdin");
    is_by_hand && text(pod, "/status/phase") == "Failed" && text(pod, "/status/reason").is_empty()
}

/// The claims of a pod, and the nodes to which it is tied while it has none.
fn prerequisites(facts: &PodFacts) -> Vec<ObjectName> {
    let claims = facts
        .references
        .iter()
        .filter(|reference| reference.kind == ReferenceKind::Claim);
    let mut objects: Vec<ObjectName> = (claims.clone())
        .map(|claim| ObjectName::new("PersistentVolumeClaim", facts.namespace(), &claim.name))
        .collect();

    if text(&facts.pod, "/spec/nodeName").is_empty() {
        objects.extend(crate::pod::compose::prerequisite(facts));
        let selected = text(&facts.pod, "/spec/nodeSelector/kubernetes.io~1hostname");
        let nodes = claims
            .flat_map(|claim| &claim.volume_nodes)
            .map(String::as_str)
            .chain([selected]);
        objects.extend(
            nodes
                .filter(|node| !node.is_empty())
                .map(|node| ObjectName::new("Node", "", node)),
        );
    }
    objects
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn problem(nodes: &[&str]) -> Problem {
        let mut survey = PodSurvey::new(&[json!({"metadata": {"name": "dead"}})]);
        for node in nodes {
            let metadata = json!({
                "name": format!("on-{node}"), "namespace": "shop", "labels": {"pod-template-hash": "5f6d"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5f6d", "controller": true}],
            });
            survey.add(
                &json!({"metadata": metadata, "spec": {"nodeName": node}}),
                0,
            );
        }

        assert_eq!(survey.unhealthy.len(), 1);
        let (workload, pods) = survey.unhealthy.first_key_value().unwrap();
        pods_problem(workload, pods, None)
    }

    #[test]
    fn pods_count_for_their_deployment() {
        let problem = problem(&["a", "b"]);
        assert_eq!(
            problem.object.unwrap().to_string(),
            "deployment/web in namespace shop"
        );
        assert!(
            problem.title.starts_with("2 pods do not run"),
            "{}",
            problem.title
        );
    }

    #[test]
    fn a_failed_command_of_a_person_is_no_alarm() {
        for (label, reason, want) in [
            ("run", "", Severity::Watch),
            ("run", "Evicted", Severity::Act),
            ("app", "", Severity::Act),
            ("test", "", Severity::Watch),
            ("pre-install,test", "", Severity::Act),
        ] {
            let mut survey = PodSurvey::default();
            let metadata = json!({"name": "a", "labels": {label: "a"}, "annotations": {"helm.sh/hook": label}});
            survey.add(
                &json!({"metadata": metadata, "status": {"phase": "Failed", "reason": reason}}),
                0,
            );

            let (workload, pods) = survey.unhealthy.first_key_value().unwrap();
            assert_eq!(pods_problem(workload, pods, None).severity, want);
        }
    }

    #[test]
    fn an_ended_compose_service_is_reported_until_its_pod_is_replaced() {
        use coracle_records::compose::POD_OPTIONS;
        for (phase, is_reported) in [("Running", true), ("Failed", false)] {
            let metadata = json!({
                "name": "migrate-5f6d-a",
                "annotations": {POD_OPTIONS: r#"{"containers": {"app": {"restart": "no"}}}"#},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "migrate-5f6d", "controller": true}],
            });
            let ended = json!({"name": "app", "state": {"terminated": {"exitCode": 1}}});
            let status = json!({"phase": phase, "containerStatuses": [ended]});

            let mut survey = PodSurvey::default();
            survey.add(
                &json!({"metadata": metadata, "spec": {"nodeName": "a"}, "status": status}),
                0,
            );
            assert_eq!(!survey.unhealthy.is_empty(), is_reported, "{phase}");
        }
    }

    #[test]
    fn a_dead_node_explains_only_its_own_pods() {
        assert_eq!(
            problem(&["dead"]).depends_on,
            [ObjectName::new("Node", "", "dead")]
        );

        let mixed = problem(&["dead", "alive"]);
        assert!(
            mixed.depends_on.is_empty() && mixed.title.contains("on-alive"),
            "{mixed:?}"
        );
    }

    #[test]
    fn a_pod_that_fits_no_empty_node_is_not_queued() {
        let waits = ["2", "1 No preemption victims found for incoming pod, 1"].map(|nodes| {
            let message =
                format!("1 a, 1 b. preemption: {nodes} Preemption is not helpful for scheduling.");
            waits_for_room(
                &json!({"status": {"conditions": [{"type": "PodScheduled", "message": message}]}}),
            )
        });
        assert_eq!(waits, [false, true]);
    }
}
