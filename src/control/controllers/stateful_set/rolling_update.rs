//! The rolling update of a StatefulSet: decides which pods to replace next.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/#update-strategies>

use super::{identity, ordinals, pods};
use crate::action::Action;
use crate::cluster_state::PodView;
use crate::deployment::int_or_percent;
use k8s_openapi::api::apps::v1::StatefulSet;
use std::sync::Arc;

pub fn is_rolling(set: &StatefulSet) -> bool {
    let strategy = set.spec.update_strategy.as_ref();
    strategy.and_then(|s| s.type_.as_deref()) != Some("OnDelete")
}

/// Only pods from this ordinal on are updated. `None`: the strategy has no partition.
fn partition(set: &StatefulSet) -> Option<i32> {
    let strategy = set.spec.update_strategy.as_ref()?;
    let rolling = strategy.rolling_update.as_ref()?;
    Some(rolling.partition.unwrap_or(0))
}

/// Whether a new pod with this ordinal uses the current revision, not the newest one.
pub fn uses_current_revision(set: &StatefulSet, ordinal: i32) -> bool {
    let (start, _) = ordinals(set);
    let current = set.status.as_ref().and_then(|s| s.current_replicas);
    let below = partition(set).or(current).unwrap_or(0);
    is_rolling(set) && ordinal < start.saturating_add(below)
}

/// Deletes pods that must be updated to `newest`, within `maxUnavailable`. `kept`: the existing replicas, highest
/// ordinal first. Unavailable pods may be deleted regardless of the limit, so that an update can repair what the
/// previous one broke.
pub fn delete_outdated(
    set: &StatefulSet,
    kept: &[&Arc<PodView>],
    newest: &str,
    is_available: impl Fn(&PodView) -> bool,
) -> Vec<Action> {
    let (start, count) = ordinals(set);
    let name = set.metadata.name.as_deref().unwrap_or_default();
    let strategy = set.spec.update_strategy.as_ref();
    let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
    let allowed = rolling
        .and_then(|r| r.max_unavailable.as_ref())
        .map_or(1, |most| int_or_percent(most, count, false).max(1));
    let serves = |pod: &PodView| pods::is_healthy(pod) && is_available(pod);
    let serving = kept.iter().filter(|pod| serves(pod)).count();
    let missing = count.saturating_sub(i32::try_from(serving).unwrap_or(i32::MAX));
    let mut left = allowed.saturating_sub(missing);
    let from = start.saturating_add(partition(set).unwrap_or(0));
    let is_target = |pod: &PodView| {
        identity::ordinal(name, &pod.metadata).is_some_and(|ordinal| ordinal >= from)
            && pods::revision(pod) != newest
            && !pod.is_terminating()
    };
    let mut steps = Vec::new();
    for pod in kept.iter().filter(|pod| is_target(pod)) {
        if serves(pod) {
            if left <= 0 {
                continue;
            }
            left -= 1;
        }
        steps.push(pods::delete(set, pod));
    }
    steps
}
