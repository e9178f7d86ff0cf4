//! How quickly a node and its pods start, and what 50 probed pods cost: `cargo bench --bench node` (as root).

#![allow(clippy::indexing_slicing, clippy::string_slice)]

#[path = "../tests/common/mod.rs"]
mod common;
#[path = "gauge/mod.rs"]
mod gauge;

use common::{TestNode, busybox};
use gauge::{Rows, anonymous_bytes, cpu_ticks, mib, millis, private_bytes};
use std::time::{Duration, Instant};

/// Pods applied one after the other to measure latency.
const APPLIES: usize = 40;
/// Pods created at once.
const PODS_AT_ONCE: usize = 50;

fn main() {
    if !common::is_root() {
        println!("benches/node needs root: it starts real containers. NOT RUN.");
        return;
    }
    common::network::isolate();

    let mut rows = Rows::default();
    starts_and_memory(&mut rows);
    rows.print();
}

fn starts_and_memory(rows: &mut Rows) {
    let mut node = TestNode::prepare();
    node.up();
    node.stop();
    rows.push(
        "process start to Ready, existing data",
        millis(start_to_ready(&mut node)),
        "≤ 500 ms",
    );

    let pid = node.pid();
    settle(&node);
    rows.push(
        "anonymous memory of the node, idle",
        mib(anonymous_bytes(pid)),
        "",
    );

    let mut latencies: Vec<Duration> = (0..APPLIES)
        .map(|number| apply_to_running(&node, number))
        .collect();
    latencies.sort();
    rows.push(
        "apply to Running, p50",
        millis(latencies[APPLIES / 2]),
        "≤ 100 ms",
    );
    rows.push(
        "apply to Running, p99",
        millis(latencies[APPLIES * 99 / 100]),
        "≤ 250 ms",
    );
    node.kubectl(&["delete", "pods", "--all", "--grace-period=1"])
        .must();
    fifty(&node, rows);
    node.reset().must();
}

/// Creates fifty pods at once, and measures their cost while each is probed every 10 s: half by a command, half over
/// HTTP.
fn fifty(node: &TestNode, rows: &mut Rows) {
    import_busybox(node);
    let pods: Vec<serde_json::Value> = (0..PODS_AT_ONCE)
        .map(|number| {
            let (image, command, handler) = if number % 2 == 0 {
                (
                    busybox::IMAGE,
                    serde_json::json!(["sh", "-c", "trap 'exit 0' TERM; sleep 36000 & wait"]),
                    serde_json::json!({"exec": {"command": ["true"]}}),
                )
            } else {
                (
                    "coracle.local/hello",
                    serde_json::Value::Null,
                    serde_json::json!({"httpGet": {"port": 8080}}),
                )
            };
            let mut probe = serde_json::json!({"periodSeconds": 10});
            json_patch::merge(&mut probe, &handler);
            serde_json::json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": format!("fifty-{number}"), "labels": {"app": "fifty"}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": image,
                    "imagePullPolicy": "IfNotPresent", "command": command, "livenessProbe": probe}]},
            })
        })
        .collect();
    rows.push(
        format!("{PODS_AT_ONCE} pods at once, all Running"),
        millis(all_running(node, pods)),
        "≤ 5 s",
    );
    let pid = node.pid();
    settle(node);
    let ticks_before = cpu_ticks(pid);
    let watched = Duration::from_mins(1);
    std::thread::sleep(watched);
    let ticks = cpu_ticks(pid) - ticks_before;
    rows.push(
        format!("CPU of the node, {PODS_AT_ONCE} pods with a 10 s probe each"),
        format!("{:.2} % of one core", ticks as f64 / watched.as_secs_f64()),
        "≤ 2 %",
    );
    rows.push(
        format!("anonymous memory of the node, {PODS_AT_ONCE} pods"),
        mib(anonymous_bytes(pid)),
        "",
    );
    let shims = gauge::shim_pids(&node.run_dir());
    let most = shims.iter().map(|&pid| private_bytes(pid)).max();
    rows.push(
        format!("private memory of a shim, most of {}", shims.len()),
        mib(most.unwrap_or_default()),
        "≤ 0.5 MiB",
    );
}

/// Time from the first create until a watch has shown the last pod Running.
fn all_running(node: &TestNode, pods: Vec<serde_json::Value>) -> Duration {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("runtime");
    runtime.block_on(async {
        use futures::{StreamExt, TryStreamExt};
        use k8s_openapi::api::core::v1::Pod;
        let api = pods_api(node).await;
        let list = api.list(&Default::default()).await.expect("list");
        let from = list.metadata.resource_version.expect("revision");
        let parameters = kube::api::WatchParams::default()
            .labels("app=fifty")
            .timeout(120);
        let mut events = Box::pin(api.watch(&parameters, &from).await.expect("watch"));
        let started = Instant::now();
        let creating = futures::stream::iter(pods).for_each_concurrent(8, |pod| {
            let api = api.clone();
            async move {
                let pod: Pod = serde_json::from_value(pod).expect("pod");
                api.create(&Default::default(), &pod).await.expect("create");
            }
        });
        let watching = async {
            let mut running = std::collections::BTreeSet::new();
            while running.len() < PODS_AT_ONCE {
                let event = events.try_next().await.expect("event");
                if let Some(
                    kube::api::WatchEvent::Added(pod) | kube::api::WatchEvent::Modified(pod),
                ) = event
                    && pod
                        .status
                        .is_some_and(|status| status.phase.as_deref() == Some("Running"))
                {
                    running.extend(pod.metadata.name);
                }
            }
        };
        tokio::join!(creating, watching);
        started.elapsed()
    })
}

async fn pods_api(node: &TestNode) -> kube::Api<k8s_openapi::api::core::v1::Pod> {
    let kubeconfig = kube::config::Kubeconfig::read_from(node.kubeconfig()).expect("kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default())
        .await
        .expect("config");
    kube::Api::default_namespaced(kube::Client::try_from(config).expect("client"))
}

fn import_busybox(node: &TestNode) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive(&archive);
    node.coracle(&["image", "import", &archive.to_string_lossy()])
        .must();
}

fn start_to_ready(node: &mut TestNode) -> Duration {
    let started = Instant::now();
    node.up();
    started.elapsed()
}

/// Time from the API's answer to a create until a watch shows the pod Running. It does not include the start of a
/// client program.
fn apply_to_running(node: &TestNode, number: usize) -> Duration {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("runtime");
    let _ = rustls::crypto::ring::default_provider().install_default();
    runtime.block_on(async {
        use futures::TryStreamExt;
        use k8s_openapi::api::core::v1::Pod;
        let pods = pods_api(node).await;
        // Connect before the clock starts.
        let list = pods.list(&Default::default()).await.expect("list");
        let name = format!("timed-{number}");
        let pod: Pod = serde_json::from_value(serde_json::json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"terminationGracePeriodSeconds": 1,
                     "containers": [{"name": "main", "image": "coracle.local/hello", "imagePullPolicy": "IfNotPresent"}]},
        }))
        .expect("pod");
        let parameters = kube::api::WatchParams::default().fields(&format!("metadata.name={name}")).timeout(60);
        let from = list.metadata.resource_version.expect("revision");
        let started = Instant::now();
        pods.create(&Default::default(), &pod).await.expect("create");
        let mut events = Box::pin(pods.watch(&parameters, &from).await.expect("watch"));
        while let Some(event) = events.try_next().await.expect("event") {
            if let kube::api::WatchEvent::Added(pod) | kube::api::WatchEvent::Modified(pod) = event
                && pod.status.is_some_and(|status| status.phase.as_deref() == Some("Running"))
            {
                return started.elapsed();
            }
        }
        panic!("{name} did not run:\n{}", common::tail(&node.log(), 40));
    })
}

/// Waits until the node is idle after its start: its CPU time no longer grows.
fn settle(node: &TestNode) {
    let pid = node.pid();
    let mut last = u64::MAX;
    common::eventually(|| {
        let now = cpu_ticks(pid);
        let still = now == last;
        last = now;
        std::thread::sleep(Duration::from_millis(500));
        still
    });
}
