//! Each scoring function.
use super::*;
use crate::testing::*;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::json;

type Score = fn(&Cluster, &TrackedPod, &[usize]) -> Option<Vec<i64>>;

fn scores(nodes: Vec<Node>, pods: Vec<Pod>, pod: Pod, score: Score) -> Option<Vec<i64>> {
    let names: Vec<String> = nodes
        .iter()
        .map(|node| node.metadata.name.clone().unwrap())
        .collect();
    let mut cluster = cluster(nodes, pods);
    let tracked = track(&mut cluster, pod);
    let numbers: Vec<usize> = names
        .iter()
        .map(|n| cluster.node_index(n).unwrap())
        .collect();
    score(&cluster, &tracked, &numbers)
}

#[test]
fn soft_taints_count_against_a_node() {
    let tainted = |name: &str, taints: usize| {
        let list: Vec<_> = (0..taints)
            .map(|i| json!({"key": format!("k{i}"), "effect": "PreferNoSchedule"}))
            .collect();
        node(name, &json!({"spec": {"taints": list}}))
    };
    let nodes = || vec![tainted("a", 0), tainted("b", 1), tainted("c", 2)];
    let plain = scores(
        nodes(),
        vec![],
        pod("p", &json!({})),
        untolerated_soft_taints,
    );
    assert_eq!(plain, Some(vec![100, 50, 0]));
    let tolerant = pod(
        "p",
        &json!({"spec": {"tolerations": [{"operator": "Exists"}]}}),
    );
    assert_eq!(
        scores(nodes(), vec![], tolerant, untolerated_soft_taints),
        None
    );
}

#[test]
fn preferred_node_affinity_adds_up() {
    let preferred = |weight: i32, key: &str| json!({"weight": weight, "preference": {"matchExpressions": [{"key": key, "operator": "Exists"}]}});
    let with_affinity = json!({"spec": {"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        preferred(30, "x"), preferred(10, "y"), {"weight": 100, "preference": {}}]}}}});
    let with = |name: &str, labels: serde_json::Value| {
        node(name, &json!({"metadata": {"labels": labels}}))
    };
    let nodes = vec![
        with("a", json!({"x": "1", "y": "1"})),
        with("b", json!({"x": "1"})),
        with("c", json!({})),
    ];
    let found = scores(
        nodes,
        vec![],
        pod("p", &with_affinity),
        preferred_node_affinity,
    );
    assert_eq!(found, Some(vec![100, 75, 0]));
}

#[test]
fn pod_affinity_counts_in_both_directions() {
    let zones = || vec![zoned("a1", "a"), zoned("b1", "b")];
    let zone = "topology.kubernetes.io/zone";
    let there = || vec![labelled("web", "web", Some("a1"))];
    let wants = |sort| pod("p", &preferred(sort, 10, &term("web", zone)));
    let near = scores(zones(), there(), wants("podAffinity"), inter_pod_affinity);
    assert_eq!(near, Some(vec![100, 0]));
    let apart = scores(
        zones(),
        there(),
        wants("podAntiAffinity"),
        inter_pod_affinity,
    );
    assert_eq!(apart, Some(vec![0, 100]));
    // The existing pod has the term, preferred or required.
    let incoming = || labelled("p", "web", None);
    let on_a = json!({"spec": {"nodeName": "a1"}});
    for (change, want) in [
        (preferred("podAffinity", 5, &term("web", zone)), [100, 0]),
        (
            preferred("podAntiAffinity", 5, &term("web", zone)),
            [0, 100],
        ),
        (required("podAffinity", &[term("web", zone)]), [100, 0]),
    ] {
        let there = vec![pod("x", &both(&change, &on_a))];
        let found = scores(zones(), there, incoming(), inter_pod_affinity);
        assert_eq!(found, Some(want.to_vec()), "{change}");
    }
    assert_eq!(
        scores(zones(), there(), incoming(), inter_pod_affinity),
        None
    );
}

#[test]
fn nodes_with_the_images_score_higher() {
    let with = |name: &str, bytes: i64| {
        let images = if bytes == 0 {
            json!([])
        } else {
            json!([{"names": ["app:1"], "sizeBytes": bytes}])
        };
        node(name, &json!({"status": {"images": images}}))
    };
    let incoming = || {
        pod(
            "p",
            &json!({"spec": {"containers": [{"name": "c", "image": "app:1"}]}}),
        )
    };
    let found = scores(
        vec![with("a", 800 << 20), with("b", 0)],
        vec![],
        incoming(),
        image_locality,
    )
    .unwrap();
    assert!(found[0] > 30 && found[1] == 0, "{found:?}");
    let small = scores(
        vec![with("a", 1 << 20), with("b", 0)],
        vec![],
        incoming(),
        image_locality,
    );
    assert_eq!(small, Some(vec![0, 0]));
    assert_eq!(
        scores(vec![with("a", 0)], vec![], incoming(), image_locality),
        None
    );
}

#[test]
fn free_and_balanced_nodes_score_higher() {
    let requesting = |cpu: &str, memory: &str, on: Option<&str>| {
        pod(
            "x",
            &json!({"spec": {"nodeName": on, "containers": [{"name": "c",
                "resources": {"requests": {"cpu": cpu, "memory": memory}}}]}}),
        )
    };
    let rate: Score = |cluster, tracked, numbers| {
        Some(
            numbers
                .iter()
                .map(|n| resource_usage(tracked, cluster.node(*n).unwrap()))
                .collect(),
        )
    };
    let nodes = || vec![node("a", &json!({})), node("b", &json!({}))];
    let there = vec![requesting("1", "1Gi", Some("a"))];
    let found = scores(nodes(), there, requesting("1", "1Gi", None), rate).unwrap();
    assert_eq!(found, [50 + 100, 75 + 100]);
    let lopsided = vec![
        requesting("2", "0", Some("a")),
        requesting("1", "1Gi", Some("b")),
    ];
    let found = scores(nodes(), lopsided, requesting("0", "1Gi", None), rate).unwrap();
    assert_eq!(found, [62 + 87, 62 + 87]);
}
