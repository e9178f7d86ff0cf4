//! Judges a trial: which of the faults that `coracle status` finds are the release's, and when its time is up. No I/O.

use super::evidence::Suspect;
use super::overlap::Overlap;
use super::state::{Retry, Verdict};
use coracle_channel::channel::Release;
use coracle_diagnosis::problem::ObjectName;
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::ObjectError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How much longer a trial may take while checks fail.
const UNKNOWN_MAX: Duration = Duration::from_mins(5);
/// The pause before such a trial is repeated. It is long, because each trial restarts pods twice.
const UNKNOWN_RETRY: Duration = Duration::from_hours(6);
/// Programs often crash until their database is up, so a younger trial does not give way.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(15);

/// The subject of a CronJob's fault that its last run has failed.
pub const LAST_RUN: &str = "last run";
/// The subject of a workload's fault that a setting of the site stops its rollout.
pub const ROLLOUT_STOPPED: &str = "rollout stopped";
/// The subject of the fault that a port or route has stopped answering.
pub const UNANSWERED: &str = "unanswered";

fn title(object: &ObjectName) -> String {
    format!("{} {}/{}", object.kind, object.namespace, object.name)
}

/// What the release changes, and what was wrong before.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    /// In Unix seconds.
    pub began: i64,
    pub objects: BTreeSet<ObjectName>,
    /// Also those that it creates or removes.
    pub changed: BTreeSet<ObjectName>,
    /// Those that get new pods.
    pub restarted: BTreeSet<ObjectName>,
    pub faults: Vec<Fault>,
    pub pod_uids: BTreeSet<String>,
    /// Workloads whose containers had restarted recently.
    pub unstable: BTreeSet<ObjectName>,
    /// The DaemonSets that had pods.
    pub active_daemons: BTreeSet<ObjectName>,
    /// The checks that were already impossible.
    pub unknown: BTreeSet<String>,
}

/// An object that does not have what it asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fault {
    pub object: ObjectName,
    /// `None`: the object as a whole.
    pub subject: Option<String>,
    #[serde(skip)]
    pub message: String,
    #[serde(skip)]
    pub depends_on: Vec<ObjectName>,
    /// Waiting does not help.
    #[serde(skip)]
    pub is_final: bool,
    #[serde(skip)]
    pub lacks_quota: bool,
}

impl Fault {
    pub fn new(object: ObjectName, message: String) -> Fault {
        Fault {
            object,
            subject: None,
            message,
            depends_on: Vec::new(),
            is_final: false,
            lacks_quota: false,
        }
    }

    fn is_like(&self, other: &Fault) -> bool {
        self.object == other.object
            && self
                .subject
                .as_ref()
                .zip(other.subject.as_ref())
                .is_none_or(|(own, other)| own == other)
    }
}

/// The pods of a workload.
#[derive(Debug, Clone, Default)]
pub struct Pods {
    /// Ready, and created during the trial.
    pub new: usize,
    /// Ready, from before.
    pub old: usize,
    pub unready: usize,
    /// On a node that is off, or without a node while one is off.
    pub stranded: usize,
    /// Those of `new` and `old` that exit by design, and so are not always ready.
    pub recycling: usize,
    /// A new pod crashes, cannot start, or has used up the time of its probes.
    pub has_failed: bool,
    /// A container of a new pod has exited with an error.
    pub has_crashed: bool,
    /// A new pod waits for resources that other pods may hold.
    pub lacks_room: bool,
    /// By pod UID and container.
    pub restarts: BTreeMap<String, i64>,
    pub has_restarted_recently: bool,
    /// Why one of them does not work.
    pub cause: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// For each object, the most telling one first.
    pub faults: Vec<Fault>,
    pub workloads: BTreeMap<ObjectName, Pods>,
    pub suspects: BTreeMap<ObjectName, Suspect>,
    pub pod_uids: BTreeSet<String>,
    pub absent_nodes: BTreeSet<String>,
    /// The checks that could not be made.
    pub unknown: BTreeSet<String>,
}

impl Baseline {
    /// Remembers what is wrong before the trial.
    pub fn record(&mut self, before: Observation) {
        let daemons = before.workloads.iter().filter(|(name, pods)| {
            name.kind == "DaemonSet" && pods.new + pods.old + pods.unready > 0
        });
        self.active_daemons = daemons.map(|(name, _)| name.clone()).collect();

        let unstable = before
            .workloads
            .into_iter()
            .filter(|(_, pods)| pods.has_restarted_recently);
        self.unstable = unstable.map(|(name, _)| name).collect();
        self.faults = before.faults;
        self.faults
            .retain(|fault| fault.subject.as_deref() != Some(ROLLOUT_STOPPED));
        self.pod_uids = before.pod_uids;
        self.unknown = before.unknown;
    }

    /// An object that the release changes must work. Others must not get worse.
    pub fn blames_release(&self, fault: &Fault) -> bool {
        if fault.subject.as_deref() == Some(UNANSWERED) {
            return true;
        }
        if fault.subject.as_deref() == Some(ROLLOUT_STOPPED) {
            return self.restarted.contains(&fault.object);
        }

        // Most trials see no run at all, so a CronJob that failed before must not fail the others.
        if fault.subject.as_deref() == Some(LAST_RUN) {
            let is_same =
                |before: &Fault| before.object == fault.object && before.subject == fault.subject;
            return self.restarted.contains(&fault.object) && !self.faults.iter().any(is_same);
        }

        if self.changed.contains(&fault.object) {
            return self.objects.contains(&fault.object);
        }
        let is_related = self.objects.contains(&fault.object)
            || fault
                .depends_on
                .iter()
                .any(|object| self.changed.contains(object));
        is_related && !self.faults.iter().any(|before| before.is_like(fault))
    }
}

/// Why the release cannot be kept now.
enum Obstacle {
    Final(String),
    Fault(String),
    /// It cannot be judged without the nodes that are off.
    Unproven(String),
}

pub struct Judge<'a> {
    baseline: &'a Baseline,
    ready_within: Duration,
    stable_for: Duration,
    waited: Duration,
    /// `None`: the last observation had an obstacle.
    stable: Option<Duration>,
    restarts: BTreeMap<String, i64>,
    /// Dropped objects still exist, so only workloads are judged.
    is_overlap: bool,
    retained_workload: Option<ObjectId>,
    /// The fault in the last observation, if the trial could be ended for it now.
    failure: Option<String>,
}

impl<'a> Judge<'a> {
    pub fn new(release: &Release, baseline: &'a Baseline) -> Judge<'a> {
        Judge {
            baseline,
            ready_within: Duration::from_secs(release.ready_within_seconds),
            stable_for: Duration::from_secs(release.stable_for_seconds),
            waited: Duration::ZERO,
            stable: None,
            restarts: BTreeMap::new(),
            is_overlap: false,
            retained_workload: None,
            failure: None,
        }
    }

    /// During an overlap, [`Verdict::Keep`] means that it is time to delete the dropped objects.
    pub fn during(mut self, overlap: &Overlap<'_>) -> Judge<'a> {
        self.is_overlap = !overlap.retained.is_empty();
        self.retained_workload = overlap.workload();
        if self.is_overlap && self.retained_workload.is_none() {
            self.stable_for = Duration::ZERO;
        }
        self
    }

    /// For a round in which the objects could not all be applied.
    pub fn not_applied(&mut self, error: ObjectError, elapsed: Duration) -> Option<Verdict> {
        // A dropped object may have its address or its share of a quota.
        if self.is_overlap && (error.is_final || error.code == Some(403)) {
            return Some(Verdict::Keep);
        }

        self.waited += elapsed;
        (error.is_final || self.waited >= self.ready_within).then(|| Verdict::failed(error.message))
    }

    /// Ends a failing trial early. The release has not had all its time, so it is tried again if it becomes the target.
    pub fn give_way(&self) -> Option<Verdict> {
        let reason = self.failure.clone()?;
        (self.waited >= GIVE_WAY_AFTER).then_some(Verdict::Undo {
            reason,
            retry: Retry::At(0),
        })
    }

    /// A check that fails proves nothing either way, but the trial must end.
    pub fn not_observed(&mut self, cause: &str, elapsed: Duration) -> Option<Verdict> {
        self.waited += elapsed;
        let is_late = self.waited
            >= self
                .ready_within
                .saturating_add(self.stable_for)
                .saturating_add(UNKNOWN_MAX);
        is_late.then(|| Verdict::Undo {
            reason: format!("its trial could not be judged: {cause}"),
            retry: Retry::At(
                self.baseline
                    .began
                    .saturating_add_unsigned((self.waited + UNKNOWN_RETRY).as_secs()),
            ),
        })
    }

    /// `elapsed`: since the last observation.
    pub fn observe(&mut self, seen: &Observation, elapsed: Duration) -> Option<Verdict> {
        self.waited += elapsed;
        self.failure = None;
        let restart = self.find_restart(seen);
        let unknown = || seen.unknown.difference(&self.baseline.unknown).next();

        let Some(obstacle) = self.obstacle(seen).or(restart) else {
            if let Some(check) = unknown() {
                return self.not_observed(check, Duration::ZERO);
            }
            // One good observation is never enough, because it may be older than the change.
            let stable = self.stable.map(|stable| stable + elapsed);
            self.stable = Some(stable.unwrap_or_default());
            return stable
                .is_some_and(|stable| stable >= self.stable_for)
                .then_some(Verdict::Keep);
        };

        self.stable = None;
        if let Obstacle::Fault(reason) = &obstacle
            && self.is_failing(seen)
        {
            self.failure = Some(reason.clone());
        }

        match obstacle {
            Obstacle::Final(reason) => Some(Verdict::failed(reason)),
            _ if self.needs_room(seen) => Some(Verdict::Keep),
            _ if self.waited < self.ready_within => None,
            Obstacle::Fault(reason) => Some(Verdict::failed(match &self.retained_workload {
                Some(id) => format!(
                    "{} (the dropped {id} was still running)",
                    reason.trim_end_matches('.')
                ),
                None => reason,
            })),
            Obstacle::Unproven(reason) => Some(Verdict::Undo {
                reason,
                retry: Retry::WithNodes(seen.absent_nodes.clone()),
            }),
        }
    }

    /// Whether new pods have failed, and a rollback would interrupt no Job.
    fn is_failing(&self, seen: &Observation) -> bool {
        let changed = || {
            seen.workloads
                .iter()
                .filter(|(name, _)| self.baseline.restarted.contains(name))
        };
        changed().any(|(_, pods)| pods.has_failed)
            && !changed().any(|(name, pods)| name.kind == "Job" && pods.new > 0)
    }

    /// Whether the dropped workloads may be in the way of the new pods.
    fn needs_room(&self, seen: &Observation) -> bool {
        // Only Deployments have a condition for an exceeded quota.
        let is_over_quota = |fault: &Fault| fault.lacks_quota && self.counts(fault, seen);
        self.retained_workload.is_some()
            && (seen.workloads.values().any(|pods| pods.lacks_room)
                || seen.faults.iter().any(is_over_quota))
    }

    fn counts(&self, fault: &Fault, seen: &Observation) -> bool {
        let is_excused = match seen.workloads.get(&fault.object) {
            None => self.is_overlap,
            Some(pods) => {
                let is_updated = pods.old == 0 || !self.baseline.restarted.contains(&fault.object);
                let is_dropped = |object: &ObjectName| {
                    self.baseline.changed.contains(object)
                        && !self.baseline.objects.contains(object)
                };
                pods.recycling > 0
                    && pods.unready == 0
                    && is_updated
                    && fault.subject.is_none()
                    && !fault.depends_on.iter().any(is_dropped)
            }
        };
        !is_excused && self.baseline.blames_release(fault)
    }

    fn find_restart(&mut self, seen: &Observation) -> Option<Obstacle> {
        let mut restarted = None;
        for (workload, pods) in &seen.workloads {
            let is_excused = self.baseline.unstable.contains(workload)
                && !self.baseline.restarted.contains(workload);
            let has_restarted = pods
                .restarts
                .iter()
                .any(|(key, count)| self.restarts.get(key).is_some_and(|before| before < count));
            if has_restarted && !is_excused {
                restarted = Some(Obstacle::Fault(format!(
                    "a container of {} keeps restarting",
                    title(workload)
                )));
            }
            self.restarts.extend(pods.restarts.clone());
        }
        restarted
    }

    fn obstacle(&self, seen: &Observation) -> Option<Obstacle> {
        let faults: Vec<&Fault> = seen
            .faults
            .iter()
            .filter(|fault| self.counts(fault, seen))
            .collect();
        let describe = |fault: &Fault| {
            let state = if fault.is_final {
                "has failed"
            } else {
                "is not ready"
            };
            let pods = seen.workloads.get(&fault.object);
            let message = match pods.and_then(|pods| pods.cause.as_ref()) {
                // Such a fault only counts pods.
                Some(cause) if fault.subject.is_none() && !fault.is_final => cause.clone(),
                Some(cause) if pods.is_some_and(|pods| pods.has_crashed) => cause.clone(),
                Some(cause) => format!("{cause}; {}", fault.message),
                None => fault.message.clone(),
            };
            format!("{} {state}: {message}", title(&fault.object))
        };
        if let Some(fault) = faults.iter().find(|fault| fault.is_final) {
            return Some(Obstacle::Final(describe(fault)));
        }

        // These lack nothing but the nodes that are off.
        let is_stranded = |pods: &Pods| pods.stranded > 0 && pods.unready == 0;
        let of_workload = faults.iter().find(|fault| {
            seen.workloads
                .get(&fault.object)
                .is_some_and(|pods| !is_stranded(pods))
        });
        if let Some(fault) = of_workload {
            // A failed claim says more than the pod that waits for it.
            let is_claim = |fault: &&&Fault| {
                fault.object.kind == "PersistentVolumeClaim" && fault.subject.is_some()
            };
            return Some(Obstacle::Fault(describe(
                faults.iter().find(is_claim).unwrap_or(fault),
            )));
        }

        // A DaemonSet without nodes has all that it asks for, also after a typo in its node selector.
        let mut daemons = self
            .baseline
            .active_daemons
            .intersection(&self.baseline.restarted);
        if let Some(set) = daemons.find(|set| {
            seen.workloads
                .get(set)
                .is_some_and(|pods| pods.new + pods.old + pods.stranded == 0)
        }) {
            return Some(Obstacle::Fault(format!(
                "{} no longer fits any node",
                title(set)
            )));
        }

        let unproven = seen.workloads.iter().find(|(workload, pods)| {
            let is_faulty = faults.iter().any(|fault| fault.object == **workload);
            let is_proven = match (workload.kind.as_str(), is_faulty) {
                ("Job", _) => !is_faulty,
                (_, true) => pods.new > 0 && pods.old == 0,
                (_, false) => pods.new + pods.old > 0,
            };
            is_stranded(pods) && self.baseline.restarted.contains(workload) && !is_proven
        });
        if let Some((workload, _)) = unproven {
            let nodes = Vec::from_iter(seen.absent_nodes.clone()).join(", ");
            return Some(Obstacle::Unproven(format!(
                "{} cannot be updated while node {nodes} is off",
                title(workload)
            )));
        }

        let is_off = |object: &ObjectName| {
            object.kind == "Node" && seen.absent_nodes.contains(&object.name)
                || seen
                    .workloads
                    .get(object)
                    .is_some_and(|pods| is_stranded(pods) && pods.new + pods.old == 0)
        };
        let is_consequence = |object: &ObjectName| {
            seen.faults
                .iter()
                .any(|fault| fault.object == *object && fault.depends_on.iter().any(is_off))
        };
        let other = faults.into_iter().find(|fault| {
            !seen.workloads.contains_key(&fault.object)
                && !is_consequence(&fault.object)
                && !fault.depends_on.iter().any(is_consequence)
        });
        other.map(|fault| Obstacle::Fault(describe(fault)))
    }
}
