//! A real hub of one server with 100 and with 1,000 simulated sites: `cargo bench --bench hub` (as root).
//!
//! `HUB_IDLE_SECONDS` shortens the idle time. A site's bytes need a multiple of its keep-alive interval.
#![allow(clippy::indexing_slicing, clippy::unwrap_used)]

#[path = "../../tests/common/mod.rs"]
mod common;
#[path = "../gauge/mod.rs"]
mod gauge;
mod sites;

use common::fleet::Fleet;
use common::nat::Uplink;
use coracle_hub::protocol::{KEEP_ALIVE_SECONDS, KEEP_ALIVE_SECONDS_MAX};
use gauge::{Rows, mib, seconds};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use sites::Group;
use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A multiple of both keep-alive intervals.
const IDLE_SECONDS: u64 = 300;
/// Time for the reports and writes that follow a step.
const SETTLING: Duration = Duration::from_secs(5);
const LINK_TIMEOUT: Duration = Duration::from_mins(3);

/// A further site, whose bytes its router counts.
struct Probe {
    name: &'static str,
    uplink: Uplink,
    keep_alive_seconds: u64,
    budget: &'static str,
}

const PROBES: [Probe; 3] = [
    Probe {
        name: "usual",
        uplink: Uplink::Open,
        keep_alive_seconds: KEEP_ALIVE_SECONDS,
        budget: "",
    },
    Probe {
        name: "metered",
        uplink: Uplink::Open,
        keep_alive_seconds: KEEP_ALIVE_SECONDS_MAX,
        budget: "≤ 0.4 MB",
    },
    Probe {
        name: "over TCP",
        uplink: Uplink::WithoutUdp,
        keep_alive_seconds: KEEP_ALIVE_SECONDS,
        budget: "",
    },
];

struct Bench<'a> {
    fleet: Fleet,
    count: usize,
    rows: &'a mut Rows,
}

fn main() {
    if !common::is_root() {
        return println!("benches/hub needs root: it starts a whole node. NOT RUN.");
    }
    common::network::isolate();
    coracle_tls::install_default();
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).unwrap();

    let idle = std::env::var("HUB_IDLE_SECONDS").map_or(IDLE_SECONDS, |text| text.parse().unwrap());
    let mut rows = Rows::default();
    measure(&mut rows, 100, idle.min(KEEP_ALIVE_SECONDS), &[]);
    measure(&mut rows, 1000, idle, &PROBES);
    rows.print();
}

fn measure(rows: &mut Rows, count: usize, idle_seconds: u64, probes: &[Probe]) {
    let mut bench = Bench {
        fleet: Fleet::start(1, &[]),
        count,
        rows,
    };
    bench.memory("before they enrol");

    let began = Instant::now();
    let start =
        |probe: &Probe| Group::start(&mut bench.fleet, 1, probe.uplink, probe.keep_alive_seconds);
    let probe_sites: Vec<Group> = probes.iter().map(start).collect();
    let sites = Group::start(&mut bench.fleet, count, Uplink::Open, KEEP_ALIVE_SECONDS);
    await_links(&sites, count, began);
    bench.row("all enrol at once", seconds(began.elapsed()), "");

    for site in &probe_sites {
        await_links(site, 1, began);
    }
    bench.approve();

    let before: Vec<u64> = probe_sites
        .iter()
        .map(|site| site.nat.forwarded_bytes())
        .collect();
    let began = Instant::now();
    bench.idle(&sites, idle_seconds);
    let days = began.elapsed().as_secs_f64() / 86_400.0;
    for ((probe, site), before) in probes.iter().zip(&probe_sites).zip(before) {
        let megabytes = (site.nat.forwarded_bytes() - before) as f64 / 1e6 / days;
        let what = format!(
            "an idle site's IP packets, {}, keep-alive {} s",
            probe.name, probe.keep_alive_seconds
        );
        let measured = if idle_seconds.is_multiple_of(probe.keep_alive_seconds) {
            format!("{megabytes:.2} MB a day")
        } else {
            format!("NOT MEASURED in {idle_seconds} s")
        };
        bench.rows.push(what, measured, probe.budget);
    }

    bench.restart(&sites);
}

fn await_links(sites: &Group, count: usize, since: Instant) {
    while sites.linked_since(since) < count {
        assert!(
            since.elapsed() < LINK_TIMEOUT,
            "{} of {count} sites have a link",
            sites.linked_since(since)
        );
        sleep(Duration::from_millis(100));
    }
}

impl Bench<'_> {
    fn row(&mut self, what: &str, measured: String, budget: &'static str) {
        self.rows
            .push(format!("{} sites: {what}", self.count), measured, budget);
    }

    fn pid(&self) -> u32 {
        self.fleet.lab.nodes[0].pid()
    }

    fn memory(&mut self, when: &str) {
        let figures = [gauge::anonymous_bytes, gauge::rss_bytes, gauge::peak_bytes]
            .map(|read| mib(read(self.pid())));
        self.row(
            &format!("anonymous memory; RSS; highest RSS, {when}"),
            figures.join("; "),
            "≤ 96 MiB",
        );
    }

    fn approve(&mut self) {
        let began = Instant::now();
        self.fleet.hub("site approve --all").must();

        let runs_release =
            |item: &serde_json::Value| item["report"]["release"]["running"]["number"] == 1;
        assert!(common::eventually_after(LINK_TIMEOUT, || self
            .fleet
            .listed()
            .iter()
            .all(runs_release)));
        self.fleet.await_rollout("Complete");
        self.row(
            "all are approved, and report a release",
            seconds(began.elapsed()),
            "",
        );
        sleep(SETTLING);
    }

    fn idle(&mut self, sites: &Group, idle_seconds: u64) {
        let began = Instant::now();
        let ticks = gauge::cpu_ticks(self.pid());
        let written = gauge::written_bytes(self.pid());
        sleep(Duration::from_secs(idle_seconds));

        let percent = (gauge::cpu_ticks(self.pid()) - ticks) as f64 / began.elapsed().as_secs_f64();
        let written = gauge::written_bytes(self.pid()) - written;
        self.memory("idle");
        self.row("idle CPU", format!("{percent:.2} % of a core"), "");
        self.row(
            &format!("written in {idle_seconds} idle seconds"),
            format!("{written} bytes"),
            "0",
        );
        self.row(
            "links that were replaced meanwhile",
            sites.linked_since(began).to_string(),
            "",
        );
    }

    fn resource_versions(&self) -> BTreeSet<String> {
        let versions = self
            .fleet
            .hub("get sites -o jsonpath={.items[*].metadata.resourceVersion}")
            .must();
        versions
            .stdout
            .split_whitespace()
            .map(str::to_owned)
            .collect()
    }

    /// The sites get no notice, so the time includes the wait for their next keep-alive.
    fn restart(&mut self, sites: &Group) {
        let before = self.resource_versions();
        self.fleet.lab.nodes[0].kill_hard();
        let began = Instant::now();
        self.fleet.lab.nodes[0].up_unready();

        await_links(sites, self.count, began);
        self.row(
            "all reconnect after SIGKILL and a restart",
            seconds(began.elapsed()),
            "",
        );
        sleep(SETTLING);

        let cpu_time = Duration::from_millis(10 * gauge::cpu_ticks(self.pid()));
        self.row("CPU time of that restart", seconds(cpu_time), "");
        self.memory("after it");
        let written = self.resource_versions().difference(&before).count();
        self.row("Sites that it has written", written.to_string(), "0");
    }
}
