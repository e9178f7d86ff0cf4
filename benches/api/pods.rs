//! Pods from nothing to ready, with their image present. Upstream runs them with its kubelet and containerd.

use crate::busybox;
use crate::connection::Connection;
use crate::gauge::{self, Comparison, Rows};
use crate::objects::DEPLOYMENTS;
use crate::server::{self, Server};
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const PODS: usize = 30;
const ROUNDS: usize = 3;
const PATIENCE: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub async fn run(servers: &mut Vec<Server>, rows: &mut Rows) {
    let archive = tempfile::NamedTempFile::new().unwrap();
    busybox::write_archive(archive.path());
    servers.retain_mut(|server| server.prepare_pods(archive.path()));
    for server in &*servers {
        // The first pod waits for the node, and for what is only done once.
        start_and_remove(server, 1).await;
    }
    let mut rates = Comparison::new(server::names(servers));
    let mut costs = Comparison::new(server::names(servers));
    for _ in 0..ROUNDS {
        for (number, server) in servers.iter().enumerate() {
            let (took, ticks) = start_and_remove(server, PODS).await;
            rates.add(number, PODS as f64 / took.as_secs_f64());
            costs.add(number, ticks as f64 * 10.0 / PODS as f64);
        }
    }
    let what = format!("{PODS} pods from nothing to ready");
    rows.push(
        format!("{what}: per second"),
        rates.to_string(),
        "≥ 12 × upstream",
    );
    rows.push(
        format!("{what}: the machine's CPU time for each, ms"),
        costs.to_string(),
        "",
    );
}

/// The time until all pods of a new Deployment are ready, and the machine's CPU ticks meanwhile.
async fn start_and_remove(server: &Server, count: usize) -> (Duration, u64) {
    let mut connection = server.endpoint.connect().await;
    let (path, labels) = (format!("{DEPLOYMENTS}/sleep"), json!({"app": "sleep"}));
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "sleep"},
        "spec": {"replicas": count, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"terminationGracePeriodSeconds": 1,
                "containers": [{"name": "main", "image": busybox::IMAGE, "command": ["sleep", "3600"]}]}}}});
    let (began, before) = (Instant::now(), gauge::machine_ticks());
    connection
        .send(Method::POST, DEPLOYMENTS, deployment.to_string())
        .await;
    let is_ready = |deployment: &Value| deployment["status"]["readyReplicas"] == count;
    await_object(&mut connection, &path, is_ready).await;
    let cost = (began.elapsed(), gauge::machine_ticks() - before);
    connection.send(Method::DELETE, &path, String::new()).await;
    let pods = "/api/v1/namespaces/default/pods?limit=1";
    await_object(&mut connection, pods, |list| list["items"] == json!([])).await;
    cost
}

async fn await_object(connection: &mut Connection, path: &str, holds: impl Fn(&Value) -> bool) {
    let began = Instant::now();
    loop {
        let object = connection.get(path).await;
        if holds(&object) {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "{path}: {object}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
