//! Which pods an update replaces, and which template new pods use.

use super::*;

fn mixed(states: &[(&str, &str)]) -> Vec<Value> {
    let states = (0..).zip(states);
    states
        .map(|(n, (revision, state))| pod(n, revision, state))
        .collect()
}

fn partition(partition: i32) -> Value {
    json!({"updateStrategy": {"rollingUpdate": {"partition": partition}}})
}

#[test]
fn pods_are_updated_one_by_one_from_the_highest() {
    let old = pods("one", &["ready", "ready", "ready"]);
    check_rows(vec![
        (
            "the highest first",
            json!({}),
            old.clone(),
            &["delete web-2"],
        ),
        (
            "the next once it is ready",
            json!({}),
            mixed(&[("one", "ready"), ("one", "ready"), ("two", "ready")]),
            &["delete web-1"],
        ),
        (
            "not before",
            json!({}),
            mixed(&[("one", "ready"), ("one", "ready"), ("two", "waiting")]),
            &[],
        ),
        (
            "waits while it terminates",
            json!({}),
            mixed(&[("one", "ready"), ("one", "ready"), ("one", "ending")]),
            &[],
        ),
        (
            "ordered: a broken pod blocks the update until a user deletes it",
            json!({}),
            mixed(&[("one", "ready"), ("two", "waiting"), ("one", "ready")]),
            &[],
        ),
        (
            "parallel: a broken old pod is replaced",
            parallel(),
            mixed(&[("one", "ready"), ("one", "waiting"), ("one", "ready")]),
            &["delete web-1"],
        ),
        (
            "no other pod is deleted while a new one is broken",
            parallel(),
            mixed(&[("one", "ready"), ("one", "ready"), ("two", "waiting")]),
            &[],
        ),
        (
            "more at once",
            json!({"updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}}}),
            old.clone(),
            &["delete web-2", "delete web-1"],
        ),
        (
            "a percentage, rounded down, at least one",
            json!({"updateStrategy": {"rollingUpdate": {"maxUnavailable": "30%"}}}),
            old.clone(),
            &["delete web-2"],
        ),
        (
            "surplus pods are deleted first",
            json!({"replicas": 2}),
            old.clone(),
            &["delete web-2"],
        ),
        (
            "OnDelete deletes nothing",
            json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}),
            old,
            &[],
        ),
        (
            "OnDelete recreates deleted pods from the newest template",
            json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}),
            mixed(&[("one", "ready"), ("one", "ready")]),
            &["create web-2 two"],
        ),
    ]);
}

#[test]
fn below_the_partition_the_old_template_stays() {
    let old = pods("one", &["ready", "ready", "ready"]);
    let mut later = partition(1);
    later["ordinals"] = json!({"start": 5});
    let from_five = |revisions: [&str; 3]| -> Vec<Value> {
        (5..)
            .zip(revisions)
            .map(|(n, revision)| pod(n, revision, "ready"))
            .collect()
    };
    check_rows(vec![
        ("above it", partition(2), old.clone(), &["delete web-2"]),
        (
            "not below",
            partition(2),
            mixed(&[("one", "ready"), ("one", "ready"), ("two", "ready")]),
            &[],
        ),
        ("nobody", partition(3), old, &[]),
        (
            "a missing one below is of the old one",
            partition(2),
            vec![],
            &["create web-0 one"],
        ),
        (
            "one above of the new one",
            partition(2),
            pods("one", &["ready", "ready"]),
            &["create web-2 two"],
        ),
        (
            "counted from where ordinals begin",
            later.clone(),
            from_five(["one", "one", "two"]),
            &["delete web-6"],
        ),
        (
            "pods below the partition stay",
            later,
            from_five(["one", "two", "two"]),
            &[],
        ),
    ]);
}

#[test]
fn availability_counts_in_an_update() {
    let mut spec = parallel();
    spec["minReadySeconds"] = 3600.into();
    let fresh = mixed(&[("one", "ready"), ("one", "ready"), ("two", "ready")]);
    // All pods have been ready for 3590 seconds. Old pods that are not available yet may be deleted.
    assert_eq!(steps(set(&spec), &fresh), ["delete web-1", "delete web-0"]);
    spec["minReadySeconds"] = 60.into();
    assert_eq!(steps(set(&spec), &fresh), ["delete web-1"]);
}

#[test]
fn unused_revisions_are_deleted() {
    let history = |limit: i32, pods: &[Value]| {
        let mut objects = vec![
            revision("r1", -3, "i:7"),
            revision("r2", -2, "i:8"),
            revision("r3", -1, "i:9"),
        ];
        objects.extend_from_slice(pods);
        let spec = json!({"replicas": pods.len(), "revisionHistoryLimit": limit});
        steps(set(&spec), &objects)
    };
    assert_eq!(history(3, &[]), [""; 0]);
    assert_eq!(history(1, &[]), ["delete r1", "delete r2"]);
    assert_eq!(history(0, &[]), ["delete r1", "delete r2", "delete r3"]);
    let mut spec = json!({"replicas": 1, "revisionHistoryLimit": 0});
    spec["updateStrategy"] = json!({"type": "OnDelete", "rollingUpdate": null});
    let live = [
        revision("r1", -3, "i:7"),
        revision("r2", -2, "i:8"),
        pod(0, "r1", "ready"),
    ];
    assert_eq!(steps(set(&spec), &live), ["delete r2"]);
}

#[test]
fn an_earlier_template_reuses_its_revision() {
    let back = set(&json!({"template": template("i:1")}));
    let plan = reconcile_set(back, &[]);
    let [Action::Patch { target, patch, .. }] = plan.actions.as_slice() else {
        panic!("{plan:?}");
    };
    assert_eq!(
        (target.name.as_str(), patch),
        ("one", &json!({"revision": 3}))
    );
    let new = set(&json!({"template": template("i:3")}));
    let plan = reconcile_set(new, &[]);
    assert!(
        matches!(plan.actions.as_slice(), [Action::Create { target, .. }] if target.kind == "ControllerRevision")
    );
}
