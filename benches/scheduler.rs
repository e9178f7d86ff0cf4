//! Pods that the scheduler places per second, without the API around it.
//!
//! Nodes are in ten zones and have one pod each; each application is in one zone. New pods arrive in batches, as from a
//! watch, and each is placed and assumed. Input and decisions are the same in every run. The time includes reading the
//! pod objects, which the scheduler does for each pod.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

use axum::body::Body;
use coracle_api::{Api, Identity, NodeTransport, User};
use coracle_client::Client;
use coracle_mesh::identity::IdentityError;
use coracle_mesh::token_keys::TokenKeys;
use coracle_profile::StoreProfile;
use coracle_raft::Raft;
use coracle_scheduler::bench::Bench;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use http::{Request, Response};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Instant;

const NODES: [usize; 3] = [100, 1000, 5000];
/// The budget at 1,000 nodes, plain pods.
const BUDGET: f64 = 5000.0;
/// Pods in a batch.
const BATCH: usize = 100;
/// Pods placed per measurement: at most ten for each node, so that all fit.
const PODS: usize = 3000;
const ZONES: usize = 10;
/// Bindings in progress at once, as many as in the scheduler.
const IN_PROGRESS: usize = 32;
/// Number of measurements; median, minimum and maximum are printed.
const ROUNDS: usize = 15;

fn node(number: usize) -> Node {
    serde_json::from_value(json!({
        "metadata": {"name": format!("node-{number}"), "labels": {
            "kubernetes.io/hostname": format!("node-{number}"),
            "topology.kubernetes.io/zone": format!("zone-{}", number % ZONES)}},
        "status": {"allocatable": {"cpu": "8", "memory": "32Gi", "pods": "110"}},
    }))
    .unwrap()
}

/// The scheduling rules of the pods in one row of the table.
type Rules = fn(usize) -> Value;

fn plain(_: usize) -> Value {
    json!({})
}

/// Pods of twenty ReplicaSets, with the default topology spread.
fn replicas(number: usize) -> Value {
    let owner = format!("set-{}", number % 20);
    json!({"metadata": {"ownerReferences": [
        {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]}})
}

fn node_affinity(number: usize) -> Value {
    let zones = [
        format!("zone-{}", number % ZONES),
        format!("zone-{}", (number + 1) % ZONES),
    ];
    json!({"spec": {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [
            {"key": "topology.kubernetes.io/zone", "operator": "In", "values": zones}]}]}}}}})
}

/// In the zone of its application's other pods, preferably on another node.
fn pod_affinity(number: usize) -> Value {
    let selector = json!({"matchLabels": {"app": format!("app-{}", number % 20)}});
    json!({"spec": {"affinity": {
        "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "topology.kubernetes.io/zone", "labelSelector": selector}]},
        "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 100, "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}}]}}}})
}

fn spread(number: usize) -> Value {
    let selector = json!({"matchLabels": {"app": format!("app-{}", number % 20)}});
    json!({"spec": {"topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector},
        {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}]}})
}

fn pod(name: &str, number: usize, on: Option<usize>, rules: Rules) -> Pod {
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name,
            "labels": {"app": format!("app-{}", number % 20)}},
        "spec": {"containers": [{"name": "main", "image": "app:1",
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}]},
    });
    if let Some(node) = on {
        pod["spec"]["nodeName"] = format!("node-{node}").into();
    }
    json_patch::merge(&mut pod, &rules(number));
    serde_json::from_value(pod).unwrap()
}

fn measure(nodes: usize, rules: Rules) -> f64 {
    let mut bench = Bench::new((0..nodes).map(node).collect());
    for number in 0..nodes {
        let name = format!("there-{number}");
        bench.add(pod(&name, number, Some(number), plain));
    }
    let count = PODS.min(nodes * 10);
    let pods: Vec<Pod> = (0..count)
        .map(|number| pod(&format!("new-{number}"), number, None, rules))
        .collect();
    let began = Instant::now();
    let mut placed = 0;
    let mut waiting = pods.into_iter().peekable();
    while waiting.peek().is_some() {
        waiting.by_ref().take(BATCH).for_each(|pod| bench.add(pod));
        placed += bench.decide_all();
    }
    let rate = count as f64 / began.elapsed().as_secs_f64();
    assert_eq!(placed, count, "every pod is placed");
    rate
}

fn main() {
    println!(
        "| pods/s | {} |\n|---|---|---|---|",
        NODES.map(|n| format!("{n} nodes")).join(" | ")
    );
    let rows: [(&str, Rules); 5] = [
        ("plain", plain),
        ("of ReplicaSets", replicas),
        ("node affinity", node_affinity),
        ("pod affinity and anti-affinity", pod_affinity),
        ("spread over zones and nodes", spread),
    ];
    for (name, rules) in rows {
        let rates = NODES.map(|nodes| format!("{:.0}", measure(nodes, rules)));
        println!("| {name} | {} |", rates.join(" | "));
    }
    println!("budget, plain at 1,000 nodes: {BUDGET:.0} pods/s");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(bindings());
}

/// A connection to kubelets that is never used.
struct NoKubelets;

impl NodeTransport for NoKubelets {
    fn call(&self, _: &str, _: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async { Response::new(Body::empty()) })
    }
}

/// Counts the raft log entries for bindings that run at once, through the API and a log on this disk.
async fn bindings() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let profile = StoreProfile {
        cache_bytes: 8 << 20,
        history_entries: 4096,
        history_bytes: 4 << 20,
        log_entries: 1000,
        log_bytes: 8 << 20,
        flush_ms: 5000,
    };
    let raft = Raft::open_single_node(dir.path(), &profile).await.unwrap();
    let identity = Identity {
        token_keys: Arc::new(TokenKeys::ephemeral().unwrap()),
        root_certificates_pem: Arc::new(|| "certificate".into()),
        sign: Arc::new(|_, _| Err(IdentityError::Unusable("nobody signs here".to_owned()))),
        front_proxy: Arc::new(|| Err(IdentityError::Unusable("nobody forwards here".to_owned()))),
        address: "192.0.2.1:6443".parse().unwrap(),
    };
    let api = Api::new(
        raft.store.clone(),
        raft.writer.clone(),
        Arc::new(NoKubelets),
        identity,
        Default::default(),
    );
    coracle_api::bootstrap::bootstrap(&api).await.unwrap();
    let client = Client::new(api.in_process_transport(User {
        name: "kubernetes-admin".into(),
        groups: vec!["system:masters".into()],
        ..User::default()
    }));
    let (mut entries, mut rates) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let names: Vec<String> = (0..IN_PROGRESS).map(|i| format!("p{round}-{i}")).collect();
        for name in &names {
            let mut pod = pod(name, 0, None, plain);
            pod.metadata.uid = None;
            client.create(Some("default"), &pod).await.unwrap();
        }
        let before = raft.last_log_index().unwrap();
        let began = Instant::now();
        let bind = |name: &String| {
            let (client, name) = (client.clone(), name.clone());
            async move { client.bind_pod("default", &name, None, "n").await }
        };
        let mut all: FuturesUnordered<_> = names.iter().map(bind).collect();
        while let Some(bound) = all.next().await {
            bound.unwrap();
        }
        rates.push((IN_PROGRESS as f64 / began.elapsed().as_secs_f64()) as u64);
        entries.push(raft.last_log_index().unwrap() - before);
    }
    for (what, mut list) in [("log entries", entries), ("bindings/s", rates)] {
        list.sort_unstable();
        println!(
            "{IN_PROGRESS} bindings at once, {what}: median {} ({} to {}, {ROUNDS} rounds)",
            list[ROUNDS / 2],
            list[0],
            list[ROUNDS - 1]
        );
    }
}
