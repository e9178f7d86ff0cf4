//! The rolling update of a DaemonSet: decides which nodes get a pod from the newest template next.
//! <https://kubernetes.io/docs/tasks/manage-daemon/update-daemon-set/>

use super::nodes::{DaemonNode, DaemonNodes};
use super::pods::{self, PodChanges};
use crate::cluster_state::PodView;
use crate::deployment::int_or_percent;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;

pub fn is_rolling(set: &DaemonSet) -> bool {
    let strategy = set.spec.update_strategy.as_ref();
    strategy.and_then(|s| s.type_.as_deref()) != Some("OnDelete")
}

/// How many nodes may have no available pod, and how many may have two pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateLimits {
    pub unavailable: i32,
    pub surge: i32,
}

impl UpdateLimits {
    /// For `wanted` nodes. Percentages are rounded up. If both are 0, one node may be unavailable.
    pub fn of(set: &DaemonSet, desired: i32) -> UpdateLimits {
        let strategy = set.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|s| s.rolling_update.clone());
        let rolling = rolling.filter(|_| is_rolling(set)).unwrap_or_default();
        let (one, none) = (IntOrString::Int(1), IntOrString::Int(0));
        let unavailable = rolling.max_unavailable.as_ref().unwrap_or(&one);
        let surge = rolling.max_surge.as_ref().unwrap_or(&none);
        let mut bounds = UpdateLimits {
            unavailable: int_or_percent(unavailable, desired, true),
            surge: int_or_percent(surge, desired, true),
        };
        if bounds.unavailable == 0 && bounds.surge == 0 {
            bounds.unavailable = 1;
        }
        bounds
    }
}

/// At most one pod on a node.
type OptionalPod<'a> = Option<&'a Arc<PodView>>;

/// The new and the old pod on a node. `None`: there are more than that, which are deleted first.
fn new_and_old<'a>(
    here: &'a [Arc<PodView>],
    hash: &str,
) -> Option<(OptionalPod<'a>, OptionalPod<'a>)> {
    let living = here.iter().filter(|pod| !pod.is_terminating());
    let (new, old): (Vec<_>, Vec<_>) = living.partition(|pod| pods::is_new(pod, hash));
    let is_pair = new.len() < 2 && old.len() < 2;
    is_pair.then(|| (new.first().copied(), old.first().copied()))
}

pub fn update(set: &DaemonSet, nodes: &DaemonNodes, hash: &str, now: Timestamp) -> PodChanges {
    let bounds = UpdateLimits::of(set, nodes.desired());
    match bounds.surge {
        0 => delete_first(set, nodes, hash, bounds.unavailable, now),
        surge => create_first(set, nodes, hash, surge, now),
    }
}

/// Whether the update passes over a node that is off. Upstream waits for it, which would fail a release's trial. A node
/// that was lost with a new pod still counts, because that pod may be the cause.
fn is_skipped(set: &DaemonSet, node: &DaemonNode, hash: &str) -> bool {
    let annotations = set.metadata.annotations.as_ref();
    let origin = annotations.and_then(|all| all.get("coracle.dev/manifest"));
    node.is_unreachable
        && origin.is_some_and(|origin| origin == "coracle-release.json")
        && !node
            .pods
            .iter()
            .any(|pod| pods::is_new(pod, hash) && !pod.is_terminating())
}

/// Deletes old pods. The next reconcile creates new ones.
fn delete_first(
    set: &DaemonSet,
    nodes: &DaemonNodes,
    hash: &str,
    unavailable: i32,
    now: Timestamp,
) -> PodChanges {
    let mut missing = 0;
    let mut candidates = Vec::new();
    let mut work = PodChanges::default();
    let nodes = nodes
        .nodes
        .values()
        .filter(|node| !is_skipped(set, node, hash));
    for node in nodes.filter(|place| place.should_run || !place.pods.is_empty()) {
        let is_available = |pod: &PodView| pods::is_available(set, pod, now);
        match new_and_old(&node.pods, hash) {
            Some((Some(new), None)) => missing += i32::from(!is_available(new)),
            Some((None, Some(old))) if is_available(old) => candidates.push(old.clone()),
            Some((None, Some(old))) => {
                missing += 1;
                work.delete.push(old.clone());
            }
            _ => missing += 1,
        }
    }
    let left = usize::try_from(unavailable.saturating_sub(missing)).unwrap_or(0);
    work.delete.extend(candidates.into_iter().take(left));
    work
}

/// Creates new pods beside the old ones, and deletes those once the new ones are available.
fn create_first(
    set: &DaemonSet,
    nodes: &DaemonNodes,
    hash: &str,
    surge: i32,
    now: Timestamp,
) -> PodChanges {
    let mut surged = 0;
    let mut candidates = Vec::new();
    let mut work = PodChanges::default();
    for (name, node) in &nodes.nodes {
        match new_and_old(&node.pods, hash) {
            _ if is_skipped(set, node, hash) => {}
            None => surged += 1,
            Some((_, None)) => {}
            Some((None, Some(_))) if !node.should_run => {}
            Some((None, Some(old))) if pods::is_available(set, old, now) => {
                candidates.push((name.clone(), 0));
            }
            Some((None, Some(_))) => work.create.push((name.clone(), 0)),
            Some((Some(new), Some(old))) => {
                if pods::is_available(set, new, now) {
                    work.delete.push(old.clone());
                } else {
                    surged += 1;
                }
            }
        }
    }
    let left = usize::try_from(surge.saturating_sub(surged)).unwrap_or(0);
    work.create.extend(candidates.into_iter().take(left));
    work
}
