//! Sending 20 MiB of state to a server that joins.

use crate::common::eventually;
use crate::gauge::{self, Rows, mib, seconds};
use crate::lab::Lab;
use crate::write_client::{self, WriteClient};
use std::fmt::Write;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const STATE_BYTES: usize = 20 * 1024 * 1024;
const OBJECT_BYTES: usize = 64 * 1024;

/// Time until a new server is a member and answers linearizable reads.
fn join(lab: &mut Lab) -> (usize, Duration) {
    let token = lab.token(&[]);
    let number = lab.add_node();
    let start = Instant::now();
    lab.join(number, 0, &token, "server");
    let answers = eventually(|| {
        let node = &lab.nodes[number];
        // Once a linearizable list succeeds the whole state has arrived.
        node.kubeconfig().exists() && node.kubectl(&["get", "--raw", "/api/v1/nodes?limit=1"]).ok
    });
    assert!(answers, "{}", lab.nodes[number].log());
    (number, start.elapsed())
}

async fn fill(client: WriteClient) {
    for number in 0..STATE_BYTES / OBJECT_BYTES {
        let key = format!("state-{number}");
        // Random, so that compression cannot shrink it.
        let mut value = String::with_capacity(OBJECT_BYTES);
        while value.len() < OBJECT_BYTES {
            let _ = write!(value, "{:032x}", rand::random::<u128>());
        }
        assert!(
            client.create(&key).await && client.put(&key, &value).await,
            "{key}"
        );
    }
}

pub fn run(runtime: &Runtime, rows: &mut Rows) {
    let mut lab = Lab::cluster(1, 0);
    let (_, empty) = join(&mut lab);
    runtime.block_on(fill(write_client::api(&lab.nodes[0])));
    let leader = lab.nodes[0].pid();
    gauge::reset_peak(leader);
    let before = gauge::rss_bytes(leader);
    let (number, full) = join(&mut lab);
    let transfer = full.saturating_sub(empty);
    rows.push("a new server joins, hardly any state", seconds(empty), "");
    rows.push(
        format!("a new server joins, {} of state", mib(STATE_BYTES as u64)),
        format!(
            "{}; {} more: {:.1} MiB/s",
            seconds(full),
            seconds(transfer),
            STATE_BYTES as f64 / f64::from(1 << 20) / transfer.as_secs_f64().max(0.001)
        ),
        "",
    );
    let peaks = format!(
        "sender {} before, {} at most; receiver {} at most",
        mib(before),
        mib(gauge::peak_bytes(leader)),
        mib(gauge::peak_bytes(lab.nodes[number].pid()))
    );
    rows.push("RSS meanwhile", peaks, "");
    let log = lab.nodes[number].data_dir().join("store").join("log");
    let files = crate::common::files_below(&log).into_iter();
    let entries: u64 = files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .sum();
    rows.push(
        "the receiver's log afterwards (shorter than the state: it came as a snapshot)",
        mib(entries),
        "",
    );
}
