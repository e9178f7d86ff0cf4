//! The eviction manager: checks resources, publishes pressure, collects garbage, and evicts pods one at a time.

use super::claim_sizes::{ClaimSizes, Unit};
use super::decide::{ThresholdTracker, is_crossed};
use super::growth::Growth;
use super::observe::{Observations, observe};
use super::pressure::Pressure;
use super::rank::{Candidate, rank};
use super::{REASON, message, storage, swap};
use crate::host::dirs::Dirs;
use crate::host::settings::Settings;
use crate::host::threshold::{Signal, Threshold};
use crate::host::usage::{PodUsage, node, same_filesystem};
use crate::inventory::Eviction;
use crate::inventory::events::{Kind, RecordEvents, Recorder};
use crate::inventory::{PodView, Pods};
use crate::pod::clock::now_ms;
use crate::resources::gc::Collector;
use crate::resources::stats::Stats;
use crate::resources::stats::counters::Counters;
use crate::spec::pod_resources::pod_requests;
use crate::spec::resources::is_critical;
use crate::spec::volumes::is_read_only;
use coracle_host::ticks;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_node_health::storage::{Reason, fault};
use coracle_runtime::Runtime;
use coracle_volumes::deleted::DeletedClaims;
use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// Time between two checks (upstream's monitoring interval).
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Memory is read often enough to catch a pod that grows at this rate. Faster ones may meet the kernel's OOM killer.
const GROWTH_BYTES_PER_SECOND: u64 = 32 << 20;
/// How long to wait for an evicted pod to end before the next check.
const POD_END_TIMEOUT: Duration = Duration::from_secs(30);
/// Upstream's grace period after a hard threshold or the pod's own limit.
const GRACE_MS_IMMEDIATE: i64 = 1_000;

const EVICTION: Duty = Duty {
    code: HostCode::DutyOverdue,
    subject: Cow::Borrowed("eviction"),
    task: Cow::Borrowed("check whether pods must be evicted"),
    remedy: "look at its log",
    is_urgent: true,
    timeout: Duration::from_mins(30),
    retry_time: Duration::from_mins(30),
};

/// The manager's dependencies.
pub struct EvictionDeps {
    pub pods: Arc<Pods>,
    pub runtime: Arc<Runtime>,
    pub stats: Arc<Stats>,
    pub collector: Arc<Collector>,
    pub counters: Arc<Counters>,
    pub recorder: Recorder,
    pub dirs: Dirs,
    pub node_name: String,
    /// Notified when the pressure changes.
    pub node_changed: Arc<Notify>,
    pub images_dir: PathBuf,
    pub deleted_claims: Arc<DeletedClaims>,
    pub release_reserve: Arc<dyn Fn() + Send + Sync>,
}

pub struct Manager {
    deps: EvictionDeps,
    settings: Arc<Settings>,
    pressure: watch::Sender<Pressure>,
    tracker: ThresholdTracker,
    claim_sizes: ClaimSizes,
    /// During the present shortage.
    has_released_reserve: bool,
}

impl Manager {
    /// Returns the manager and the pressure it publishes. Checks once, so that the node's first status is correct.
    pub fn new(
        parts: EvictionDeps,
        settings: Arc<Settings>,
    ) -> (Manager, watch::Receiver<Pressure>) {
        let (pressure, receiver) = watch::channel(Pressure::default());
        let storage = parts.dirs.pods.with_file_name("storage");
        let mut manager = Manager {
            claim_sizes: ClaimSizes::new(storage, parts.deleted_claims.clone()),
            has_released_reserve: false,
            deps: parts,
            settings,
            pressure,
            tracker: ThresholdTracker::default(),
        };
        manager.check();
        (manager, receiver)
    }

    pub async fn run(mut self, stop: CancellationToken) {
        EVICTION.begin();
        loop {
            if stop.run_until_cancelled(self.sync()).await.is_none() {
                return;
            }
            EVICTION.succeeded();
            EVICTION.due_in(CHECK_INTERVAL);
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.wait_for_next_check() => {}
            }
        }
    }

    /// Returns early when memory falls below its hard threshold. A small board can fill up within one interval, and
    /// then stalls on reading its programs from the SD card.
    async fn wait_for_next_check(&mut self) {
        let shortage = async {
            let Some(mut headroom) = self.memory_headroom() else {
                // The last check has done what it could.
                return std::future::pending().await;
            };

            loop {
                let time_to_fill = Duration::from_secs((headroom / GROWTH_BYTES_PER_SECOND).max(1));
                ticks::sleep(time_to_fill).await;
                match self.memory_headroom() {
                    Some(left) => headroom = left,
                    None => return,
                }
            }
        };
        tokio::select! {
            () = ticks::sleep(CHECK_INTERVAL) => {}
            () = shortage => {}
        }
    }

    /// Available bytes above the hard threshold; `None` if it is crossed.
    fn memory_headroom(&mut self) -> Option<u64> {
        let memory = node::memory();
        let threshold = self
            .settings
            .hard_bytes(Signal::MemoryAvailable, memory.total as i64);
        let above = |available: u64| available.checked_sub(threshold as u64);
        above(memory.available).or_else(|| above(memory.available + self.gain_by_swapping()))
    }

    fn gain_by_swapping(&self) -> u64 {
        swap::reclaimable_bytes(&self.deps.pods, &self.deps.runtime)
    }

    fn observe(&mut self) -> Observations {
        let mut observed = observe(
            &self.deps.dirs.pods,
            &self.deps.images_dir,
            &self.deps.deleted_claims,
        );

        // Only during a shortage, because it reads each container's cgroup.
        let is_short = self.settings.thresholds.iter().any(|threshold| {
            threshold.signal == Signal::MemoryAvailable && is_crossed(threshold, &observed, true)
        });
        if is_short && let Some(memory) = observed.get_mut(&Signal::MemoryAvailable) {
            memory.available += self.gain_by_swapping();
        }
        observed
    }

    /// Measures resources and returns the threshold to act on.
    fn check(&mut self) -> (Observations, Option<Threshold>) {
        let observed = self.observe();
        let evaluation = self.tracker.evaluate(&self.settings, &observed, now_ms());
        let changed = self.pressure.send_if_modified(|present| {
            std::mem::replace(present, evaluation.pressure) != evaluation.pressure
        });
        if changed {
            tracing::warn!(pressure = ?evaluation.pressure, ?observed, "node pressure changed");
            self.deps.node_changed.notify_one();
        }
        (observed, evaluation.act_on)
    }

    async fn sync(&mut self) {
        if !self.deps.pods.is_listed() {
            return;
        }
        // Evict one pod at a time, until no threshold is crossed.
        while self.evict_over_limit().await || self.relieve_pressure().await {}
    }

    fn active_pods(&self) -> Vec<PodView> {
        let mut views = self.deps.pods.views();
        views.retain(|view| {
            let meta = &view.pod.metadata;
            let uid = meta.uid.as_deref().unwrap_or_default();
            !view.is_finished
                && meta.deletion_timestamp.is_none()
                && !self.deps.pods.is_evicted(uid)
        });
        views
    }

    /// Evicts a pod that exceeds its own local storage limits. Returns true if there was one.
    async fn evict_over_limit(&mut self) -> bool {
        for view in self.active_pods() {
            if !storage::is_limited(&view.pod) {
                continue;
            }
            let disk = self.deps.stats.disk_of_limited(&view).await;
            if let Some((signal, message)) = storage::violation(&view.pod, &disk) {
                let eviction = Eviction {
                    message,
                    grace_ms: GRACE_MS_IMMEDIATE,
                    is_disruption: false,
                };
                if !is_critical(&view.pod) && self.evict(&view, eviction, signal).await {
                    return true;
                }
            }
        }
        false
    }

    /// Frees resources for a crossed threshold. Returns true if a pod was evicted, so that resources are checked again.
    async fn relieve_pressure(&mut self) -> bool {
        let (observed, act) = self.check();
        let is_short = |threshold: &Threshold| {
            disk_unit(threshold.signal).is_some() && is_crossed(threshold, &observed, true)
        };
        if !self.settings.thresholds.iter().any(is_short) {
            self.has_released_reserve = false;
            self.claim_sizes.clear_problems();
            self.claim_sizes.follow().await;
        }

        let Some(threshold) = act else {
            return false;
        };
        let signal = threshold.signal;
        self.deps.recorder.node_named(
            &self.deps.node_name,
            Kind::Warning,
            "EvictionThresholdMet",
            format!("Attempting to reclaim {}", signal.resource()),
        );

        self.collect_garbage(signal).await;
        let observed = self.observe();
        if !is_crossed(&threshold, &observed, true) {
            tracing::info!(%signal, "garbage collection freed enough; no pod is evicted");
            return false;
        }
        let observation = observed.get(&signal).copied();

        let sample = self.deps.stats.counters().await;
        let views = self.active_pods();
        let mut candidates = Vec::with_capacity(views.len());
        for view in views.iter().filter(|view| !is_critical(&view.pod)) {
            candidates.push(self.candidate(view, &sample.pods, signal).await);
        }
        rank(&mut candidates, signal);

        let growth = self.growth(signal).await;
        let chosen = match &growth {
            Some(growth) => {
                let missing = observation.map_or(0, |found| {
                    threshold
                        .amount
                        .of(found.capacity)
                        .saturating_sub(found.available)
                });
                let own_use = |pod: &Candidate| pod.usage_and_request(signal).0.unwrap_or(0);
                growth.choose(&candidates, own_use, missing)
            }
            None => candidates.first().map(|first| (first, None)),
        };
        let Some((first, claim)) = chosen else {
            if growth.is_some() {
                self.let_store_write().await;
            } else {
                tracing::error!(%signal, "the node is under pressure, but no pod may be evicted");
            }
            return false;
        };

        let is_it = |view: &&PodView| view.pod.metadata.uid.as_deref() == Some(first.uid.as_str());
        let Some(view) = views.iter().find(is_it) else {
            return false;
        };
        let disk = self.deps.stats.disk(view).await;
        let usage = sample.pods.iter().find(|pod| pod.uid == first.uid);
        let mut message = message::node_low(&threshold, observation, &view.pod, usage, Some(&disk));
        if let Some((claim, unit)) = claim.zip(disk_unit(signal)) {
            let (_, words) = self.claim_sizes.describe(claim, unit);
            message = format!("{message}Its {words}. ");
        }

        let eviction = Eviction {
            message,
            grace_ms: self.grace_ms(&threshold, view),
            is_disruption: true,
        };
        self.evict(view, eviction, signal.as_str()).await
    }

    /// A directory on the disk that the signal is about.
    fn disk_of(&self, signal: Signal) -> Option<&PathBuf> {
        match signal {
            Signal::NodefsAvailable | Signal::NodefsInodesFree => Some(&self.deps.dirs.pods),
            Signal::ImagefsAvailable | Signal::ImagefsInodesFree => Some(&self.deps.images_dir),
            Signal::MemoryAvailable | Signal::PidAvailable => None,
        }
    }

    async fn collect_garbage(&self, signal: Signal) {
        let Some(disk) = self.disk_of(signal) else {
            return;
        };
        let (deleted, path) = (self.deps.deleted_claims.clone(), disk.clone());
        let _ = coracle_containment::spawn_blocking(move || deleted.remove_all_on(&path)).await;

        // Exited containers are on the pods' disk, images on the image store's. Usually both are the same.
        if same_filesystem(disk, &self.deps.dirs.pods) {
            self.deps.pods.remove_exited_containers();
        }
        if same_filesystem(disk, &self.deps.images_dir) {
            self.deps.collector.remove_unused().await;
        }
    }

    async fn growth(&mut self, signal: Signal) -> Option<Growth> {
        if !same_filesystem(self.disk_of(signal)?, self.claim_sizes.folder()) {
            return None;
        }
        self.claim_sizes.growth(disk_unit(signal)?).await
    }

    /// Deleting the claim that has filled the disk takes writes to the store. Its pods have stopped, and cannot take the room.
    async fn let_store_write(&mut self) {
        let is_full = fault().is_some_and(|fault| {
            matches!(fault.reason, Reason::DiskFull | Reason::DiskOutOfInodes)
        });
        if is_full && !std::mem::replace(&mut self.has_released_reserve, true) {
            let release = self.deps.release_reserve.clone();
            let _ = coracle_containment::spawn_blocking(move || release()).await;
        }
    }

    async fn candidate(&self, view: &PodView, usage: &[PodUsage], signal: Signal) -> Candidate {
        let uid = view.pod.metadata.uid.clone().unwrap_or_default();
        let used = usage.iter().find(|pod| pod.uid == uid);
        let disk = match disk_unit(signal) {
            Some(_) => Some(self.deps.stats.disk(view).await.total()),
            None => None,
        };
        let requests = pod_requests(&view.pod);
        let request = |name: &str| {
            let amount = requests.get(name).copied().unwrap_or(0);
            u64::try_from(amount).unwrap_or(0)
        };
        let writable = view
            .claims
            .iter()
            .filter(|(name, _)| !is_read_only(&view.pod, name));

        Candidate {
            priority: view.pod.spec.as_ref().and_then(|s| s.priority).unwrap_or(0),
            // The containers' usage, without their file cache and memory charged to the pod's cgroup itself.
            memory: used.map(|pod| {
                let of = |c: &crate::host::usage::ContainerUsage| c.usage.unreclaimable_bytes();
                pod.containers.iter().map(of).sum()
            }),
            memory_request: request("memory"),
            disk: disk.map(|disk| disk.bytes),
            disk_request: request("ephemeral-storage"),
            inodes: disk.map(|disk| disk.inodes),
            pids: used.map(|pod| pod.usage.pids),
            claims: writable
                .filter_map(|(_, path)| Some(path.file_name()?.to_str()?.to_owned()))
                .collect(),
            uid,
        }
    }

    /// After a soft threshold, a pod keeps its own grace period, up to the node's maximum.
    fn grace_ms(&self, threshold: &Threshold, view: &PodView) -> i64 {
        if threshold.grace_ms.is_none() {
            return GRACE_MS_IMMEDIATE;
        }
        let spec = view.pod.spec.as_ref();
        let own_s = spec.and_then(|spec| spec.termination_grace_period_seconds);
        let grace_s = own_s.unwrap_or(0).min(self.settings.pod_grace_s_max).max(0);
        grace_s.saturating_mul(1000).max(GRACE_MS_IMMEDIATE)
    }

    /// Returns false if the pod is already gone or terminating.
    async fn evict(&self, view: &PodView, eviction: Eviction, signal: &'static str) -> bool {
        let meta = &view.pod.metadata;
        let uid = meta.uid.clone().unwrap_or_default();
        let name = format!(
            "{}/{}",
            meta.namespace.as_deref().unwrap_or_default(),
            meta.name.as_deref().unwrap_or_default()
        );
        let Some(mut ending) = self.deps.pods.evict(&uid, eviction.clone()) else {
            return false;
        };
        tracing::warn!(pod = name, signal, "evicted: {}", eviction.message);
        self.deps
            .recorder
            .pod(&view.pod, None, Kind::Warning, REASON, eviction.message);
        self.deps.counters.count_eviction(signal);
        // Until its files are gone, the next check would evict another pod for them.
        let ended = ending.wait_for(|view| view.is_finished && !view.holds_storage);
        if tokio::time::timeout(POD_END_TIMEOUT, ended).await.is_err() {
            tracing::warn!(pod = name, "an evicted pod is still terminating");
            return true;
        }
        true
    }
}

fn disk_unit(signal: Signal) -> Option<Unit> {
    match signal {
        Signal::NodefsAvailable | Signal::ImagefsAvailable => Some(Unit::Bytes),
        Signal::NodefsInodesFree | Signal::ImagefsInodesFree => Some(Unit::Inodes),
        Signal::MemoryAvailable | Signal::PidAvailable => None,
    }
}
