//! Durable writes per second and their latency of each build, in turns with etcd and the bare minimum.

use crate::bare;
use crate::card::Card;
use crate::etcd::Etcd;
use crate::gauge::builds::{BUILDS, Build};
use crate::gauge::{self, Comparison, Rows};
use crate::lab::Lab;
use crate::write_client::{self, WriteClient};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const KEYS: usize = 64;
const VALUE_BYTES: usize = 1024;
/// A flush of an ordinary card that is not busy.
const FLUSH_MS: u32 = 10;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(1);
const WRITERS: [usize; 2] = [1, 16];

/// The leader of one of the compared stores.
struct Leader<'a> {
    name: &'static str,
    pid: u32,
    connect: Box<dyn Fn() -> WriteClient + 'a>,
}

/// Adds a round's writes per second, its median and 99th percentile of latency, and what a write costs.
async fn round(figures: &mut [Comparison; 5], index: usize, leader: &Leader<'_>, writers: usize) {
    let clients: Vec<_> = (0..writers).map(|_| (leader.connect)()).collect();
    for client in &clients {
        // Connects before the time runs.
        assert!(client.put("key-0", "").await, "a write failed");
    }
    let start = Instant::now();
    let bytes = gauge::written_bytes(leader.pid);
    let ticks = gauge::machine_ticks();
    let tasks = clients.into_iter().enumerate().map(|(writer, client)| {
        tokio::spawn(async move {
            let mut took = Vec::new();
            while start.elapsed() < ROUND {
                // Writers do not share keys, so there are no conflicts.
                let number = rand::random::<u32>() as usize % (KEYS / writers);
                let key = format!("key-{}", number * writers + writer);
                let value = format!("{:032x}", rand::random::<u128>()).repeat(VALUE_BYTES / 32);
                let write_start = Instant::now();
                assert!(client.put(&key, &value).await, "a write failed");
                took.push(write_start.elapsed());
            }
            took
        })
    });
    let mut took = futures::future::try_join_all(tasks).await.unwrap().concat();

    let [rates, medians, highest, cpu, written] = figures;
    written.add(
        index,
        (gauge::written_bytes(leader.pid) - bytes) as f64 / took.len() as f64,
    );
    cpu.add(
        index,
        (gauge::machine_ticks() - ticks) as f64 * 10.0 / took.len() as f64,
    );
    rates.add(index, took.len() as f64 / start.elapsed().as_secs_f64());
    took.sort_unstable();
    let millis = |percent: usize| took[took.len() * percent / 100].as_secs_f64() * 1000.0;
    medians.add(index, millis(50));
    highest.add(index, millis(99));
}

pub fn on_one_server(runtime: &Runtime, rows: &mut Rows) {
    compare(&clusters(1), "1 voter", [""; 2], runtime, rows);
}

pub fn run(runtime: &Runtime, rows: &mut Rows) {
    let budgets = ["≥ 2 × etcd", "≥ 3 × etcd"];
    compare(&clusters(3), "3 voters", budgets, runtime, rows);
}

/// Each server has a card. Those of the first build share theirs with a member of etcd and of the bare quorum.
pub fn on_cards(runtime: &Runtime, rows: &mut Rows) {
    let flush_ms = std::env::var("FLUSH_MS")
        .map_or(FLUSH_MS, |text| text.parse().expect("FLUSH_MS is a number"));
    let cards: Vec<_> = BUILDS
        .iter()
        .map(|_| [flush_ms; 3].map(Card::mount))
        .collect();
    let labs: Vec<_> = BUILDS
        .iter()
        .zip(&cards)
        .map(|(build, cards)| cluster_on(build, cards))
        .collect();

    let title = format!("3 voters, {flush_ms} ms a flush");
    compare(&labs, &title, [""; 2], runtime, rows);
}

fn clusters(servers: usize) -> Vec<Lab> {
    BUILDS
        .iter()
        .map(|build| Lab::cluster_of(build.binary.clone(), &[], servers, 0))
        .collect()
}

fn cluster_on(build: &Build, cards: &[Card]) -> Lab {
    let mut lab = Lab::new();
    lab.binary.clone_from(&build.binary);
    for card in cards {
        let node = lab.add_node();
        lab.nodes[node].use_disk(card.mount_point());
    }

    lab.nodes[0].up();
    for node in 1..cards.len() {
        lab.join(node, 0, &lab.token(&[]), "server");
        lab.await_ready(node);
    }
    lab
}

fn leaders<'a>(labs: &'a [Lab], etcd: Option<&Etcd>, runtime: &Runtime) -> Vec<Leader<'a>> {
    let mut leaders = Vec::new();
    for (build, lab) in BUILDS.iter().zip(labs) {
        let node = &lab.nodes[lab.await_voters(0, lab.nodes.len())];
        leaders.push(Leader {
            name: &build.name,
            pid: node.pid(),
            connect: Box::new(|| write_client::api(node)),
        });
    }

    let lab = &labs[0];
    if let Some(etcd) = etcd {
        let member = Etcd::leader(lab, runtime, 0).expect("etcd has a leader");
        leaders.push(Leader {
            name: "etcd",
            pid: etcd.pid(member),
            connect: Box::new(move || write_client::etcd(lab.address(member))),
        });
    }
    if lab.nodes.len() == 3 {
        bare::start(lab);
        leaders.push(Leader {
            name: "bare quorum in one process",
            pid: std::process::id(),
            connect: Box::new(|| bare::client(lab)),
        });
    }
    leaders
}

fn compare(
    labs: &[Lab],
    title: &str,
    budgets: [&'static str; 2],
    runtime: &Runtime,
    rows: &mut Rows,
) {
    let etcd = Etcd::start(&labs[0], runtime);
    let leaders = leaders(labs, etcd.as_ref(), runtime);
    for leader in &leaders {
        let client = (leader.connect)();
        for key in 0..KEYS {
            let is_created = runtime.block_on(client.create(&format!("key-{key}")));
            assert!(is_created, "{} refuses key {key}", leader.name);
        }
    }

    let names: Vec<_> = leaders.iter().map(|leader| leader.name).collect();
    for (writers, budget) in WRITERS.into_iter().zip(budgets) {
        let mut figures = [(); 5].map(|()| Comparison::new(names.clone()));
        for _ in 0..ROUNDS {
            for (index, leader) in leaders.iter().enumerate() {
                runtime.block_on(round(&mut figures, index, leader, writers));
            }
        }

        let kinds = [
            ("durable writes/s of 1 KiB", budget),
            ("p50 ms", ""),
            ("p99 ms", ""),
            ("CPU ms of the machine per write", ""),
            ("bytes that the leader's process writes for each", ""),
        ];
        for ((what, budget), figure) in kinds.into_iter().zip(figures) {
            let what = format!("{title}, {writers} writers, {what}");
            rows.push(what, figure.to_string(), budget);
        }
    }
}
