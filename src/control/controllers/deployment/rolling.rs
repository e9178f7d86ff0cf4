//! One step of a rolling update, or of a Recreate update.

use super::replica_sets::{PlannedReplicaSet, ReplicaSets, RolloutLimits, sum};

/// The size of the new ReplicaSet that keeps the total within the surge limit.
pub fn new_size(sets: &ReplicaSets, size: i32, others: i32, shape: &RolloutLimits) -> i32 {
    debug_assert!(sets.new.as_ref().is_none_or(|new| new.size == size));
    if !shape.is_rolling {
        return shape.replicas;
    }
    let headroom = shape.max_pods() - others.saturating_add(size);
    if headroom <= 0 {
        return size;
    }
    size + headroom.min(shape.replicas - size)
}

/// One step: scales up the new ReplicaSet, or else scales down old ones. Returns whether anything changed.
pub fn step(sets: &mut ReplicaSets, shape: &RolloutLimits) -> bool {
    scale_up_new(sets, shape) || scale_down_old(sets, shape)
}

pub fn scale_up_new(sets: &mut ReplicaSets, shape: &RolloutLimits) -> bool {
    let others = sum(sets.old.iter().map(|s| s.size));
    let Some(size) = sets.new.as_ref().map(|new| new.size) else {
        return false;
    };
    let desired = match size.cmp(&shape.replicas) {
        std::cmp::Ordering::Equal => return false,
        std::cmp::Ordering::Greater => shape.replicas,
        std::cmp::Ordering::Less => new_size(sets, size, others, shape),
    };
    if desired != size
        && let Some(new) = &mut sets.new
    {
        new.scale(desired, shape);
    }
    desired != size
}

/// Scales down old ReplicaSets: first their unavailable pods, then as many others as availability allows.
fn scale_down_old(sets: &mut ReplicaSets, shape: &RolloutLimits) -> bool {
    if sets.old.iter().all(|s| s.size == 0) {
        return false;
    }
    let new_unavailable = sets
        .new
        .as_ref()
        .map_or(0, |new| new.size.saturating_sub(new.available()));
    let spare = sets
        .size()
        .saturating_sub(shape.min_available())
        .saturating_sub(new_unavailable);
    if spare <= 0 {
        return false;
    }
    let available = sets.available();
    sets.old.sort_by_key(PlannedReplicaSet::age);
    let mut left = spare;
    let mut changed = false;
    for set in &mut sets.old {
        let unhealthy = set.size - set.available();
        let count = unhealthy.min(left);
        if set.size > 0 && count > 0 {
            left -= count;
            set.scale(set.size - count, shape);
            changed = true;
        }
    }
    let mut left = available - shape.min_available();
    for set in &mut sets.old {
        let count = set.size.min(left);
        if count > 0 {
            left -= count;
            set.scale(set.size - count, shape);
            changed = true;
        }
    }
    changed
}

/// For Recreate: scales all old ReplicaSets to 0. Returns whether anything changed.
pub fn stop_old(sets: &mut ReplicaSets, shape: &RolloutLimits) -> bool {
    let mut changed = false;
    for set in sets.old.iter_mut().filter(|s| s.size > 0) {
        set.scale(0, shape);
        changed = true;
    }
    changed
}
