//! Each filter and its messages.
use super::*;
use crate::testing::*;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

/// Why each node cannot run the pod. Empty: it can.
fn rejections(nodes: Vec<Node>, pods: Vec<Pod>, pod: Pod) -> Vec<String> {
    let names: Vec<String> = nodes
        .iter()
        .map(|node| node.metadata.name.clone().unwrap())
        .collect();
    let mut cluster = cluster(nodes, pods);
    let tracked = track(&mut cluster, pod);
    cluster.order();
    let storage = VolumeCache::default();
    let filter = NodeFilter::new(&cluster, &tracked, &storage, &[]);
    let mut messages = Vec::new();
    for name in names {
        let number = cluster.node_index(&name).unwrap();
        messages.push(match filter.check(number) {
            Ok(()) => String::new(),
            Err(why) => why
                .messages(&tracked.pod, cluster.node(number).unwrap())
                .join("; "),
        });
    }
    messages
}

fn one(node_change: &Value, pod_change: &Value) -> String {
    rejections(vec![node("n1", node_change)], vec![], pod("p", pod_change)).remove(0)
}

const SELECTOR: &str = "node(s) didn't match Pod's node affinity/selector";
const NEAR: &str = "node(s) didn't match pod affinity rules";
const APART: &str = "node(s) didn't match pod anti-affinity rules";
const OTHERS: &str = "node(s) didn't satisfy existing pods anti-affinity rules";
const PORTS: &str = "node(s) didn't have free ports for the requested pod ports";

#[test]
fn node_filters() {
    let needs = |key: &str, operator: &str, values: &[&str]| {
        json!({"spec": {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": operator, "values": values}]}]}}}}})
    };
    let labelled = json!({"metadata": {"labels": {"disk": "ssd", "cores": "8"}}});
    let tainted =
        json!({"spec": {"taints": [{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]}});
    let soft = json!({"spec": {"taints": [{"key": "gpu", "effect": "PreferNoSchedule"}]}});
    let requesting = |cpu: &str, memory: &str| json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}}]}});
    let fields = json!({"spec": {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]}]}}}}});
    for (node, pod, want) in [
        (json!({}), json!({}), ""),
        (
            json!({"spec": {"unschedulable": true}}),
            json!({}),
            "node(s) were unschedulable",
        ),
        (
            json!({"spec": {"unschedulable": true}}),
            json!({"spec": {"tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]}}),
            "",
        ),
        (
            tainted.clone(),
            json!({}),
            "node(s) had untolerated taint {gpu: yes}",
        ),
        (
            tainted,
            json!({"spec": {"tolerations": [{"key": "gpu", "value": "yes"}]}}),
            "",
        ),
        (soft, json!({}), ""),
        (
            labelled.clone(),
            json!({"spec": {"nodeSelector": {"disk": "ssd"}}}),
            "",
        ),
        (
            json!({}),
            json!({"spec": {"nodeSelector": {"disk": "ssd"}}}),
            SELECTOR,
        ),
        (labelled.clone(), needs("cores", "Gt", &["4"]), ""),
        (labelled, needs("cores", "Lt", &["8"]), SELECTOR),
        (json!({}), fields, SELECTOR),
        (
            json!({}),
            requesting("5", "5Gi"),
            "Insufficient cpu; Insufficient memory",
        ),
        (
            json!({"status": {"allocatable": {"pods": "0"}}}),
            json!({}),
            "Too many pods",
        ),
    ] {
        assert_eq!(one(&node, &pod), want, "{node} {pod}");
    }
}

#[test]
fn host_ports_conflict() {
    let port = |name: &str, address: &str, on: Option<&str>| {
        pod(
            name,
            &json!({"spec": {"nodeName": on, "containers": [{"name": "c", "ports": [
                {"containerPort": 80, "hostPort": 80, "hostIP": address, "protocol": "TCP"}]}]}}),
        )
    };
    let found = |address| {
        let nodes = vec![node("n1", &json!({})), node("n2", &json!({}))];
        let there = vec![port("a", "10.0.0.1", Some("n1"))];
        rejections(nodes, there, port("b", address, None))
    };
    assert_eq!(found("10.0.0.1"), [PORTS, ""]);
    assert_eq!(found("0.0.0.0"), [PORTS, ""]);
    assert_eq!(found("10.0.0.2"), ["", ""]);
}

#[test]
fn the_ingress_keeps_its_host_ports() {
    let server = json!({"metadata": {"annotations": {"coracle.dev/ingress": "true"}}});
    for (port, host_network, expected) in [(443, false, PORTS), (443, true, ""), (81, false, "")] {
        let nodes = vec![node("n1", &server), node("n2", &json!({}))];
        let spec = json!({"spec": {"hostNetwork": host_network,
            "containers": [{"name": "c", "ports": [{"containerPort": port, "hostPort": port}]}]}});
        assert_eq!(
            rejections(nodes, Vec::new(), pod("a", &spec)),
            [expected, ""]
        );
    }
}

fn zones() -> Vec<Node> {
    vec![
        zoned("a1", "a"),
        zoned("a2", "a"),
        zoned("b1", "b"),
        node("bare", &json!({})),
    ]
}

const ZONE: &str = "topology.kubernetes.io/zone";

#[test]
fn affinity_and_anti_affinity() {
    let web = || vec![labelled("web", "web", Some("a1"))];
    let with_affinity = |sort: &str, app: &str| pod("p", &required(sort, &[term(app, ZONE)]));
    assert_eq!(
        rejections(zones(), web(), with_affinity("podAffinity", "web")),
        ["", "", NEAR, NEAR]
    );
    assert_eq!(
        rejections(zones(), web(), with_affinity("podAntiAffinity", "web")),
        [APART, APART, "", ""]
    );
    // No matching pod exists yet: only a pod that matches its own term may be first, and only on nodes with the label.
    let own = both(
        &required("podAffinity", &[term("db", ZONE)]),
        &json!({"metadata": {"labels": {"app": "db"}}}),
    );
    assert_eq!(
        rejections(zones(), web(), pod("p", &own)),
        ["", "", "", NEAR]
    );
    assert_eq!(
        rejections(zones(), web(), with_affinity("podAffinity", "db")),
        [NEAR; 4]
    );
    // With two terms, only pods that match both count.
    let two = required("podAffinity", &[term("web", ZONE), term("db", ZONE)]);
    assert_eq!(rejections(zones(), web(), pod("p", &two)), [NEAR; 4]);
    // Pods in other namespaces do not match.
    let mut foreign = labelled("web", "web", Some("a1"));
    foreign.metadata.namespace = Some("m".into());
    assert_eq!(
        rejections(
            zones(),
            vec![foreign],
            with_affinity("podAntiAffinity", "web")
        ),
        [""; 4]
    );
}

#[test]
fn existing_pods_can_exclude_others() {
    let alone = both(
        &required("podAntiAffinity", &[term("web", ZONE)]),
        &json!({"spec": {"nodeName": "b1"}}),
    );
    let found = |app| {
        rejections(
            zones(),
            vec![pod("alone", &alone)],
            labelled("p", app, None),
        )
    };
    assert_eq!(found("web"), ["", "", OTHERS, ""]);
    assert_eq!(found("db"), [""; 4]);
}

#[test]
fn which_rejections_allow_preemption() {
    let node = NodeInfo::read(node("n", &json!({})));
    let small = PodInfo::read(pod("p", &json!({})));
    let large =
        json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "5"}}}]}});
    let large = PodInfo::read(pod("p", &large));
    assert!(Rejection::Room.is_preemptible(&small, &node));
    assert!(!Rejection::Room.is_preemptible(&large, &node));
    for (against, want) in [
        (Rejection::Ports, true),
        (Rejection::Spread, true),
        (Rejection::OthersAntiAffinity, true),
        (Rejection::Affinity, false),
        (Rejection::SpreadLabel, false),
        (Rejection::Cordoned, false),
        (Rejection::NodeAffinity, false),
    ] {
        assert_eq!(against.is_preemptible(&small, &node), want, "{against:?}");
    }
}
