//! Memory, disk space and idle CPU time with stored objects.

use crate::gauge::{self, Comparison, Rows};
use crate::objects::{self, DEPLOYMENTS};
use crate::server::{self, Server};
use std::time::Duration;

/// Time for controllers to finish, and for a node to return memory.
const SETTLED: Duration = Duration::from_secs(70);
const WATCHED: Duration = Duration::from_mins(1);
const MIB: f64 = 1024.0 * 1024.0;

fn compare(servers: &[Server], figure: impl Fn(usize, &Server) -> f64) -> String {
    let mut comparison = Comparison::new(server::names(servers));
    for (number, server) in servers.iter().enumerate() {
        comparison.add(number, figure(number, server));
    }
    comparison.to_string()
}

fn memory(servers: &[Server], rows: &mut Rows, what: &str, budget: &'static str) {
    let rss = compare(servers, |_, server| server.sum(gauge::rss_bytes) / MIB);
    rows.push(format!("{what}: RSS, MiB"), rss, budget);
    let heap = compare(servers, |_, server| {
        server.sum(gauge::anonymous_bytes) / MIB
    });
    rows.push(format!("{what}: … not from files"), heap, "");
}

pub async fn idle(servers: &[Server], rows: &mut Rows) {
    for server in servers {
        objects::create_config_maps(&server.endpoint, 1000).await;
    }
    tokio::time::sleep(SETTLED).await;
    let before: Vec<f64> = servers
        .iter()
        .map(|one| one.sum(gauge::cpu_ticks))
        .collect();
    tokio::time::sleep(WATCHED).await;
    let share = compare(servers, |number, server| {
        (server.sum(gauge::cpu_ticks) - before[number]) / WATCHED.as_secs_f64()
    });
    rows.push("idle: CPU, % of a core", share, "≤ 0.3");
    memory(servers, rows, "1,000 ConfigMaps", "≤ 32");
}

pub async fn ten_thousand(servers: &[Server], rows: &mut Rows) {
    for server in servers {
        objects::create_config_maps(&server.endpoint, 9000).await;
        let deployment = |number| objects::deployment(&format!("app-{number}"));
        objects::create(&server.endpoint, DEPLOYMENTS, 1000, deployment).await;
    }
    tokio::time::sleep(SETTLED).await;
    let what = "9,000 ConfigMaps and 1,000 Deployments";
    memory(servers, rows, what, "≤ 64");
    let disk = compare(servers, |_, server| server.disk_bytes() / MIB);
    rows.push(format!("{what}: on disk, MiB"), disk, "");
    let written = compare(servers, |_, server| server.sum(gauge::written_bytes) / MIB);
    rows.push(format!("{what}: written, MiB"), written, "");
}
