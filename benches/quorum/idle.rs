//! The cost of a cluster without load: memory with pods, writes and CPU time while idle, heartbeats of 50 agents.

use crate::fleet::Fleet;
use crate::gauge::{self, Rows, mib};
use crate::lab::Lab;
use std::time::Duration;
use tokio::runtime::Runtime;

const PODS: usize = 10;
/// Pause between the last change and the measurement of memory.
const SETTLED: Duration = Duration::from_secs(20);
const WATCHED: Duration = Duration::from_mins(1);
const AGENTS: usize = 50;
/// Longest wait for the cluster to become idle.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// Waits until no node has written anything for five seconds.
fn await_idle(lab: &Lab) {
    let written = || -> u64 {
        lab.nodes
            .iter()
            .map(|node| gauge::written_bytes(node.pid()))
            .sum()
    };
    let start = std::time::Instant::now();
    let mut before = written();
    while start.elapsed() < IDLE_MAX {
        std::thread::sleep(Duration::from_secs(5));
        let now = written();
        if now == before {
            return;
        }
        before = now;
    }
    eprintln!("the cluster still writes after {IDLE_MAX:?}");
}

/// Starts [`PODS`] pods on one node and waits until they are ready.
fn pods(lab: &Lab, node: usize) {
    let name = &lab.nodes[node].name;
    let web = format!("web-{node}");
    let deployment = serde_json::json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": web},
        "spec": {"replicas": PODS, "selector": {"matchLabels": {"app": web}},
            "template": {"metadata": {"labels": {"app": web}},
                "spec": {"nodeSelector": {"kubernetes.io/hostname": name},
                    "containers": [{"name": "main", "image": "coracle.local/hello"}]}}},
    });
    lab.nodes[0].apply(&deployment.to_string());
    let ready = format!("deployment/{web}");
    lab.nodes[0].wait_for(
        "default",
        &ready,
        "{.status.readyReplicas}",
        &PODS.to_string(),
    );
}

pub fn memory(_: &Runtime, rows: &mut Rows) {
    let lab = Lab::cluster(3, 1);
    let leader = lab.await_voters(0, 3);
    let follower = (leader + 1) % 3;
    for node in [leader, follower, 3] {
        pods(&lab, node);
    }
    std::thread::sleep(SETTLED);
    for (who, node, budget) in [
        ("a voter that leads", leader, "≤ 32 MiB after 10 min"),
        ("a voter", follower, "≤ 32 MiB after 10 min"),
        ("an agent", 3, "≤ 16 MiB"),
    ] {
        let pid = lab.nodes[node].pid();
        let measured = format!(
            "{}, of it {} anonymous; peak {}",
            mib(gauge::rss_bytes(pid)),
            mib(gauge::anonymous_bytes(pid)),
            mib(gauge::peak_bytes(pid))
        );
        rows.push(
            format!("RSS of {who}, {PODS} pods, after {SETTLED:?}"),
            measured,
            budget,
        );
    }
}

/// Bytes written and CPU time in hundredths of a second of each node during [`WATCHED`].
fn watch(lab: &Lab) -> Vec<(u64, u64)> {
    let now = || -> Vec<(u64, u64)> {
        let pids = lab.nodes.iter().map(|node| node.pid());
        pids.map(|pid| (gauge::written_bytes(pid), gauge::cpu_ticks(pid)))
            .collect()
    };
    let before = now();
    std::thread::sleep(WATCHED);
    let both = now().into_iter().zip(before);
    both.map(|(now, before)| (now.0 - before.0, now.1 - before.1))
        .collect()
}

/// Converts CPU time to a percentage of one core.
fn share(ticks: u64) -> String {
    format!("{:.2} % of a core", ticks as f64 / WATCHED.as_secs_f64())
}

pub fn idle(_: &Runtime, rows: &mut Rows) {
    let lab = Lab::cluster(3, 1);
    let leader = lab.await_voters(0, 3);
    pods(&lab, 3);
    await_idle(&lab);
    for (node, (written, ticks)) in watch(&lab).into_iter().enumerate() {
        let who = match node {
            3 => "the agent with 10 pods",
            node if node == leader => "the leader",
            _ => "a voter",
        };
        rows.push(
            format!("idle for a minute, {who}"),
            format!("{written} B written, {}", share(ticks)),
            "0 B, ≤ 0.5 %",
        );
    }
}

pub fn heartbeats(runtime: &Runtime, rows: &mut Rows) {
    let lab = Lab::cluster(3, 0);
    let leader = lab.await_voters(0, 3);
    let _fleet = runtime.block_on(async {
        let client = crate::fleet::client(&lab.nodes[leader]).await;
        Fleet::start(&client, AGENTS).await
    });
    await_idle(&lab);
    for (node, (written, ticks)) in watch(&lab).into_iter().enumerate() {
        let who = if node == leader {
            "the leader"
        } else {
            "a voter"
        };
        rows.push(
            format!("heartbeats of {AGENTS} agents for a minute, {who}"),
            format!("{written} B written, {}", share(ticks)),
            "0 B",
        );
    }
}
