//! The cost of nodes that nobody uses: `cargo bench --bench idle` (as root).
//!
//! Each build has a cluster, and all are watched at the same time. `cargo bench --bench idle -- leader` runs one part:
//! `memory`, `node`, `leader`, `agents`.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../tests/common/mod.rs"]
mod common;
mod gauge;

use common::TestNode;
use common::lab::Lab;
use gauge::builds::BUILDS;
use gauge::{Comparison, Rows};
use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_mins(1);
/// A node returns free memory every 30 s.
const MEMORY_SETTLES: Duration = Duration::from_secs(35);
/// Until the last changes are on the disk, and the alerts' checks have slowed down to one a minute.
const WARM_UP: Duration = Duration::from_secs(70);
/// Each has a pod, a Service and an Ingress.
const APPLICATIONS: usize = 20;

fn main() {
    if !common::is_root() {
        return println!("benches/idle needs root: it starts whole nodes. NOT RUN.");
    }
    common::network::isolate();

    let mut rows = Rows::default();
    if gauge::is_selected("memory") {
        memory(&mut rows);
    }
    if gauge::is_selected("node") {
        single_node(&mut rows);
    }
    if gauge::is_selected("leader") {
        leader(0, "≤ 0.3", &mut rows);
    }
    if gauge::is_selected("agents") {
        leader(50, "≤ 0.5", &mut rows);
    }
    rows.print();
}

fn clusters(options: &[&str], servers: usize, agents: usize) -> Vec<Lab> {
    BUILDS
        .iter()
        .map(|build| Lab::cluster_of(build.binary.clone(), options, servers, agents))
        .collect()
}

/// Each round has new servers.
fn memory(rows: &mut Rows) {
    let mut mebibytes = Comparison::of_builds(&[]);
    for _ in 0..ROUNDS {
        let labs = clusters(&[], 1, 0);
        for lab in &labs {
            deploy(&lab.nodes[0], &deployment("web", 10));
        }

        sleep(MEMORY_SETTLES);
        for (index, lab) in labs.iter().enumerate() {
            let bytes = gauge::anonymous_bytes(lab.nodes[0].pid());
            mebibytes.add(index, bytes as f64 / f64::from(1 << 20));
        }
    }
    let what = "a server with 10 pods: anonymous memory, MiB";
    rows.push(what, mebibytes.to_string(), "≤ 10");
}

/// A node that serves applications and checks them for alerts. Its shims count too.
fn single_node(rows: &mut Rows) {
    let labs = clusters(&["--ingress"], 1, 0);
    let webhook = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = webhook.local_addr().unwrap().port();

    let mut processes = Vec::new();
    for lab in &labs {
        let node = &lab.nodes[0];
        deploy(
            node,
            &(0..APPLICATIONS).map(application).collect::<String>(),
        );
        let url = format!("http://{}:{port}", lab.host());
        node.coracle(&["alerts", "set", &url]).must();
        processes.push([gauge::shim_pids(&node.run_dir()), vec![node.pid()]].concat());
    }

    let title = format!("a node with {APPLICATIONS} pods, Services and Ingresses, and alerts");
    watch(&title, "≤ 0.15", &processes, rows);

    // A cluster with a problem is checked six times as often, so its figures would not count.
    for lab in &labs {
        lab.nodes[0].coracle(&["status"]).must();
    }
}

fn leader(agents: usize, budget: &'static str, rows: &mut Rows) {
    let labs = clusters(&[], 3, agents);
    let leaders = || -> Vec<Vec<u32>> {
        labs.iter()
            .map(|lab| vec![lab.nodes[lab.await_voters(0, 3)].pid()])
            .collect()
    };

    let processes = leaders();
    let title = format!("the leader of three, with {agents} agents");
    watch(&title, budget, &processes, rows);
    assert_eq!(processes, leaders(), "a leader has changed");
}

/// `processes` has a list for each build.
fn watch(title: &str, budget: &'static str, processes: &[Vec<u32>], rows: &mut Rows) {
    let counters = || -> Vec<(Duration, u64)> {
        let totals = processes.iter().map(|pids| {
            let cpu = pids.iter().copied().map(gauge::cpu_time).sum();
            let written = pids.iter().copied().map(gauge::written_bytes).sum();
            (cpu, written)
        });
        totals.collect()
    };
    sleep(WARM_UP);

    let [mut percents, mut kibibytes] = [(); 2].map(|()| Comparison::of_builds(&[]));
    for _ in 0..ROUNDS {
        let before = counters();
        sleep(ROUND);
        for (index, (cpu, written)) in counters().into_iter().enumerate() {
            let (cpu_before, written_before) = before[index];
            let used = cpu.saturating_sub(cpu_before);
            percents.add(index, used.div_duration_f64(ROUND) * 100.0);
            kibibytes.add(index, (written - written_before) as f64 / 1024.0);
        }
    }

    rows.push(
        format!("{title}: % of a core"),
        percents.to_string(),
        budget,
    );
    rows.push(
        format!("{title}: KiB written a minute"),
        kibibytes.to_string(),
        "0",
    );
}

fn deploy(node: &TestNode, manifest: &str) {
    node.apply(manifest);
    let available = "--for=condition=Available";
    node.kubectl(&["wait", "deployments", "--all", available, "--timeout=2m"])
        .must();
}

fn deployment(name: &str, replicas: usize) -> String {
    format!(
        "---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec: {{containers: [{{name: web, image: coracle.local/hello}}]}}
"
    )
}

fn application(number: usize) -> String {
    let name = format!("web-{number}");
    let deployment = deployment(&name, 1);
    format!(
        "{deployment}---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{selector: {{app: {name}}}, ports: [{{port: 8080}}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: {name}}}
spec:
  rules:
    - host: {name}.test
      http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: {name}, port: {{number: 8080}}}}}}}}]}}
"
    )
}
