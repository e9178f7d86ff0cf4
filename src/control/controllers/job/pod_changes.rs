//! Decides which pods a running Job needs to create and delete.

use super::indexes::Indexes;
use super::job_state::{JobState, count};
use super::pods;
use crate::cluster_state::PodView;
use crate::replacement_back_off::Delays;
use jiff::Timestamp;
use std::collections::BTreeMap;

/// Pods created or deleted in one plan (upstream's `MaxPodCreateDeletePerSync`), so that a large Job does not block
/// others.
const CHANGES_MAX: usize = 500;

/// A pod to create.
#[derive(Debug, PartialEq, Eq)]
pub struct NewPod {
    pub index: Option<i32>,
    /// Failures of its index so far, counted and ignored, if each index has its own limit.
    pub failures: Option<(i32, i32)>,
}

#[derive(Debug, Default)]
pub struct PodChanges<'a> {
    pub delete: Vec<&'a PodView>,
    pub create: Vec<NewPod>,
    /// When to replace failed pods.
    pub retry_at: Option<Timestamp>,
}

impl PodChanges<'_> {
    pub fn is_empty(&self) -> bool {
        self.delete.is_empty() && self.create.is_empty()
    }
}

pub fn pod_changes<'a>(view: &JobState<'a>, delays: &Delays<'_>) -> PodChanges<'a> {
    let active = count(view.active.iter());
    let desired = desired_active(view, active);
    let surplus = usize::try_from(active - desired).unwrap_or(0);
    let mut delete = surplus_pods(view, surplus);
    // Delete first; create in the next plan.
    if !delete.is_empty() {
        delete.truncate(CHANGES_MAX);
        return PodChanges {
            delete,
            ..PodChanges::default()
        };
    }
    let ending = if view.spec.replaces_only_failed {
        view.terminating()
    } else {
        0
    };
    let missing = usize::try_from(desired - active - ending).unwrap_or(0);
    if missing == 0 {
        return PodChanges::default();
    }
    if view.failed_indexes.is_none()
        && let Some(until) = view.backs_off_until()
    {
        return PodChanges {
            retry_at: Some(until),
            ..PodChanges::default()
        };
    }

    let due = missing.saturating_sub(delays.waiting(""));
    let mut changes = creations(view, due.min(CHANGES_MAX));
    changes.create.retain(|pod| {
        pod.index
            .is_none_or(|index| delays.waiting(&index.to_string()) == 0)
    });
    changes
}

fn desired_active(view: &JobState<'_>, active: i32) -> i32 {
    let spec = &view.spec;
    if spec.is_suspended {
        return 0;
    }
    match spec.completions {
        Some(completions) => (completions - view.succeeded).clamp(0, spec.parallelism.max(0)),
        // The first success ends a work queue: running pods finish, and no new ones are created.
        None if view.succeeded > 0 => active,
        None => spec.parallelism,
    }
}

/// At least `least` active pods to delete, least progress first. For Indexed Jobs, also all pods with an invalid or
/// duplicate index.
fn surplus_pods<'a>(view: &JobState<'a>, least: usize) -> Vec<&'a PodView> {
    let mut order = view.active.clone();
    order.sort_by_cached_key(|pod| pods::by_progress(pod));
    if !view.spec.is_indexed {
        order.truncate(least);
        return order;
    }
    let mut best: BTreeMap<i32, &str> = BTreeMap::new();
    for pod in &order {
        if let Some(index) = pods::valid_index(&view.spec, pod) {
            best.insert(index, pods::uid(pod));
        }
    }
    let is_wrong = |pod: &&PodView| {
        pods::valid_index(&view.spec, pod)
            .is_none_or(|index| best.get(&index) != Some(&pods::uid(pod)))
    };
    let (mut surplus, right): (Vec<_>, Vec<_>) = order.into_iter().partition(is_wrong);
    let more = least.saturating_sub(surplus.len());
    surplus.extend(right.into_iter().take(more));
    surplus
}

fn creations<'a>(view: &JobState<'a>, missing: usize) -> PodChanges<'a> {
    let mut moves = PodChanges::default();
    if !view.spec.is_indexed {
        moves.create.resize_with(missing, || NewPod {
            index: None,
            failures: None,
        });
        return moves;
    }
    let mut used = view.succeeded_indexes.union(&indexes(view.active.iter()));
    if view.spec.replaces_only_failed {
        let ending = view.pods.iter().filter(|pod| pods::is_terminating(pod));
        used = used.union(&indexes(ending));
    }
    if let Some(failed) = &view.failed_indexes {
        used = used.union(failed);
    }
    let completions = view.spec.completions.unwrap_or(0);
    for index in used.missing(completions).take(missing) {
        if view.failed_indexes.is_none() {
            moves.create.push(NewPod {
                index: Some(index),
                failures: None,
            });
            continue;
        }
        if let Some(until) = view.index_backs_off_until(index) {
            moves.retry_at = Some(moves.retry_at.map_or(until, |at| at.min(until)));
        } else {
            let before = view.retained.get(&index);
            let failures = before.map(|pod| pods::failures_after(&view.spec, pod));
            moves.create.push(NewPod {
                index: Some(index),
                failures: Some(failures.unwrap_or_default()),
            });
        }
    }
    moves
}

fn indexes<'a>(pods: impl Iterator<Item = &'a &'a PodView>) -> Indexes {
    Indexes::of(pods.filter_map(|pod| pods::index(pod)))
}
