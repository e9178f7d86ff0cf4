//! Measures the board and its pods for the node's history.
//!
//! A pod is measured every 20 s, and when one of its containers ends, so that short runs count too.

mod claims;
mod meter;
mod namespaces;

use crate::host::power_status::PowerStatus;
use crate::host::usage::{filesystem, node};
use crate::inventory::{PodView, Pods};
use crate::pod::clock::now_ms;
use crate::spec::resources;
use crate::volumes::csi::Csi;
use claims::ClaimSizes;
use coracle_client::Client;
use coracle_history::Workload;
use coracle_history::recorder::Recorder;
use coracle_history::usage::{Board, BoardState, Kib, SAMPLE_SECONDS, Sample, Usage};
use coracle_host::ticks;
use coracle_runtime::{CgroupReader, MemoryPeak, Runtime};
use meter::{Limits, Meter, Reading};
use namespaces::NamespaceUids;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(SAMPLE_SECONDS.unsigned_abs());

pub struct Sampler {
    pub recorder: Recorder,
    pub namespace_uids: Arc<NamespaceUids>,
    runtime: Arc<Runtime>,
    meters: Mutex<Meters>,
    claims: ClaimSizes,
}

struct Meters {
    cgroups: CgroupReader,
    /// By the pod's uid. Bounded by the pods on this node.
    pods: HashMap<String, (Meter, Option<MemoryPeak>)>,
}

fn uid(view: &PodView) -> &str {
    view.pod.metadata.uid.as_deref().unwrap_or_default()
}

fn restarts(view: &PodView) -> u32 {
    let attempts = view.containers.values();
    attempts.filter_map(|container| container.attempt).sum()
}

impl Sampler {
    pub fn new(recorder: Recorder, client: Client, runtime: Arc<Runtime>) -> Sampler {
        let meters = Meters {
            cgroups: runtime.usage_reader(),
            pods: HashMap::new(),
        };
        Sampler {
            namespace_uids: NamespaceUids::new(client, recorder.clone()),
            recorder,
            runtime,
            meters: Mutex::new(meters),
            claims: ClaimSizes::default(),
        }
    }

    /// The pod has a new cgroup, whose counters begin at 0.
    pub fn sandbox_created(&self, view: &PodView) {
        let meter = Meter::of_new_pod(now_ms(), restarts(view));
        (self.meters.lock().pods).insert(uid(view).to_owned(), (meter, None));
    }

    pub fn sandbox_removed(&self, pod_uid: &str) {
        self.meters.lock().pods.remove(pod_uid);
    }

    /// Also forgets the pods whose sandbox has died by itself.
    fn current_views(&self, pods: &Pods) -> Vec<PodView> {
        let mut meters = self.meters.lock();
        let views = pods.views();
        let is_here = |known: &str| views.iter().any(|view| uid(view) == known);
        meters.pods.retain(|known, _| is_here(known));
        views
    }

    /// Records the pod's usage up to the end of one of its containers, whose cgroup still exists. Returns that run's peak.
    pub fn container_ended(&self, view: &PodView, name: &str, is_killed: bool) -> Kib {
        let Some(container) = view.containers.get(name).filter(|it| !it.id.is_empty()) else {
            return Kib::NONE;
        };
        let cgroup = self.runtime.cgroup(&resources::cgroup(&view.pod));
        let own = (self.meters.lock().cgroups).read(&format!("{cgroup}/{}", container.id));
        let own = own.unwrap_or_default();
        let mut measured = self.measure(view, Some(container.started_ms));

        let mut peak =
            Kib::from_bytes(own.memory_max_bytes.saturating_sub(own.inactive_file_bytes));
        if is_killed {
            let recent_mark =
                (self.meters.lock().pods.get(uid(view))).and_then(|(meter, _)| meter.last_mark());
            let recent_peak = measured
                .as_ref()
                .map_or_default(|sample| sample.usage.memory_peak);
            peak = meter::peak_of_kill(&own, recent_mark, recent_peak);
            if let Some(sample) = &mut measured {
                sample.usage.memory_peak = peak.max(recent_peak);
            }
        }
        (self.recorder).add_usage(self.recorder.now(), None, measured.as_slice());
        peak
    }

    /// `ended_run`: the start of a run that has just ended. `None`: nothing has run since the last reading, or there is none.
    fn measure(&self, view: &PodView, ended_run: Option<i64>) -> Option<Sample> {
        let running = view.containers.values().filter(|it| it.running);
        let is_running = running.clone().next().is_some();
        let started_ms = running.map(|it| it.started_ms).chain(ended_run).min()?;

        let cgroup = self.runtime.cgroup(&resources::cgroup(&view.pod));
        let mut meters = self.meters.lock();
        let Meters { cgroups, pods } = &mut *meters;
        let usage = cgroups.read_load(&cgroup)?;
        let (meter, counter) = pods.entry(uid(view).to_owned()).or_default();
        if counter.is_none() {
            *counter = cgroups.open_memory_peak(&cgroup);
        }

        let reading = Reading {
            at_ms: now_ms(),
            usage,
            mark_bytes: counter.as_mut().and_then(|counter| counter.take().ok()?),
            restarts: restarts(view),
        };
        let limits = Limits::of(&view.pod);
        let mut usage = meter.advance(reading, started_ms, is_running, limits)?;
        usage.disk = self.claims.of(view);
        Some(Sample {
            workload: Workload::of_pod(&view.pod.metadata),
            namespace_uid: self.namespace_uids.of(uid(view)),
            usage,
        })
    }

    /// Blocks.
    fn sample(&self, views: &[PodView], board: Option<Board>) {
        let pods: Vec<_> = (views.iter())
            .filter_map(|view| self.measure(view, None))
            .collect();
        let now = self.recorder.now();
        self.recorder.add_usage(now, board.as_ref(), &pods);
    }

    pub async fn run(
        self: Arc<Self>,
        pods: Arc<Pods>,
        csi: Arc<Csi>,
        data_dir: PathBuf,
        power: watch::Receiver<PowerStatus>,
    ) {
        let sampling = async {
            let mut before = (now_ms(), node::cpu_ns());
            loop {
                ticks::sleep(INTERVAL).await;
                let views = self.current_views(&pods);
                let (this, data_dir, power) = (self.clone(), data_dir.clone(), *power.borrow());
                let sampled = coracle_containment::spawn_blocking(move || {
                    let now = (now_ms(), node::cpu_ns());
                    this.sample(&views, board(before, now, &data_dir, power));
                    now
                });
                before = sampled.await.unwrap_or(before);
            }
        };
        tokio::join!(sampling, self.claims.follow(&pods, &csi));
    }
}

/// `before` and `now` are the steady time in milliseconds, and the processor time. `None`: /proc cannot be read.
fn board(
    before: (i64, u64),
    now: (i64, u64),
    data_dir: &Path,
    power: PowerStatus,
) -> Option<Board> {
    let memory = node::memory();
    if before.1 == 0 || now.1 == 0 || memory.total == 0 {
        return None;
    }

    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let disk = filesystem(data_dir).unwrap_or_default();
    let used = Kib::from_bytes(memory.working_set());
    let celsius = crate::host::board::temperature(Path::new("/"));
    Some(Board {
        usage: Usage {
            memory_mean: used,
            memory_peak: used,
            memory_limit: Kib::from_bytes(memory.total),
            cpu_limit: std::num::NonZeroU32::new(cores.saturating_mul(1_000_000)),
            disk: Kib::from_bytes(disk.capacity_bytes.saturating_sub(disk.available_bytes)),
            ..meter::cpu_usage(now.0 - before.0, now.1.saturating_sub(before.1))
        },
        state: BoardState {
            disk_capacity: Kib::from_bytes(disk.capacity_bytes),
            temperature_peak_celsius: celsius.map(|celsius| celsius.round() as u8),
            low_voltage: power.under_voltage == Some(true),
            throttled: power.throttled == Some(true),
        },
    })
}
