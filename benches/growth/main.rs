//! Each operation at its usual size and at ten times that: `cargo bench --bench growth` (as root).
//!
//! Time and memory should grow at most tenfold. Each size has a new node. `cargo bench --bench growth -- services` runs one
//! part: `objects`, `services`, `pods`, `image`, `logs`.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../../tests/common/mod.rs"]
mod common;
#[allow(dead_code)]
mod fleet;
#[path = "../gauge/mod.rs"]
mod gauge;
mod meter;
mod objects;
mod operations;

use common::busybox;
use gauge::Rows;
use meter::{Cost, Meter};

const FACTOR: usize = 10;

type Part = fn(&mut Meter, usize);

/// Name, usual size, its unit, and the operations.
const PARTS: [(&str, usize, &str, Part); 5] = [
    ("objects", 5000, "ConfigMaps", operations::config_maps),
    ("services", 1000, "Services", operations::services),
    ("pods", 1000, "pods", operations::pods),
    ("image", 100, "MB of image", operations::image),
    ("logs", 10, "MB of log", operations::logs),
];

fn main() {
    if !common::is_root() {
        return println!("benches/growth needs root: it starts a whole node. NOT RUN.");
    }
    common::network::isolate();
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut rows = Rows::default();
    for (name, size, unit, part) in PARTS {
        if !gauge::is_selected(name) {
            continue;
        }
        let [small, large] = [size, size * FACTOR].map(|size| {
            let mut meter = Meter::start();
            part(&mut meter, size);
            meter.costs
        });
        for (small, large) in small.iter().zip(&large) {
            let what = format!("{size} / {} {unit}: {}", size * FACTOR, small.what);
            rows.push(what, compare(small, large), "≤ 10 ×");
        }
    }
    rows.print();
}

fn compare(small: &Cost, large: &Cost) -> String {
    let both = |figure: fn(&Cost) -> f64, unit: &str| {
        let (small, large) = (figure(small), figure(large));
        format!("{small:.2} / {large:.2} {unit} ({:.1} ×)", large / small)
    };
    format!(
        "{}; CPU time {}; highest RSS {}",
        both(|cost| cost.seconds, "s"),
        both(|cost| cost.cpu_seconds, "s"),
        both(|cost| cost.peak_bytes as f64 / f64::from(1 << 20), "MiB"),
    )
}
