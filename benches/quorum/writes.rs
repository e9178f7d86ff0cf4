//! Durable writes per second and their latency on a quorum of three, in turns with etcd and the bare minimum.

use crate::bare;
use crate::card::Card;
use crate::etcd::Etcd;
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
const ROUND: Duration = Duration::from_secs(2);
const WRITERS: [(usize, &str); 2] = [(1, "≥ 2 × etcd"), (16, "≥ 3 × etcd")];

/// Adds a round's writes per second, its median and 99th percentile of latency, and the machine's CPU time per write.
async fn round(figures: &mut [Comparison; 4], index: usize, clients: Vec<WriteClient>) {
    for client in &clients {
        // Connects before the time runs.
        assert!(client.put("key-0", "").await, "a write failed");
    }
    let (start, writers) = (Instant::now(), clients.len());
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
    let [rates, medians, highest, cpu] = figures;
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

pub fn run(runtime: &Runtime, rows: &mut Rows) {
    compare(&Lab::cluster(3, 0), "3 voters", WRITERS, runtime, rows);
}

/// Each server has a card, which it shares with a member of etcd and of the bare quorum.
pub fn on_cards(runtime: &Runtime, rows: &mut Rows) {
    let flush_ms = std::env::var("FLUSH_MS")
        .map_or(FLUSH_MS, |text| text.parse().expect("FLUSH_MS is a number"));
    let cards = [flush_ms; 3].map(Card::mount);
    let mut lab = Lab::new();
    for card in &cards {
        let node = lab.add_node();
        lab.nodes[node].use_disk(card.mount_point());
    }

    lab.nodes[0].up();
    let token = lab.token(&[]);
    for node in 1..cards.len() {
        lab.join(node, 0, &token, "server");
        lab.await_ready(node);
    }

    let title = format!("3 voters, {flush_ms} ms a flush");
    let without_budgets = WRITERS.map(|(writers, _)| (writers, ""));
    compare(&lab, &title, without_budgets, runtime, rows);
}

fn compare(
    lab: &Lab,
    title: &str,
    loads: [(usize, &'static str); 2],
    runtime: &Runtime,
    rows: &mut Rows,
) {
    let leader = lab.await_voters(0, 3);
    let etcd = Etcd::start(lab, runtime);
    let their_leader = etcd
        .as_ref()
        .and_then(|_| Etcd::leader(lab, runtime, 0))
        .unwrap_or(0);
    bare::start(lab);
    let names = &["Coracle", "bare quorum", "etcd"][..=1 + usize::from(etcd.is_some())];
    runtime.block_on(async {
        let first = write_client::api(&lab.nodes[leader]);
        let their_first = write_client::etcd(lab.address(their_leader));
        for key in 0..KEYS {
            let key = format!("key-{key}");
            assert!(first.create(&key).await, "{key} could not be made");
            if etcd.is_some() {
                assert!(
                    their_first.create(&key).await,
                    "{key} could not be made in etcd"
                );
            }
        }
        for (writers, budget) in loads {
            let mut figures = [(); 4].map(|()| Comparison::new(names.to_vec()));
            for _ in 0..ROUNDS {
                let connect = |_| write_client::api(&lab.nodes[leader]);
                round(&mut figures, 0, (0..writers).map(connect).collect()).await;
                let connect = |_| bare::client(lab);
                round(&mut figures, 1, (0..writers).map(connect).collect()).await;
                if etcd.is_some() {
                    let connect = |_| write_client::etcd(lab.address(their_leader));
                    round(&mut figures, 2, (0..writers).map(connect).collect()).await;
                }
            }
            let kinds = [
                ("durable writes/s of 1 KiB", budget),
                ("p50 ms", ""),
                ("p99 ms", ""),
                ("CPU ms of the machine per write", ""),
            ];
            for ((what, budget), figure) in kinds.into_iter().zip(figures) {
                let what = format!("{title}, {writers} writers, {what}");
                rows.push(what, figure.to_string(), budget);
            }
        }
    });
}
