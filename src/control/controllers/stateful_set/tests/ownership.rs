//! Which pods belong to a StatefulSet, and their content.

use super::*;

#[test]
fn pods_with_matching_names_are_adopted_and_others_released() {
    let change = |pod: Value, change: Value| {
        let mut pod = pod;
        json_patch::merge(&mut pod, &change);
        pod
    };
    let alone = json!({"metadata": {"ownerReferences": null}});
    let first = || pod(0, "two", "ready");
    let stray = change(first(), alone.clone());
    let foreign = json!({"metadata": {"ownerReferences": [
        {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "o", "uid": "2", "controller": true}]}});
    let one = json!({"replicas": 1});
    check_rows(vec![
        (
            "a stray one",
            one.clone(),
            vec![stray.clone()],
            &["confirm web", "patch web-0 StatefulSet"],
        ),
        (
            "a pod with another name is not adopted",
            one.clone(),
            vec![change(
                stray.clone(),
                json!({"metadata": {"name": "else-0"}}),
            )],
            &["create web-0 two"],
        ),
        (
            "a pod with other labels is not adopted and blocks the name",
            one.clone(),
            vec![change(stray, json!({"metadata": {"labels": {"app": "x"}}}))],
            &[],
        ),
        (
            "a pod of another owner blocks the name",
            one.clone(),
            vec![change(first(), foreign)],
            &[],
        ),
        (
            "its labels no longer match",
            one.clone(),
            vec![change(
                first(),
                json!({"metadata": {"labels": {"app": "x"}}}),
            )],
            &["patch web-0"],
        ),
        (
            "its name does not belong to the set",
            one.clone(),
            vec![change(first(), json!({"metadata": {"name": "else-0"}}))],
            &["patch else-0"],
        ),
        (
            "adopted pods get identity labels",
            one,
            vec![change(
                first(),
                json!({"metadata": {"labels": {identity::POD_NAME: null}}}),
            )],
            &["patch web-0"],
        ),
    ]);
    let nothing = set(&json!({"selector": {"matchLabels": null}}));
    assert!(
        !steps(nothing, &[pod(0, "two", "ready")]).contains(&"create web-0 two".to_owned()),
        "an empty selector owns no pods"
    );
}

#[test]
fn pods_have_identity_labels() {
    let spec = json!({"volumeClaimTemplates": [{"metadata": {"name": "v"}, "spec": {}}]});
    let plan = reconcile_set(set(&spec), &[]);
    let created = |action: &Action| match action {
        Action::WithFollowUp { action, .. } => match action.as_ref() {
            Action::Create { target, object } if target.kind == "Pod" => Some(object.clone()),
            _ => None,
        },
        _ => None,
    };
    let pod = plan.actions.iter().find_map(created).unwrap();
    assert_eq!(
        pod["metadata"]["labels"],
        json!({"app": "web", LABEL: "two", identity::POD_NAME: "web-0", identity::POD_INDEX: "0"})
    );
    assert_eq!(pod["metadata"]["ownerReferences"], json!([owner()]));
    assert_eq!(pod["spec"]["hostname"], "web-0");
    assert_eq!(pod["spec"]["subdomain"], "svc");
    assert_eq!(
        pod["spec"]["volumes"],
        json!([{"name": "v", "persistentVolumeClaim": {"claimName": "v-web-0"}}])
    );
}
