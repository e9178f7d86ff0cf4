//! Delays the replacement of pods that keep failing, for all workloads.
//!
//! A failed pod leaves a vacancy, and the pod that fills it inherits its count of failures. So each replica has its own
//! back-off, and one that keeps failing does not delay the failover of the others.
//!
//! The leader derives this from the changes that it sees, on its monotonic clock. It needs neither the failed pods nor
//! their timestamps. A new leader starts again with short delays.

mod failure;
#[cfg(test)]
mod tests;

use crate::action::Plan;
use crate::cluster_state::{Change, Diff, PodView, Watched, controller};
use coracle_client::status_texts::REPLACEMENT_BACK_OFF;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The number of consecutive failures on the node before this pod. A new leader continues from it.
/// - On: DaemonSet pod
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
pub const FAILURES_ANNOTATION: &str = "coracle.dev/failed-before";

/// The least time from a pod's creation to that of its replacement, after the first failure, the second, and so on.
const DELAY_SECONDS: [u64; 6] = [0, 1, 4, 16, 64, 256];
/// The delay after those. A pod costs its cards up to 1 MB, and the budget is 100 MB a day. A pod that lives for this
/// long ends the series.
const DELAY_MAX: Duration = Duration::from_mins(15);
/// From this many failures on, the workload has a condition.
const REPORTED_FAILURES_MIN: u32 = 3;
/// A waiting workload is reconciled this often, because a change of a node may have ended the delay.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The consecutive failures of one replica.
#[derive(Debug)]
struct Series {
    failures: u32,
    /// The node, the lifetime and the rejection or eviction of the last failed pod.
    node: String,
    lifetime: Duration,
    description: Option<String>,
    was_evicted: bool,
}

#[derive(Debug)]
struct Vacancy {
    series: Series,
    due: Instant,
}

#[derive(Debug)]
struct Successor {
    series: Series,
    created: Instant,
}

#[derive(Debug, Default)]
struct Workload {
    /// By [`slot`].
    vacancies: BTreeMap<String, Vec<Vacancy>>,
    /// By the pod's uid.
    successors: BTreeMap<String, Successor>,
}

/// Bounded by the pods that failed in the last 45 minutes.
#[derive(Debug)]
pub struct ReplacementBackOff {
    /// By the workload's uid.
    workloads: BTreeMap<String, Workload>,
    now: Instant,
    pruned: Instant,
}

impl Default for ReplacementBackOff {
    fn default() -> ReplacementBackOff {
        let now = Instant::now();
        ReplacementBackOff {
            workloads: BTreeMap::new(),
            now,
            pruned: now,
        }
    }
}

/// What a pod shares with its replacement: a name, a node, an index, or nothing. `None` for other kinds of owners.
fn slot(owner_kind: &str, pod: &PodView) -> Option<String> {
    match owner_kind {
        "ReplicaSet" | "ReplicationController" => Some(String::new()),
        "StatefulSet" => pod.metadata.name.clone(),
        "DaemonSet" => pod
            .spec
            .node_name
            .clone()
            .or_else(|| pod.spec.affinity.pinned_node.clone()),
        "Job" => Some(
            annotation(pod, crate::job::INDEX)
                .unwrap_or_default()
                .to_owned(),
        ),
        _ => None,
    }
}

fn annotation<'a>(pod: &'a PodView, name: &str) -> Option<&'a str> {
    pod.metadata
        .annotations
        .as_ref()?
        .get(name)
        .map(String::as_str)
}

fn uid(meta: &ObjectMeta) -> &str {
    meta.uid.as_deref().unwrap_or_default()
}

impl ReplacementBackOff {
    /// Sets the time for the following calls.
    pub fn advance(&mut self, now: Instant) {
        self.now = now;
        if now < self.pruned + DELAY_MAX {
            return;
        }

        self.pruned = now;
        self.workloads.retain(|_, workload| {
            workload
                .successors
                .retain(|_, successor| now < successor.created + DELAY_MAX);
            workload.vacancies.retain(|_, vacancies| {
                vacancies.retain(|vacancy| now < vacancy.due + DELAY_MAX);
                !vacancies.is_empty()
            });
            !workload.successors.is_empty() || !workload.vacancies.is_empty()
        });
    }

    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Pod(diff) => self.pod_changed(diff),
            Change::Node(diff) => self.node_changed(diff),
            Change::ReplicaSet(diff) => self.workload_changed(diff),
            Change::ReplicationController(diff) => self.workload_changed(diff),
            Change::StatefulSet(diff) => self.workload_changed(diff),
            Change::DaemonSet(diff) => self.workload_changed(diff),
            Change::Job(diff) => self.workload_changed(diff),
            _ => {}
        }
    }

    /// A new spec may have mended the pods, so it is tried at once.
    fn workload_changed<T: Watched>(&mut self, diff: &Diff<T>) {
        if let Some(old) = &diff.old
            && diff
                .new
                .as_ref()
                .is_none_or(|new| new.metadata().generation != old.metadata().generation)
        {
            self.workloads.remove(uid(old.metadata()));
        }
    }

    /// Allows one early attempt for the pods that failed on a node that may accept them now.
    fn node_changed(&mut self, diff: &Diff<Node>) {
        let Some(node) = &diff.new else { return };
        if self.workloads.is_empty()
            || diff
                .old
                .as_ref()
                .is_some_and(|old| !failure::may_be_mended(old, node))
        {
            return;
        }

        let vacancies = self
            .workloads
            .values_mut()
            .flat_map(|workload| workload.vacancies.values_mut().flatten());
        for vacancy in
            vacancies.filter(|vacancy| node.metadata.name.as_ref() == Some(&vacancy.series.node))
        {
            vacancy.due = vacancy.due.min(self.now);
        }
    }

    fn pod_changed(&mut self, diff: &Diff<PodView>) {
        let Some(pod) = diff.latest() else { return };
        let old = diff
            .old
            .as_ref()
            .filter(|old| old.metadata.uid == pod.metadata.uid);
        let is_active = diff.new.is_some() && pod.is_active();
        if old.is_some_and(|old| is_active || !old.is_active()) {
            return;
        }
        let Some(owner) = controller(&pod.metadata) else {
            return;
        };
        let Some(slot) = slot(&owner.kind, pod) else {
            return;
        };

        if is_active {
            self.fill_vacancy(&owner.uid, &slot, pod);
        } else if old.is_some() {
            self.pod_ended(&owner.uid, slot, pod);
        } else if owner.kind == "DaemonSet" && pod.phase() == "Failed" {
            // It failed under an earlier leader.
            let before = annotation(pod, FAILURES_ANNOTATION).and_then(|count| count.parse().ok());
            let series = Series::after(pod, before.unwrap_or(0), Duration::ZERO);
            self.add_vacancy(
                &owner.uid,
                slot,
                Vacancy {
                    series,
                    due: self.now,
                },
            );
        }
    }

    fn fill_vacancy(&mut self, owner: &str, slot: &str, pod: &PodView) {
        let Some(workload) = self.workloads.get_mut(owner) else {
            return;
        };
        let Some(vacancies) = workload.vacancies.get_mut(slot) else {
            return;
        };

        let due = vacancies
            .iter()
            .enumerate()
            .filter(|(_, vacancy)| vacancy.due <= self.now);
        if let Some((index, _)) = due.max_by_key(|(_, vacancy)| vacancy.series.failures) {
            let successor = Successor {
                series: vacancies.remove(index).series,
                created: self.now,
            };
            workload
                .successors
                .insert(uid(&pod.metadata).to_owned(), successor);
        }
    }

    fn pod_ended(&mut self, owner: &str, slot: String, pod: &PodView) {
        let successor = self
            .workloads
            .get_mut(owner)
            .and_then(|workload| workload.successors.remove(uid(&pod.metadata)));
        if !failure::is_failure(pod) {
            return;
        }

        let (mut before, mut lifetime) = (0, Duration::ZERO);
        if let Some(Successor { series, created }) = successor {
            lifetime = self.now - created;
            if lifetime < DELAY_MAX && !failure::is_failover(pod, lifetime, &series) {
                before = series.failures;
            }
        }

        let series = Series::after(pod, before, lifetime);
        let delay = DELAY_SECONDS
            .get(before as usize)
            .copied()
            .map_or(DELAY_MAX, Duration::from_secs);
        let due = self.now + delay.saturating_sub(series.lifetime);
        self.add_vacancy(owner, slot, Vacancy { series, due });
    }

    fn add_vacancy(&mut self, owner: &str, slot: String, vacancy: Vacancy) {
        let workload = self.workloads.entry(owner.to_owned()).or_default();
        workload.vacancies.entry(slot).or_default().push(vacancy);
    }

    /// The back-off of one workload. Requeues the workload for the time when that changes.
    pub fn of(&self, workload: &ObjectMeta, plan: &mut Plan) -> Delays<'_> {
        static NONE: Workload = Workload {
            vacancies: BTreeMap::new(),
            successors: BTreeMap::new(),
        };
        let workload = self.workloads.get(uid(workload)).unwrap_or(&NONE);

        // A series is reported until its replacement has clearly outlived the last failed pod.
        let vacant = workload
            .vacancies
            .values()
            .flatten()
            .map(|vacancy| (&vacancy.series, vacancy.due));
        let filled = workload
            .successors
            .values()
            .map(|successor| (&successor.series, successor.created));
        let mut report = None;
        for (series, start) in vacant.chain(filled) {
            if start > self.now {
                plan.requeue_in(RECHECK_INTERVAL.min(start - self.now));
            }
            let proven = start + DELAY_MAX.min(series.lifetime * 2 + RECHECK_INTERVAL);
            if series.failures >= REPORTED_FAILURES_MIN && proven > self.now {
                plan.requeue_in(proven - self.now);
                // The choice must not depend on the order, or the status would be written again and again.
                report = report.max(series.description.as_deref());
            }
        }
        Delays {
            workload,
            now: self.now,
            report,
        }
    }
}

impl Series {
    fn after(pod: &PodView, failures_before: u32, lifetime: Duration) -> Series {
        Series {
            failures: failures_before.saturating_add(1),
            node: pod.spec.node_name.clone().unwrap_or_default(),
            lifetime,
            description: failure::describe(pod),
            was_evicted: failure::eviction(pod).is_some(),
        }
    }
}

/// The back-off of one workload at one moment.
pub struct Delays<'a> {
    workload: &'a Workload,
    now: Instant,
    /// The message of the workload's condition, if it should have one.
    pub report: Option<&'a str>,
}

impl Delays<'_> {
    /// The number of pods in this [`slot`] that must not be replaced yet.
    pub fn waiting(&self, slot: &str) -> usize {
        let vacancies = self.workload.vacancies.get(slot).into_iter().flatten();
        vacancies.filter(|vacancy| vacancy.due > self.now).count()
    }

    /// The consecutive failures before the next pod in this [`slot`].
    pub fn failures(&self, slot: &str) -> u32 {
        let vacancies = self.workload.vacancies.get(slot).into_iter().flatten();
        vacancies
            .map(|vacancy| vacancy.series.failures)
            .max()
            .unwrap_or(0)
    }

    /// Adds, updates or removes the condition. Each kind has a Rust type of its own for conditions, with the same fields.
    pub fn set_condition<C: Serialize + DeserializeOwned>(
        &self,
        conditions: &mut Option<Vec<C>>,
        type_: &str,
        now: jiff::Timestamp,
    ) {
        let has = |condition: &C, field: &str, value: &str| {
            json!(condition).get(field).and_then(Value::as_str) == Some(value)
        };
        let mut all = conditions.take().unwrap_or_default();
        all.retain(|condition| {
            !has(condition, "reason", REPLACEMENT_BACK_OFF)
                || self
                    .report
                    .is_some_and(|message| has(condition, "message", message))
        });

        if let Some(message) = self.report
            && !all.iter().any(|condition| has(condition, "type", type_))
        {
            all.extend(C::deserialize(&json!({
                "type": type_, "status": "True", "reason": REPLACEMENT_BACK_OFF, "message": message,
                "lastTransitionTime": crate::clock::to_time(now),
            })));
        }
        *conditions = Some(all).filter(|all| !all.is_empty());
    }
}
