//! Which nodes get a pod, and how finished pods are replaced.

use super::*;
use crate::replacement_back_off::FAILURES_ANNOTATION;
use coracle_object::placement::daemon_tolerations;
use k8s_openapi::api::core::v1::PodSpec;

#[test]
fn every_matching_node_gets_a_pod() {
    let both = || vec![pod("n1", "two", "ready"), pod("n2", "two", "ready")];
    let and = |mut objects: Vec<Value>, more: Vec<Value>| {
        objects.extend(more);
        objects
    };
    let of = |spec: Value| json!({"template": {"spec": spec}});
    let large = json!({"metadata": {"labels": {"size": "large"}}});
    let affine = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": "size", "operator": "Exists"}]}]}}}});
    let tolerant = json!({"tolerations": [{"key": "mine", "operator": "Exists"}]});
    let lost = changed(
        pod("gone", "two", "waiting"),
        &json!({"spec": {"nodeName": null, "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["gone"]}]}]}}}}}),
    );
    let younger = changed(
        pod("n1", "two", "ready"),
        &json!({"metadata": {"name": "younger", "uid": "younger", "creationTimestamp": "2026-01-01T00:55:00Z"}}),
    );
    check_rows(vec![
        (
            "both nodes",
            json!({}),
            vec![],
            &["create n1 two", "create n2 two"],
        ),
        (
            "a new node",
            json!({}),
            vec![pod("n1", "two", "ready")],
            &["create n2 two"],
        ),
        ("nothing to do", json!({}), both(), &[]),
        (
            "only nodes with the label",
            of(json!({"nodeSelector": {"size": "large"}})),
            vec![node("n3", &large)],
            &["create n3 two"],
        ),
        (
            "only nodes of the affinity",
            of(affine),
            vec![node("n3", &large)],
            &["create n3 two"],
        ),
        (
            "only the node of that name",
            of(json!({"nodeName": "n2"})),
            vec![],
            &["create n2 two"],
        ),
        (
            "no pod on a node with an untolerated taint",
            json!({}),
            and(both(), vec![tainted("n3", "mine", "NoSchedule")]),
            &[],
        ),
        (
            "NoSchedule keeps existing pods",
            json!({}),
            and(
                both(),
                vec![
                    tainted("n3", "mine", "NoSchedule"),
                    pod("n3", "two", "ready"),
                ],
            ),
            &[],
        ),
        (
            "NoExecute removes them",
            json!({}),
            and(
                both(),
                vec![
                    tainted("n3", "mine", "NoExecute"),
                    pod("n3", "two", "ready"),
                ],
            ),
            &["delete n3-two"],
        ),
        (
            "a tolerated taint",
            of(tolerant),
            vec![
                tainted("n1", "mine", "NoExecute"),
                pod("n2", "two", "ready"),
            ],
            &["create n1 two"],
        ),
        (
            "taints that every DaemonSet tolerates",
            json!({}),
            and(
                both(),
                vec![tainted(
                    "n3",
                    "node.kubernetes.io/unschedulable",
                    "NoSchedule",
                )],
            ),
            &["create n3 two"],
        ),
        (
            "a node that is not ready",
            json!({}),
            and(
                both(),
                vec![tainted("n3", "node.kubernetes.io/not-ready", "NoExecute")],
            ),
            &["create n3 two"],
        ),
        (
            "the node's label was removed",
            of(json!({"nodeSelector": {"size": "large"}})),
            vec![pod("n1", "two", "ready")],
            &["delete n1-two"],
        ),
        (
            "an unscheduled pod for a deleted node",
            json!({}),
            and(both(), vec![lost]),
            &["delete gone-two"],
        ),
        (
            "a pod bound to a deleted node is left to the garbage collector",
            json!({}),
            and(both(), vec![pod("gone", "two", "ready")]),
            &[],
        ),
        (
            "of two pods on a node the older is kept",
            json!({}),
            and(both(), vec![younger]),
            &["delete younger"],
        ),
        (
            "a terminating pod delays its replacement",
            json!({}),
            vec![pod("n1", "two", "ending"), pod("n2", "two", "ready")],
            &[],
        ),
    ]);
}

#[test]
fn a_new_leader_replaces_finished_pods_and_keeps_their_count_of_failures() {
    let failed = |before: Option<&str>| {
        changed(
            pod("n1", "two", "failed"),
            &json!({"metadata": {"annotations": {FAILURES_ANNOTATION: before}}}),
        )
    };
    let reconcile = |pod: Value| reconcile_set(set(&json!({})), &[node("n1", &json!({})), pod]);
    // The replacement carries the failure count, so it is created first.
    let done: Vec<_> = reconcile(failed(None))
        .actions
        .iter()
        .flat_map(describe)
        .collect();
    assert_eq!(done, ["create n1 two", "delete n1-two"]);

    let carried = |pod: Value| {
        let plan = reconcile(pod);
        let created = plan.actions.into_iter().find_map(|action| match action {
            Action::Batch(actions) => actions.into_iter().find_map(|action| match action {
                Action::WithFollowUp { action, .. } => match *action {
                    Action::Create { object, .. } => Some(object),
                    _ => None,
                },
                _ => None,
            }),
            _ => None,
        });
        created.unwrap()["metadata"]["annotations"][FAILURES_ANNOTATION].clone()
    };
    assert_eq!(carried(failed(None)), "1");
    assert_eq!(carried(failed(Some("3"))), "4");
    assert_eq!(
        steps(
            set(&json!({})),
            &[node("n1", &json!({})), pod("n1", "two", "succeeded")]
        ),
        ["delete n1-two"]
    );
}

#[test]
fn default_tolerations() {
    let keys = |spec: Value| -> Vec<String> {
        let spec = PodSpec::deserialize(spec).unwrap();
        let all = daemon_tolerations(&spec).into_iter();
        all.map(|t| {
            let key = t.key.unwrap();
            format!(
                "{}:{}",
                key.trim_start_matches("node.kubernetes.io/"),
                t.effect.unwrap_or_default()
            )
        })
        .collect()
    };
    let usual = [
        "not-ready:NoExecute",
        "unreachable:NoExecute",
        "disk-pressure:NoSchedule",
        "memory-pressure:NoSchedule",
        "pid-pressure:NoSchedule",
        "unschedulable:NoSchedule",
    ];
    assert_eq!(keys(json!({"containers": []})), usual);
    let own = keys(json!({"containers": [], "hostNetwork": true,
        "tolerations": [{"key": "mine", "operator": "Exists"},
            {"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}]}));
    assert_eq!(own[0], "mine:");
    assert_eq!(own[1], usual[5]);
    assert_eq!(own[2..7], usual[..5]);
    assert_eq!(own[7], "network-unavailable:NoSchedule");
}
