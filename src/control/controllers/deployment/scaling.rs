//! Proportional scaling: distributes a new number of replicas over several ReplicaSets with pods.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/deployment/#proportional-scaling>

use super::replica_sets::{DESIRED, MAX, PlannedReplicaSet, ReplicaSets, RolloutLimits, sum};
use std::cmp::Reverse;

/// Whether a ReplicaSet with pods was scaled for another number of replicas.
pub fn is_due(sets: &ReplicaSets, shape: &RolloutLimits) -> bool {
    let mut active = sets.iter().filter(|s| s.size > 0);
    active.any(|s| s.number(DESIRED).is_some_and(|n| n != shape.replicas))
}

pub fn scale(sets: &mut ReplicaSets, shape: &RolloutLimits, status_replicas: i32) {
    if let Some(only) = active_or_latest(sets) {
        only.scale(shape.replicas, shape);
        return;
    }
    if sets
        .new
        .as_ref()
        .is_some_and(|new| is_saturated(new, shape))
    {
        for set in sets.old.iter_mut().filter(|s| s.size > 0) {
            set.scale(0, shape);
        }
        return;
    }
    if shape.is_rolling {
        scale_proportionally(sets, shape, status_replicas);
    }
}

/// The only ReplicaSet with pods, or the newest if none has any.
fn active_or_latest(sets: &mut ReplicaSets) -> Option<&mut PlannedReplicaSet> {
    match sets.iter().filter(|s| s.size > 0).count() {
        0 if sets.new.is_some() => sets.new.as_mut(),
        0 => sets.old.iter_mut().max_by_key(|s| s.age()),
        1 => sets.iter_mut().find(|s| s.size > 0),
        _ => None,
    }
}

fn is_saturated(new: &PlannedReplicaSet, shape: &RolloutLimits) -> bool {
    new.size == shape.replicas
        && new.number(DESIRED) == Some(shape.replicas)
        && new.available() == shape.replicas
}

fn scale_proportionally(sets: &mut ReplicaSets, shape: &RolloutLimits, status_replicas: i32) {
    let mut active: Vec<&mut PlannedReplicaSet> = sets.iter_mut().filter(|s| s.size > 0).collect();
    let total = sum(active.iter().map(|s| s.size));
    let allowed = if shape.replicas > 0 {
        shape.max_pods()
    } else {
        0
    };
    let to_add = allowed - total;
    // Largest first. Among equals the newer scales up first, and the older scales down first.
    if to_add > 0 {
        active.sort_by_key(|s| (Reverse(s.size), Reverse(s.age())));
    } else {
        active.sort_by_key(|s| (Reverse(s.size), s.age()));
    }
    let mut added = 0;
    let mut sizes = Vec::new();
    for set in &active {
        let share = proportional_change(set, shape, status_replicas);
        let left = to_add - added;
        let part = match to_add {
            0 => 0,
            1.. => share.min(left),
            _ => share.max(left),
        };
        added += part;
        sizes.push(set.size.saturating_add(part));
    }
    if let Some(first) = sizes.first_mut() {
        *first = first.saturating_add(to_add - added).max(0);
    }
    for (set, size) in active.into_iter().zip(sizes) {
        set.scale(size, shape);
    }
}

/// The change of the ReplicaSet's size that keeps its proportion of the total.
fn proportional_change(
    set: &PlannedReplicaSet,
    shape: &RolloutLimits,
    status_replicas: i32,
) -> i32 {
    if shape.replicas == 0 {
        return -set.size;
    }
    let before = i64::from(set.number(MAX).unwrap_or(status_replicas));
    if before <= 0 {
        return 0;
    }
    let scaled = i64::from(set.size) * i64::from(shape.max_pods());
    // Rounds half up.
    let size = (2 * scaled + before) / (2 * before);
    i32::try_from(size).unwrap_or(i32::MAX) - set.size
}
