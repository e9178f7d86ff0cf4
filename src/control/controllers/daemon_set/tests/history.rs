//! Which revisions are kept.

use super::*;

#[test]
fn old_unused_revisions_are_deleted() {
    let history = |limit: Value, pods: &[Value]| {
        let mut objects = vec![
            revision("r1", -2, &template("i:8")),
            revision("r2", -1, &template("i:9")),
        ];
        objects.extend_from_slice(pods);
        let spec = json!({"revisionHistoryLimit": limit, "updateStrategy": {"type": "OnDelete"}});
        steps(set(&spec), &objects)
    };
    // Kept: those in use, and the one before the newest.
    for (limit, expected) in [
        (json!(null), &[][..]),
        (json!(3), &[]),
        (json!(1), &["delete log-r1", "delete log-r2"]),
        (
            json!(0),
            &["delete log-r1", "delete log-r2", "delete log-one"],
        ),
    ] {
        assert_eq!(history(limit.clone(), &[]), expected, "{limit}");
    }
    let live = [node("n1", &json!({})), pod("n1", "r1", "ready")];
    assert_eq!(
        history(json!(0), &live),
        ["delete log-r2", "delete log-one"]
    );
}

#[test]
fn an_earlier_template_reuses_its_revision() {
    let mut objects = vec![
        revision("one", 1, &template("i:1")),
        revision("two", 2, &template("i:2")),
    ];
    let plan = |objects: &[Value]| {
        DaemonSets.reconcile(
            &ClusterState::of(objects),
            &("a".into(), "log".into()),
            now(),
        )
    };
    objects.push(set(&json!({"template": template("i:1")})));
    let found = plan(&objects);
    assert!(
        matches!(found.actions.as_slice(), [Action::Patch { target, .. }] if target.name == "log-one")
    );
    objects.pop();
    objects.push(set(&json!({"template": template("i:3")})));
    let result = plan(&objects);
    assert!(
        matches!(result.actions.as_slice(), [Action::Create { target, .. }] if target.kind == "ControllerRevision")
    );
}
