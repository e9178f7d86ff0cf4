use super::*;
use coracle_records::compose::SERVICE;

const DELETED: &str = "2026-01-01T00:00:00Z";

fn object(api_version: &str, kind: &str, name: &str, fields: &Value) -> Value {
    let namespace = (!matches!(kind, "Node" | "Namespace")).then_some("shop");
    let metadata = json!({"namespace": namespace, "name": name, "uid": name});
    let mut object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata});
    json_patch::merge(&mut object, fields);
    object
}

fn owners(kind: &str, name: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}])
}

fn annotated(name: &str, value: &Value) -> Value {
    json!({"metadata": {"annotations": {name: value.to_string()}}})
}

fn running(name: &str, image: &str) -> Value {
    json!({"spec": {"containers": [{"name": name, "image": image}]}})
}

/// Reconciles a project whose database is healthy and whose pod `web` is gated. `changes` has a merge patch for each
/// object's name.
fn reconcile(changes: &Value) -> Vec<Action> {
    let spec = json!({"selector": {}, "template": running("db", "db:16")});
    let db = json!({
        "metadata": {"labels": {SERVICE: "db"}, "annotations": {POD_OPTIONS: "{}"},
            "ownerReferences": owners("ReplicaSet", "set")},
        "spec": {"nodeName": "pi", "containers": [{"name": "db", "image": "db:16"}]},
        "status": {"containerStatuses": [
            {"name": "db", "ready": true, "imageID": "db@sha256:1", "state": {"running": {}}}]},
    });
    let web = json!({
        "metadata": {"labels": {SERVICE: "web"}, "annotations": {POD_OPTIONS: "{}"}},
        "spec": {"schedulingGates": [{"name": GATE}], "containers": [{"name": "web", "image": "web"}]},
    });
    let service =
        json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": {SERVICE: "db"}});
    let slice = json!({
        "metadata": {"labels": {crate::endpoints::SERVICE_NAME: "service"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.42.0.2"], "targetRef": {"uid": "pod"}}],
    });
    let set = json!({"metadata": {"ownerReferences": owners("Deployment", "db")}, "spec": spec});

    let objects = [
        (
            "v1",
            "Namespace",
            "shop",
            json!({"metadata": {"labels": {PROJECT: "shop"}}}),
        ),
        (
            "v1",
            "Node",
            "pi",
            json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
        ),
        ("apps/v1", "Deployment", "db", json!({"spec": spec})),
        ("apps/v1", "ReplicaSet", "set", set),
        ("v1", "Pod", "pod", db),
        ("v1", "Pod", "web", web),
        ("v1", "Service", "service", json!({"spec": service})),
        ("discovery.k8s.io/v1", "EndpointSlice", "slice", slice),
    ];
    let objects = objects.map(|(api_version, kind, name, mut fields)| {
        json_patch::merge(&mut fields, changes.get(name).unwrap_or(&json!({})));
        object(api_version, kind, name, &fields)
    });
    let key = (String::new(), "shop".to_owned());
    ComposeProjects
        .reconcile(&ClusterState::of(&objects), &key, Timestamp::UNIX_EPOCH)
        .actions
}

fn pod_patch(changes: &Value) -> Value {
    match reconcile(changes).pop() {
        Some(Action::StrategicPatch { patch, .. }) => patch,
        other => panic!("{changes}: {other:?}"),
    }
}

/// Null if the record is not written.
fn written_record(changes: &Value) -> Value {
    let Some(Action::Patch { patch, .. }) = reconcile(changes).into_iter().next() else {
        return Value::Null;
    };
    serde_json::from_str(patch["metadata"]["annotations"][RECORD].as_str().unwrap()).unwrap()
}

fn record(container: &str, reference: &str, pinned: &str) -> Value {
    json!({"images": [{"container": container, "reference": reference, "pinned": pinned}]})
}

/// The pod of `db` has ended in the run `1`.
fn ended(role: Option<&str>, exit_code: i32, is_ready: bool) -> Value {
    let options = json!({"containers": {"db": {"restart": "no"}}}).to_string();
    json!({
        "metadata": {"annotations": {POD_OPTIONS: options, ROLE: role, RUN: "1"}},
        "status": {
            "conditions": [{"type": "ContainersReady", "status": if is_ready { "True" } else { "False" }}],
            "containerStatuses": [{"name": "db", "state": {"terminated": {"exitCode": exit_code}}}],
        },
    })
}

#[test]
fn only_a_one_shot_that_has_ended_by_itself_is_recorded() {
    let in_run = |run: &str| json!({"metadata": {"annotations": {RUN: run}}});
    for (pod, deployment, is_recorded) in [
        (ended(None, 0, true), in_run("1"), true),
        (ended(None, 0, false), in_run("1"), false),
        (ended(None, 1, false), in_run("1"), false),
        (ended(Some("server"), 0, true), in_run("1"), false),
        (ended(Some("one-shot"), 1, false), in_run("1"), true),
        (ended(Some("one-shot"), 1, false), in_run("2"), false),
    ] {
        let record = written_record(&json!({"pod": pod, "db": deployment}));
        assert_eq!(
            record["finished"].is_array(),
            is_recorded,
            "{pod} {deployment}"
        );
    }
}

#[test]
fn a_finished_one_shot_runs_again_only_in_another_run() {
    let finished =
        json!({"finished": [{"deployment": "db", "replicaSet": "set", "run": "1", "exitCode": 0}]});
    for (run, set, role, is_skipped) in [
        (Some("1"), "set", None, true),
        (Some("2"), "set", Some("one-shot"), false),
        (None, "set", None, false),
        (Some("inherited"), "set", None, true),
        (Some("inherited"), "other", Some("one-shot"), false),
        (Some("rollback-1"), "set", None, true),
        (Some("rollback-1"), "other", None, false),
        (Some("rollback-1"), "other", Some("one-shot"), true),
    ] {
        let successor = json!({"metadata": {"labels": {SERVICE: "db"}, "ownerReferences": owners("ReplicaSet", set)}});
        let deployment = json!({"metadata": {"annotations": {RUN: run, ROLE: role}}});
        let patch = pod_patch(
            &json!({"shop": annotated(RECORD, &finished), "web": successor, "db": deployment}),
        );
        assert_eq!(
            patch["metadata"]["annotations"][FINISHED] == "0",
            is_skipped,
            "{run:?} {set} {role:?}"
        );
    }
}

#[test]
fn a_service_restarts_when_its_dependency_has_another_pod() {
    use coracle_records::compose_runs::RESTARTS_WITH;
    for (followed, before, expected) in [
        (Some("web"), json!({"web": ["web"]}), "stays"),
        (Some("web"), json!({"web": ["earlier"]}), "restarts"),
        (Some("web"), json!({}), "is noted"),
        (None, json!({"web": ["earlier"]}), "stays"),
    ] {
        let dependency = json!({"deployment": "web", "container": "web", "condition": "started"});
        let mut pod = annotated(POD_OPTIONS, &json!({"dependsOn": [dependency]}));
        pod["metadata"]["annotations"][STARTED_AFTER] = json!(before.to_string());
        let deployment = json!({"metadata": {"annotations": {RESTARTS_WITH: followed}}});

        let patch = pod_patch(&json!({"pod": pod, "db": deployment}));
        let outcome = match &patch["spec"] {
            Value::Null => "is noted",
            spec if spec["activeDeadlineSeconds"] == 1 => "restarts",
            _ => "stays",
        };
        assert_eq!(outcome, expected, "{followed:?} {before}");
    }
}

#[test]
fn a_new_pod_waits_for_those_of_a_deleted_service() {
    let patch = pod_patch(&json!({"db": {"metadata": {"name": "other"}}}));
    assert!(
        matches!(Wait::of(&patch), Some(Wait::PreviousPod { .. })),
        "{patch}"
    );
}

#[test]
fn conditions_are_judged_on_current_pods() {
    let state = |state: Value| json!({"pod": {"status": {"containerStatuses": [{"name": "db", "state": state}]}}});
    let restoring = json!({"annotations": {coracle_records::replacement::STOPPED_FOR: "data"}});
    for (mut changes, expected) in [
        (json!({}), "started healthy"),
        (state(json!({"waiting": {}})), ""),
        (state(json!({"running": {}})), "started"),
        (
            state(json!({"terminated": {"exitCode": 0}})),
            "started completed",
        ),
        (state(json!({"terminated": {"exitCode": 1}})), "started"),
        (
            json!({"pod": {"metadata": {"deletionTimestamp": DELETED}}}),
            "",
        ),
        (json!({"pod": {"status": {"phase": "Failed"}}}), ""),
        (
            json!({"pi": {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}}),
            "",
        ),
        (json!({"slice": {"endpoints": []}}), ""),
        (
            json!({"db": {"spec": {"template": running("db", "db:17")}}}),
            "",
        ),
        (json!({"db": {"metadata": {"uid": "recreated"}}}), ""),
        (json!({"db": {"metadata": {"name": "other"}}}), ""),
        (json!({"db": {"spec": {"replicas": 2}}}), ""),
        (
            json!({"db": {"spec": {"replicas": 0}}}),
            "started healthy completed",
        ),
        (
            json!({"db": {"metadata": restoring, "spec": {"replicas": 0}}}),
            "",
        ),
    ] {
        let mut met = vec!["started", "healthy", "completed"];
        met.retain(|condition| {
            let dependency = json!({"deployment": "db", "container": "db", "condition": condition});
            changes["web"] = annotated(POD_OPTIONS, &json!({"dependsOn": [dependency]}));
            pod_patch(&changes)["spec"]["schedulingGates"].is_array()
        });
        assert_eq!(met.join(" "), expected, "{changes}");
    }
}

#[test]
fn an_optional_dependency_is_awaited_until_it_fails() {
    let running = json!({"running": {}});
    for (state, health, is_awaited) in [
        (&running, "db=starting", true),
        (&running, "db=unhealthy", false),
        (&json!({"terminated": {"exitCode": 1}}), "", false),
    ] {
        let kind = coracle_records::compose_state::HEALTH_CONDITION;
        let status = json!({
            "containerStatuses": [{"name": "db", "state": state}],
            "conditions": [{"type": kind, "status": "False", "message": health}],
        });
        let dependency = json!({"deployment": "db", "container": "db", "condition": "healthy", "isOptional": true});
        let web = annotated(POD_OPTIONS, &json!({"dependsOn": [dependency]}));

        let patch = pod_patch(&json!({"pod": {"status": status}, "web": web}));
        assert_eq!(
            patch["spec"]["schedulingGates"].is_null(),
            is_awaited,
            "{status}"
        );
    }
}

#[test]
fn a_pod_that_must_wait_is_told_why_once() {
    let previous = json!({"metadata": {"deletionTimestamp": DELETED, "labels": {SERVICE: "web"}}, "status": null});
    for (mut changes, expected) in [
        (
            json!({"pod": previous}),
            Wait::PreviousPod {
                pod: "pod".into(),
                node: "pi".into(),
            },
        ),
        (
            json!({"shop": {"metadata": {"labels": null}}}),
            Wait::ForeignNamespace,
        ),
        (
            json!({"shop": annotated(RECORD, &json!(1))}),
            unreadable(RECORD),
        ),
    ] {
        let patch = pod_patch(&changes);
        assert_eq!(Wait::of(&patch), Some(expected));

        changes["web"] = patch;
        assert_eq!(reconcile(&changes), []);
    }
}

#[test]
fn the_first_digest_of_a_reference_stays() {
    let first = record("db", "db:16", "db@sha256:1");
    let stored =
        |reference| json!({"shop": annotated(RECORD, &record("db", reference, "db@sha256:0"))});
    for (changes, expected) in [
        (json!({}), &first),
        (
            json!({"pod": {"metadata": {"deletionTimestamp": DELETED}}}),
            &first,
        ),
        (stored("db:15"), &first),
        (stored("db:16"), &Value::Null),
        (json!({"pod": running("db", "db:edited")}), &Value::Null),
    ] {
        assert_eq!(&written_record(&changes), expected, "{changes}");
    }
}

#[test]
fn a_new_pod_gets_the_recorded_image() {
    let stored = annotated(RECORD, &record("web", "web:1", "web@sha256:5"));
    for (reference, expected) in [
        ("web:1", "web@sha256:5"),
        ("web:2", "web:2"),
        ("web@sha256:6", "web@sha256:6"),
        ("db:16", "db@sha256:1"),
    ] {
        let patch = pod_patch(&json!({"shop": stored, "web": running("web", reference)}));
        assert_eq!(patch["spec"]["containers"][0]["image"], expected);
    }
}

#[test]
fn a_pinned_project_keeps_its_node_unless_another_is_named() {
    let pinned = annotated(POD_OPTIONS, &json!({"pinnedBy": "a device"}));
    let stored = annotated(RECORD, &json!({"node": "old"}));
    let term =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["new"]}]});
    let mut named = pinned.clone();
    named["spec"]["affinity"]["nodeAffinity"] =
        json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});

    for (changes, expected) in [
        (json!({"web": pinned}), None),
        (json!({"web": pinned, "pod": pinned}), Some("pi")),
        (json!({"web": pinned, "shop": stored}), Some("old")),
        (json!({"web": named, "shop": stored}), None),
        (json!({"shop": stored}), None),
    ] {
        let patch = pod_patch(&changes);
        assert_eq!(
            patch["spec"]["nodeSelector"]["kubernetes.io/hostname"].as_str(),
            expected,
            "{changes}"
        );
    }
    assert_eq!(
        written_record(&json!({"pod": pinned, "shop": stored}))["node"],
        "pi"
    );
}

#[test]
fn a_stopped_service_is_scaled_down_before_it_gets_another_pod() {
    use coracle_records::compose_control::STOP;
    // The Deployment has generation 2.
    for (generation, phase, expected) in [
        (json!(2), "Running", "waits"),
        (json!(2), "Failed", "scales down"),
        (json!(1), "Failed", "starts"),
        (json!(null), "Running", "waits"),
        (json!(null), "Failed", "starts"),
    ] {
        let mut pod = annotated(STOP, &json!({"number": 1, "generation": generation}));
        pod["status"] = json!({"phase": phase});
        let successor = json!({"metadata": {"labels": {SERVICE: "db"}}});
        let db = json!({"metadata": {"generation": 2}, "spec": {"replicas": 1}});

        let outcome = match reconcile(&json!({"pod": pod, "web": successor, "db": db})).pop() {
            Some(Action::PatchKeepingManagers { patch, .. }) if patch["spec"]["replicas"] == 0 => {
                "scales down"
            }
            Some(Action::StrategicPatch { patch, .. }) if patch["spec"].is_null() => "waits",
            Some(Action::StrategicPatch { .. }) => "starts",
            other => panic!("{other:?}"),
        };
        assert_eq!(outcome, expected, "{generation} {phase}");
    }
}

#[test]
fn a_stopped_pod_goes_when_its_service_changes() {
    let mut pod = annotated(
        coracle_records::compose_control::STOP,
        &json!({"number": 1}),
    );
    pod["status"] = json!({"phase": "Failed"});
    for (image, is_deleted) in [("db:16", false), ("db:17", true)] {
        let actions =
            reconcile(&json!({"pod": pod, "db": {"spec": {"template": running("db", image)}}}));
        assert_eq!(
            actions
                .iter()
                .any(|action| matches!(action, Action::Delete { .. })),
            is_deleted,
            "{image}"
        );
    }
}

#[test]
fn the_successor_in_a_stopped_service_keeps_its_gate() {
    let successor = json!({"metadata": {"labels": {SERVICE: "db"}, "ownerReferences": owners("ReplicaSet", "set")}});
    for (replicas, starts) in [(1, true), (0, false)] {
        let actions = reconcile(&json!({"web": successor, "db": {"spec": {"replicas": replicas}}}));
        let lifts_gate = |action: &Action| matches!(action, Action::StrategicPatch { patch, .. } if patch["spec"]["schedulingGates"].is_array());
        assert_eq!(actions.iter().any(lifts_gate), starts, "{actions:?}");
    }
}
