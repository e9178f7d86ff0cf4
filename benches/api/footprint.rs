//! Memory, disk space and idle CPU time with stored objects, and the size of the programs.

use crate::gauge::{self, Comparison, Rows};
use crate::objects::{self, DEFINITIONS, DEPLOYMENTS};
use crate::server::{self, Server};
use http::Method;
use std::time::Duration;

/// Time for controllers to finish, and for a node to return memory.
const SETTLED: Duration = Duration::from_secs(70);
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(30);
const MIB: f64 = 1024.0 * 1024.0;

/// Adds one round with a figure of each server.
fn add(comparison: &mut Comparison, figures: impl IntoIterator<Item = f64>) {
    for (number, figure) in figures.into_iter().enumerate() {
        comparison.add(number, figure);
    }
}

fn compare(servers: &[Server], figure: impl Fn(&Server) -> f64) -> String {
    let mut comparison = Comparison::new(server::names(servers));
    add(&mut comparison, servers.iter().map(figure));
    comparison.to_string()
}

fn sums(servers: &[Server], figure: fn(u32) -> u64, unit: f64) -> Vec<f64> {
    let sums = servers.iter().map(|server| server.sum(figure) / unit);
    sums.collect()
}

fn since(now: Vec<f64>, before: &[f64]) -> impl Iterator<Item = f64> {
    now.into_iter()
        .zip(before)
        .map(|(now, before)| now - before)
}

/// Watches servers that have become idle, in rounds: CPU time in percent of a core, RSS, and its part that is not from
/// files. `heap_before` is subtracted from the last.
async fn watch(servers: &[Server], heap_before: Option<&[f64]>) -> [String; 3] {
    tokio::time::sleep(SETTLED).await;
    let [mut cpu, mut rss, mut heap] = [(); 3].map(|()| Comparison::new(server::names(servers)));
    let (percent, none) = (ROUND.as_secs_f64(), vec![0.0; servers.len()]);
    for _ in 0..ROUNDS {
        let before = sums(servers, gauge::cpu_ticks, percent);
        tokio::time::sleep(ROUND).await;
        add(
            &mut cpu,
            since(sums(servers, gauge::cpu_ticks, percent), &before),
        );
        add(&mut rss, sums(servers, gauge::rss_bytes, MIB));
        let now = sums(servers, gauge::anonymous_bytes, MIB);
        add(&mut heap, since(now, heap_before.unwrap_or(&none)));
    }
    [cpu, rss, heap].map(|comparison| comparison.to_string())
}

pub async fn idle(servers: &[Server], rows: &mut Rows) {
    for server in servers {
        objects::create_config_maps(&server.endpoint, 1000).await;
    }
    let [cpu, rss, heap] = watch(servers, None).await;
    rows.push("idle: CPU, % of a core", cpu, "≤ 0.3");
    rows.push("1,000 ConfigMaps: RSS, MiB", rss, "≤ 32");
    rows.push("1,000 ConfigMaps: … not from files", heap, "");
}

pub async fn definitions(servers: &[Server], rows: &mut Rows) {
    let before = sums(servers, gauge::anonymous_bytes, MIB);
    for server in servers {
        let mut connection = server.endpoint.connect().await;
        for number in 0..40 {
            let definition = objects::definition(number);
            connection.send(Method::POST, DEFINITIONS, definition).await;
        }
    }
    let [_, _, heap] = watch(servers, Some(&before)).await;
    let what = "40 CustomResourceDefinitions: more memory not from files, MiB";
    rows.push(what, heap, "≤ 12");
}

pub fn programs(servers: &[Server], rows: &mut Rows) {
    let size = |pid| std::fs::metadata(format!("/proc/{pid}/exe")).unwrap().len();
    let sizes = compare(servers, |server| server.sum(size) / MIB);
    rows.push("the running programs' files, MiB", sizes, "");
    let board = std::fs::metadata(concat!(env!("CARGO_MANIFEST_DIR"), "/dist/coracle-aarch64"));
    let board = board.map_or_else(
        |_| "NOT BUILT: cross/build.sh aarch64".to_owned(),
        |file| gauge::mib(file.len()),
    );
    rows.push("the binary for aarch64", board, "≤ 44 MiB");
}

pub async fn ten_thousand(servers: &[Server], rows: &mut Rows) {
    for server in servers {
        objects::create_config_maps(&server.endpoint, 9000).await;
        let deployment = |number| objects::deployment(&format!("app-{number}"));
        objects::create(&server.endpoint, DEPLOYMENTS, 1000, deployment).await;
    }
    let what = "9,000 ConfigMaps and 1,000 Deployments";
    let [_, rss, heap] = watch(servers, None).await;
    rows.push(format!("{what}: RSS, MiB"), rss, "≤ 64");
    rows.push(format!("{what}: … not from files"), heap, "");
    let disk = compare(servers, |server| server.disk_bytes() / MIB);
    rows.push(format!("{what}: on disk, MiB"), disk, "");
    let written = compare(servers, |server| server.sum(gauge::written_bytes) / MIB);
    rows.push(format!("{what}: written, MiB"), written, "");
}
