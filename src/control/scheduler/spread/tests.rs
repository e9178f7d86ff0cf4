//! Required and preferred topology spread.
use super::*;
use crate::testing::*;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

const ZONE: &str = "topology.kubernetes.io/zone";

fn asked(constraints: &[Value]) -> Pod {
    pod(
        "p",
        &json!({"metadata": {"labels": {"app": "web"}}, "spec": {"topologySpreadConstraints": constraints}}),
    )
}

/// For each node: `+` allowed, `-` not allowed, `?` without the label.
fn allowed(nodes: Vec<Node>, pods: Vec<Pod>, pod: Pod) -> String {
    let names: Vec<String> = nodes
        .iter()
        .map(|node| node.metadata.name.clone().unwrap())
        .collect();
    let mut cluster = cluster(nodes, pods);
    let tracked = track(&mut cluster, pod);
    let limits = limits(&cluster, &tracked);
    let mark = |name: &String| {
        let number = cluster.node_index(name).unwrap();
        let mut found = limits.iter().filter_map(|limit| limit.check(number).err());
        match found.next() {
            None => '+',
            Some(Rejection::SpreadLabel) => '?',
            Some(_) => '-',
        }
    };
    names.iter().map(mark).collect()
}

fn zones() -> Vec<Node> {
    vec![
        zoned("a1", "a"),
        zoned("a2", "a"),
        zoned("b1", "b"),
        node("bare", &json!({})),
    ]
}

#[test]
fn the_domain_with_fewest_pods_sets_the_limit() {
    let web = |name, on| labelled(name, "web", Some(on));
    for (pods, constraint, want) in [
        (vec![], spread("web", ZONE, &json!({})), "+++?"),
        (
            vec![web("1", "a1")],
            spread("web", ZONE, &json!({})),
            "--+?",
        ),
        (
            vec![web("1", "a1"), web("2", "b1")],
            spread("web", ZONE, &json!({})),
            "+++?",
        ),
        (
            vec![web("1", "a1")],
            spread("web", ZONE, &json!({"maxSkew": 2})),
            "+++?",
        ),
        // The constraint selects other pods only, so the pod itself does not count.
        (
            vec![labelled("1", "db", Some("a1"))],
            spread("db", ZONE, &json!({})),
            "+++?",
        ),
        // Fewer domains than `minDomains`: the minimum counts as 0.
        (
            vec![web("1", "a1"), web("2", "b1")],
            spread("web", ZONE, &json!({"minDomains": 3})),
            "---?",
        ),
        // A `ScheduleAnyway` constraint does not exclude nodes without its label.
        (
            vec![web("1", "a1")],
            spread("web", ZONE, &json!({"whenUnsatisfiable": "ScheduleAnyway"})),
            "++++",
        ),
    ] {
        let found = allowed(zones(), pods, asked(std::slice::from_ref(&constraint)));
        assert_eq!(found, want, "{constraint}");
    }
}

#[test]
fn terminating_pods_do_not_count() {
    let mut ending = labelled("1", "web", Some("a1"));
    ending.metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    let pod = asked(&[spread("web", ZONE, &json!({}))]);
    assert_eq!(allowed(zones(), vec![ending], pod), "+++?");
}

#[test]
fn policies_choose_the_nodes_that_count() {
    let there = || vec![labelled("1", "web", Some("a1"))];
    let only_a = json!({"spec": {"nodeSelector": {ZONE: "a"}}});
    let with = |constraint: &Value, change: &Value| {
        let base = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"topologySpreadConstraints": [constraint]}});
        pod("p", &both(&base, change))
    };
    // Zone b does not count for a pod that cannot run there.
    let honor = with(&spread("web", ZONE, &json!({})), &only_a);
    assert_eq!(allowed(zones(), there(), honor), "+++?");
    let ignore = spread("web", ZONE, &json!({"nodeAffinityPolicy": "Ignore"}));
    assert_eq!(allowed(zones(), there(), with(&ignore, &only_a)), "--+?");

    let mut nodes = zones();
    nodes[2] = node(
        "b1",
        &json!({"metadata": {"labels": {ZONE: "b"}}, "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}),
    );
    let ignore = with(&spread("web", ZONE, &json!({})), &json!({}));
    assert_eq!(allowed(nodes.clone(), there(), ignore), "--+?");
    let honor = spread("web", ZONE, &json!({"nodeTaintsPolicy": "Honor"}));
    assert_eq!(allowed(nodes, there(), with(&honor, &json!({}))), "+++?");
}

#[test]
fn nodes_without_one_of_the_keys_do_not_count() {
    let pods = vec![
        labelled("1", "web", Some("a1")),
        labelled("2", "web", Some("a2")),
    ];
    let both = [
        spread("web", ZONE, &json!({"maxSkew": 3})),
        spread("web", HOSTNAME, &json!({})),
    ];
    // The plain node has a hostname and no pods, but does not count because it has no zone.
    let without_b = || vec![zoned("a1", "a"), zoned("a2", "a"), node("bare", &json!({}))];
    assert_eq!(allowed(without_b(), pods.clone(), asked(&both)), "++?");
    assert_eq!(allowed(without_b(), pods, asked(&both[1..])), "--+");
}

fn scored(nodes: Vec<Node>, pods: Vec<Pod>, pod: Pod) -> Option<Vec<i64>> {
    let mut cluster = cluster(nodes, pods);
    let tracked = track(&mut cluster, pod);
    let numbers: Vec<usize> = ["a1", "a2", "b1", "bare"]
        .iter()
        .filter_map(|name| cluster.node_index(name))
        .collect();
    scores(&cluster, &tracked, &numbers)
}

#[test]
fn emptier_domains_score_higher() {
    let soft = json!({"whenUnsatisfiable": "ScheduleAnyway"});
    let pods = || {
        vec![
            labelled("1", "web", Some("a1")),
            labelled("2", "web", Some("a1")),
            labelled("3", "web", Some("b1")),
        ]
    };
    assert_eq!(scored(zones(), pods(), asked(&[])), None);
    let by_zone = scored(zones(), pods(), asked(&[spread("web", ZONE, &soft)])).unwrap();
    assert!(
        by_zone[2] > by_zone[0] && by_zone[0] == by_zone[1] && by_zone[3] == 0,
        "{by_zone:?}"
    );
    let by_host = scored(zones(), pods(), asked(&[spread("web", HOSTNAME, &soft)])).unwrap();
    assert!(
        by_host[1] > by_host[2] && by_host[2] > by_host[0],
        "{by_host:?}"
    );
    let none = scored(zones(), vec![], asked(&[spread("web", ZONE, &soft)])).unwrap();
    assert_eq!(none, [100, 100, 100, 0]);
}

#[test]
fn pods_of_a_controller_are_spread_by_default() {
    let owned = |name: &str, on: Option<&str>| {
        pod(
            name,
            &json!({"metadata": {"ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet",
                "name": "w", "uid": "u", "controller": true}]}, "spec": {"nodeName": on}}),
        )
    };
    let found = scored(zones(), vec![owned("1", Some("a1"))], owned("p", None)).unwrap();
    assert!(found[2] > found[1] && found[1] > found[0], "{found:?}");
}
