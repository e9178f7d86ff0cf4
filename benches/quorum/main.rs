//! Cost and speed of a cluster of three, compared with three etcd members on the same network and disks:
//! `cargo bench --bench quorum` (as root).
//!
//! Real nodes in network namespaces. Each part has a cluster of its own and takes less than two minutes.
//! `cargo bench --bench quorum -- writes` runs one: `writes`, `cards`, `failover`, `memory`, `idle`, `snapshot`,
//! `heartbeats`. `cards` is `writes` on emulated SD cards, whose flushes take `FLUSH_MS` milliseconds (default 10).
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod bare;
mod card;
#[path = "../../tests/common/mod.rs"]
mod common;
mod etcd;
mod failover;
#[path = "../growth/fleet.rs"]
#[allow(dead_code)]
mod fleet;
#[path = "../gauge/mod.rs"]
mod gauge;
mod idle;
mod snapshot;
mod write_client;
mod writes;

use common::lab;
use gauge::Rows;
use tokio::runtime::Runtime;

type Part = fn(&Runtime, &mut Rows);

const PARTS: [(&str, Part); 7] = [
    ("writes", writes::run),
    ("cards", writes::on_cards),
    ("failover", failover::run),
    ("memory", idle::memory),
    ("idle", idle::idle),
    ("snapshot", snapshot::run),
    ("heartbeats", idle::heartbeats),
];

fn main() {
    if !common::is_root() {
        println!("benches/quorum needs root: it starts whole nodes. NOT RUN.");
        return;
    }
    let _ = rustls::crypto::ring::default_provider().install_default();
    let selected: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| !argument.starts_with("--"))
        .collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    let mut rows = Rows::default();
    for (name, part) in PARTS {
        if selected.is_empty() || selected.iter().any(|word| word == name) {
            part(&runtime, &mut rows);
        }
    }
    rows.print();
}
