//! The cost of a packet between pods of two nodes, compared with other paths between the same network namespaces:
//! `cargo bench --bench overlay` (as root).
//!
//! A pair of veth devices joins the namespaces. All other paths run over it: the kernel's VXLAN, wireguard-go, and pods
//! of two real nodes with each overlay. All paths exist the whole time and are measured in turns, so that other work on
//! the machine affects all of them. Each figure is the median of its rounds, each ratio the median of the ratios within
//! a round. `cargo bench --bench overlay -- quic` measures one path: `veth`, `kernel-vxlan`, `kernel-vxlan-pods`,
//! `wireguard-go`, `quic`, `vxlan`.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../../tests/common/mod.rs"]
mod common;
#[path = "../gauge/mod.rs"]
mod gauge;
mod load;
mod paths;
#[path = "../../tests/cluster/pod.rs"]
#[allow(dead_code)]
mod pod;
mod wireguard;

use common::lab;
use gauge::builds::BUILDS;
use gauge::{Comparison, Rows, mib};
use load::{Figures, measure};
use paths::Path;

const ROUNDS: usize = 5;

/// A path and its measurements in each round.
type Measured = (Path, Vec<Figures>);

fn main() {
    if !common::is_root() {
        println!(
            "benches/overlay needs root: it makes network namespaces and starts nodes. NOT RUN."
        );
        return;
    }
    if !load::is_installed("iperf3") {
        println!("benches/overlay needs iperf3 (Debian: apt install iperf3). NOT RUN.");
        return;
    }
    common::network::isolate();
    let paths = paths::open(gauge::is_selected);
    let mut rounds: Vec<Vec<Figures>> = paths.iter().map(|_| Vec::new()).collect();
    for round in 1..=ROUNDS {
        for (path, figures) in paths.iter().zip(&mut rounds) {
            let one = measure(path);
            eprintln!("round {round}, {}: {one:?}", path.name);
            figures.push(one);
        }
    }
    let measured: Vec<Measured> = paths.into_iter().zip(rounds).collect();
    print(&measured);
    println!();
    budgets(&measured).print();
}

fn print(measured: &[Measured]) {
    println!(
        "| between two namespaces | TCP, 1 / 8 streams | UDP packets/s of 64 bytes | round trip added to veth's | \
         CPU per Gbit: machine / carriers | RSS of a carrier before / after |\n|---|---|---|---|---|---|"
    );
    let wire = measured.iter().find(|(path, _)| path.name == "veth");
    let wire = wire.map(|(_, rounds)| Figures::median(rounds));
    for (path, rounds) in measured {
        let figures = Figures::median(rounds);
        let added = wire.map_or("veth NOT RUN".to_owned(), |wire| {
            format!("{:.0} µs", figures.round_trip_us - wire.round_trip_us)
        });
        let (carriers, rss) = if path.processes.is_empty() {
            ("the kernel".to_owned(), "–".to_owned())
        } else {
            let [before, after] = [path.rss_before, path.rss()].map(mib);
            let seconds = format!("{:.2} s", figures.carriers_seconds_per_gbit);
            (seconds, format!("{before} / {after}"))
        };
        println!(
            "| {} | {:.2} / {:.2} Gbit/s | {:.0} | {added} | {:.2} s / {carriers} | {rss} |",
            path.title,
            figures.tcp_gbits,
            figures.tcp_gbits_of_8,
            figures.udp_packets,
            figures.machine_seconds_per_gbit,
        );
    }
}

/// The budgets, each with the path it is compared to.
fn budgets(measured: &[Measured]) -> Rows {
    let mut rows = Rows::default();
    let budgets = [
        ("quic", "wireguard-go", "≥ 1 Gbit/s and 3 × wireguard-go"),
        ("vxlan", "kernel-vxlan", "≥ 0.9 × kernel VXLAN"),
        ("vxlan", "kernel-vxlan-pods", "≥ 0.9 × kernel VXLAN"),
    ];
    let other_builds = BUILDS[1..]
        .iter()
        .map(|build| ("quic", build.name.as_str(), ""));
    for (name, peer, budget) in budgets.into_iter().chain(other_builds) {
        let find = |name| measured.iter().find(|(path, _)| path.name == name);
        let Some((path, ours)) = find(name) else {
            continue;
        };
        let theirs = find(peer).map_or(&[][..], |(_, rounds)| rounds);
        let mut rates = Comparison::new(vec![name, peer]);
        for (index, rounds) in [&ours[..], theirs].into_iter().enumerate() {
            for round in rounds {
                rates.add(index, round.tcp_gbits);
            }
        }
        let what = format!("{}: TCP, 1 stream, Gbit/s", path.title);
        rows.push(what, rates.to_string(), budget);
    }
    rows
}
