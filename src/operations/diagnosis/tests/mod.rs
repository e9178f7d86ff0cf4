//! Table tests: facts and the words that the report must contain.
mod compose;
mod config;
mod container_exit;
mod failed;
mod failing_pod;
mod images;
mod other_objects;
mod scheduling;

use super::gather::references;
use super::pod::diagnose;
use crate::pod::pod_facts::{Lookup, PodFacts, ReferenceKind};
use crate::pod::pod_report;
use serde_json::{Value, json};

const NOW: i64 = 1_000;

/// A pod on node `n` with one container `app`, changed by a merge patch.
fn pod(patch: Value) -> Value {
    let mut pod = json!({
        "metadata": {"name": "web", "namespace": "shop", "uid": "u", "creationTimestamp": "1970-01-01T00:15:00Z"},
        "spec": {"nodeName": "n", "restartPolicy": "Always", "containers": [{"name": "app", "image": "r.io/a/app:1"}]},
        "status": {"phase": "Pending", "conditions": [{"type": "Ready", "status": "False"}]},
    });
    json_patch::merge(&mut pod, &patch);
    pod
}

/// `app` waits.
fn waiting(reason: &str, message: &str) -> Value {
    pod(json!({"status": {"containerStatuses": [
        {"name": "app", "restartCount": 0, "ready": false, "state": {"waiting": {"reason": reason, "message": message}}}]}}))
}

/// `app` is in CrashLoopBackOff after an end.
fn crashed(code: i64, reason: &str) -> Value {
    pod(json!({"status": {"phase": "Running", "containerStatuses": [
        {"name": "app", "restartCount": 4, "ready": false,
         "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s"}},
         "lastState": {"terminated": {"exitCode": code, "reason": reason}}}]}}))
}

/// `app` runs and is not ready; `container` is merged into its spec.
fn unready(container: Value, started: bool) -> Value {
    let mut spec = json!({"name": "app", "image": "i"});
    json_patch::merge(&mut spec, &container);
    pod(
        json!({"spec": {"containers": [spec]}, "status": {"phase": "Running", "containerStatuses": [
        {"name": "app", "restartCount": 0, "ready": false, "started": started, "state": {"running": {"startedAt": "1970-01-01T00:16:00Z"}}}]}}),
    )
}

fn unplaced(message: &str) -> Value {
    pod(
        json!({"spec": {"nodeName": null, "nodeSelector": {"disk": "fast"}},
        "status": {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}]}}),
    )
}

fn over(reason: &str, message: &str) -> Value {
    pod(json!({"status": {"phase": "Failed", "reason": reason, "message": message}}))
}

fn healthy() -> Value {
    pod(
        json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [
        {"name": "app", "restartCount": 0, "ready": true, "started": true, "state": {"running": {"startedAt": "1970-01-01T00:16:00Z"}}}]}}),
    )
}

fn event(reason: &str, message: &str) -> Value {
    json!({"reason": reason, "message": message, "lastTimestamp": "1970-01-01T00:16:30Z",
           "involvedObject": {"fieldPath": "spec.containers{app}"}})
}

fn facts(pod: Value) -> PodFacts {
    PodFacts {
        references: references(&pod),
        node: Some(Lookup::Found(
            json!({"metadata": {"name": "n"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
        )),
        nodes: Some(vec![json!({
            "metadata": {"name": "n"}, "spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]},
            "status": {"allocatable": {"cpu": "2", "memory": "1Gi"}}
        })]),
        pod,
        events: Vec::new(),
        predecessor: None,
        now: NOW,
    }
}

fn with_events(pod: Value, events: &[(&str, &str)]) -> PodFacts {
    PodFacts {
        events: events
            .iter()
            .map(|(reason, message)| event(reason, message))
            .collect(),
        ..facts(pod)
    }
}

fn with_references(pod: Value, kind: ReferenceKind, found: &Lookup) -> PodFacts {
    let mut facts = facts(pod);
    for reference in facts
        .references
        .iter_mut()
        .filter(|reference| reference.kind == kind)
    {
        reference.found = found.clone();
    }
    facts
}

/// Name, facts and words that the report must contain.
type Situation = (&'static str, PodFacts, &'static [&'static str]);

fn situations() -> Vec<Situation> {
    [
        images::situations,
        container_exit::situations,
        config::situations,
        scheduling::situations,
        failed::situations,
    ]
    .into_iter()
    .flat_map(|situations| situations())
    .collect()
}

#[test]
fn situations_are_explained() {
    let situations = situations();
    assert!(situations.len() >= 25);
    for (name, facts, expected) in situations {
        let causes = diagnose(&facts);
        assert!(!causes.is_empty(), "{name}: nothing found");
        let text = pod_report(&facts, &causes);
        // The comparison ignores case because the report capitalises sentences.
        for phrase in expected {
            assert!(
                text.to_lowercase().contains(&phrase.to_lowercase()),
                "{name}: {phrase:?} is not in\n{text}"
            );
        }
        assert!(
            causes.iter().all(|cause| !cause.fix.is_empty()),
            "{name}: no fix\n{text}"
        );
        assert!(!text.contains(".."), "{name}\n{text}");
    }
}

#[test]
fn the_most_immediate_cause_is_first() {
    let mut facts = with_events(crashed(1, "Error"), &[("FailedMount", "long ago")]);
    let causes = diagnose(&facts);
    assert_eq!(causes.len(), 1, "{causes:?}");
    facts.node = Some(Lookup::Missing);
    assert!(diagnose(&facts)[0].problem.contains("does not exist"));
}

#[test]
fn healthy_pods_have_nothing_wrong() {
    let mut restarted = healthy();
    restarted["status"]["containerStatuses"][0]["restartCount"] = json!(3);
    restarted["status"]["containerStatuses"][0]["lastState"] =
        json!({"terminated": {"exitCode": 1, "reason": "Error"}});
    for (pod, expected) in [
        (healthy(), "is Running and Ready: nothing is wrong."),
        (
            pod(json!({"status": {"phase": "Succeeded"}})),
            "has finished successfully: nothing is wrong.",
        ),
        (
            restarted,
            "has restarted 3 times; the previous run exited with code 1 (Error).",
        ),
    ] {
        // Old events do not make a healthy pod unhealthy.
        let facts = with_events(
            pod,
            &[
                ("Unhealthy", "Readiness probe failed"),
                ("Failed", "Failed to pull image"),
            ],
        );
        let causes = diagnose(&facts);
        assert!(causes.is_empty(), "{causes:?}");
        let text = pod_report(&facts, &causes);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn malformed_objects_do_not_panic() {
    for pod in [
        json!(null),
        json!({}),
        json!({"metadata": 1, "spec": [], "status": "x"}),
        json!({"metadata": {"deletionTimestamp": "never"}, "spec": {"containers": [1, null], "volumes": {}}, "status": {"containerStatuses": [{"state": 5}], "conditions": 7}}),
        json!({"spec": {"nodeName": "n", "containers": [{"name": "a", "readinessProbe": {}}]}, "status": {"phase": "Running", "containerStatuses": [{"name": "a", "state": {"running": {}}}]}}),
    ] {
        let facts = with_events(pod, &[("Killing", ""), ("Unhealthy", "")]);
        let causes = diagnose(&facts);
        assert!(!causes.is_empty());
        assert!(!pod_report(&facts, &causes).is_empty());
    }
}

#[test]
fn a_pod_refers_to_each_object_once() {
    let pod = json!({"metadata": {"name": "p"}, "spec": {
        "imagePullSecrets": [{"name": "s"}],
        "volumes": [{"name": "a", "configMap": {"name": "m", "optional": true, "items": [{"key": "x"}]}},
                    {"name": "b", "ephemeral": {}}, {"name": "c", "secret": {"secretName": "s"}}],
        "containers": [{"env": [{"valueFrom": {"configMapKeyRef": {"name": "m", "key": "k"}}}],
                        "volumeMounts": [{"name": "a"}, {"name": "c"}]}],
    }});
    let found: Vec<(ReferenceKind, String, bool, Vec<String>)> = references(&pod)
        .into_iter()
        .map(|reference| {
            (
                reference.kind,
                reference.name,
                reference.optional,
                reference.keys,
            )
        })
        .collect();
    let text = str::to_owned;
    assert_eq!(
        found,
        [
            (ReferenceKind::PullSecret, text("s"), false, vec![]),
            (ReferenceKind::ConfigMap, text("m"), false, vec![text("k")]),
            (ReferenceKind::Claim, text("p-b"), false, vec![]),
            (ReferenceKind::Secret, text("s"), false, vec![]),
        ]
    );
}

#[test]
fn a_pod_that_waits_in_silence_gets_its_cause_from_events() {
    let mut hooked = waiting("ContainerCreating", "");
    hooked["spec"]["containers"][0]["lifecycle"] = json!({"postStart": {}});
    let mut rebooted = waiting("ContainerCreating", "");
    rebooted["status"]["containerStatuses"][0]["lastState"] =
        json!({"terminated": {"reason": "Unknown"}});

    for (pod, reason, words) in [
        (hooked, "Started", "postStart hook"),
        (rebooted, "FailedMount", "cannot be mounted"),
        (waiting("ErrImagePull", ""), "FailedMount", "image"),
    ] {
        let causes = diagnose(&with_events(pod, &[(reason, "x")]));
        assert!(causes[0].problem.contains(words), "{causes:?}");
    }
}

#[test]
fn an_update_that_waits_for_its_own_port_needs_recreate() {
    let with_port = |port: u16| {
        let mut pod = unplaced(coracle_client::reasons::scheduling::PORTS);
        pod["spec"]["containers"][0]["ports"] = json!([{"hostPort": port}]);
        pod
    };
    for (old_port, want) in [(Some(80), true), (Some(81), false), (None, false)] {
        let facts = PodFacts {
            predecessor: old_port.map(with_port),
            ..facts(with_port(80))
        };
        let report = pod_report(&facts, &diagnose(&facts));
        assert_eq!(report.contains("Recreate"), want, "{report}");
    }
}
