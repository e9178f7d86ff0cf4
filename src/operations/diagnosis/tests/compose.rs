use super::*;
use coracle_object_status::{State, assess};
use coracle_records::compose::{GATE, POD_OPTIONS, PROJECT};
use coracle_records::compose_runs::{ROLE, SERVER};
use coracle_records::compose_state::{PAUSED_CONDITION, WAIT};

fn service_pod(patch: &Value) -> Value {
    let options = json!({"containers": {"app": {"restart": "no"}}, "pinnedBy": "./media"});
    let metadata =
        json!({"labels": {PROJECT: "shop"}, "annotations": {POD_OPTIONS: options.to_string()}});
    let mut pod = pod(json!({"metadata": metadata}));
    json_patch::merge(&mut pod, patch);
    pod
}

#[test]
fn pods_of_a_project_are_judged_and_explained() {
    let gated = |reason: &str| {
        let wait =
            json!({"for": reason, "deployment": "db", "container": "db", "condition": "healthy"});
        json!({
            "metadata": {"annotations": {WAIT: wait.to_string()}},
            "spec": {"nodeName": null, "schedulingGates": [{"name": GATE}]},
        })
    };
    let ended = |code: i32, ready: &str| {
        json!({"status": {
            "phase": "Running", "conditions": [{"type": "Ready", "status": ready}],
            "containerStatuses": [{"name": "app", "state": {"terminated": {"exitCode": code}}}],
        }})
    };
    let mut server = ended(0, "True");
    server["metadata"] = json!({"annotations": {ROLE: SERVER}});
    let pinned =
        json!({"spec": {"nodeName": null, "nodeSelector": {"kubernetes.io/hostname": "pi"}}});

    let paused = json!({"status": {"phase": "Running", "conditions": [
        {"type": "Ready", "status": "True"},
        {"type": PAUSED_CONDITION, "status": "True", "message": "app"},
    ]}});

    for (patch, now, state, words) in [
        (paused, NOW, State::Failed, "compose -p shop unpause"),
        (
            gated("dependency"),
            NOW,
            State::InProgress,
            "waits for service db to be healthy",
        ),
        (
            gated("dependency"),
            NOW + 3600,
            State::Failed,
            "why deployment/db",
        ),
        (
            gated("missingDependency"),
            NOW,
            State::Failed,
            "db, which does not exist",
        ),
        (
            ended(0, "True"),
            NOW,
            State::Current,
            "has finished successfully",
        ),
        (
            ended(3, "False"),
            NOW - 99,
            State::Failed,
            "code 3 and does not restart",
        ),
        (server, NOW, State::Failed, "publishes a port"),
        (
            pinned,
            NOW,
            State::Failed,
            "stays on node pi, which is not ready",
        ),
    ] {
        let facts = PodFacts {
            pod: service_pod(&patch),
            node: patch.get("status").map(|_| Lookup::Unknown),
            nodes: Some(vec![json!({"metadata": {"name": "pi"}})]),
            now,
            ..PodFacts::default()
        };
        let report = pod_report(&facts, &diagnose(&facts));
        assert!(report.contains(words), "{report}");
        assert_eq!(assess("Pod", &facts.pod, now).state, state, "{report}");
    }
}
