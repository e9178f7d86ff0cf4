//! Decides which nodes hold the copies of a volume, and which one is its primary when no node asks for that.

use super::{is_ready, is_silent, node};
use crate::action::Plan;
use crate::clock;
use crate::cluster_state::{ClusterState, PodView};
use crate::node::{condition, readiness};
use coracle_object::replication::{CopyState, Record};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

/// How long a node may be away before its copy is rebuilt elsewhere: longer than a reboot with a check of its card.
const REBUILD_AFTER_SECONDS: i64 = 600;
/// With those that are being built or have failed. It bounds the record, and the links of a primary.
const COPIES_MAX: usize = 8;

/// `pods`: those that use the volume and have a node.
pub fn place(
    state: &ClusterState,
    record: &mut Record,
    pods: &[&PodView],
    (now, plan): (Timestamp, &mut Plan),
) {
    let is_used_on = |name: &str| {
        pods.iter()
            .any(|pod| !pod.is_terminating() && pod.spec.node_name.as_deref() == Some(name))
    };
    for name in pods.iter().filter_map(|pod| pod.spec.node_name.as_deref()) {
        if is_used_on(name) && is_ready(state, name) && record.copies.len() < COPIES_MAX {
            record
                .copies
                .entry(name.to_owned())
                .or_insert(CopyState::Stale(0));
        }
    }
    add_copies(state, record, now, plan);

    // Without a file system, any copy is as good as the one that has failed.
    let usable = record
        .copies
        .keys()
        .find(|name| record.failure(name).is_none())
        .cloned();
    if let Some(name) =
        usable.filter(|_| record.formatted_bytes == 0 && record.current().next().is_none())
    {
        record.set_state(&name, CopyState::Current);
    }
    let successor = record
        .current()
        .filter(|name| is_ready(state, name))
        .max_by_key(|name| is_used_on(name))
        .map(str::to_owned);
    if let Some(name) =
        successor.filter(|_| is_silent(state, &record.primary) && !is_used_on(&record.primary))
    {
        record.make_primary(&name);
    }

    let is_good = |name: &str| record.is_current(name) && is_ready(state, name);
    let good = record.copies.keys().filter(|name| is_good(name)).count();
    let spare = record.copies.keys().filter(|name| {
        **name != record.primary
            && !is_used_on(name)
            && good - usize::from(is_good(name)) >= record.wanted_copies
    });
    if let Some(name) = spare
        .min_by_key(|name| (is_good(name), node(state, name).is_some_and(is_open)))
        .cloned()
    {
        record.copies.remove(&name);
    }
}

/// Adds copies on the nodes with the most room, until enough are there or may return.
fn add_copies(state: &ClusterState, record: &mut Record, now: Timestamp, plan: &mut Plan) {
    let mut may_return = |name: &str| {
        let Some(ready) = node(state, name).and_then(|node| condition(node, "Ready")) else {
            return false;
        };
        let since = ready
            .last_transition_time
            .as_ref()
            .filter(|_| ready.status != "True");
        let end = since.map(|since| clock::after(since.0, REBUILD_AFTER_SECONDS));
        if let Some(end) = end.filter(|end| *end > now) {
            clock::requeue_at(plan, end, now);
        }
        end.is_none_or(|end| end > now)
    };
    let expected = record
        .copies
        .keys()
        .filter(|name| record.failure(name).is_none() && may_return(name))
        .count();
    // Without a source, a new copy would stay empty.
    let has_source =
        record.formatted_bytes == 0 || record.current().any(|name| is_ready(state, name));
    if expected >= record.wanted_copies || !has_source {
        return;
    }
    let room = |node: &Node| {
        let name = node
            .metadata
            .name
            .clone()
            .filter(|name| !record.copies.contains_key(name))?;
        Some((
            super::room::room(state, node)?.checked_sub(record.bytes)?,
            name,
        ))
    };
    let mut candidates: Vec<(u64, String)> = state
        .nodes
        .iter()
        .filter(|node| is_open(node))
        .filter_map(|node| room(node))
        .collect();
    candidates.sort();
    let count =
        (record.wanted_copies - expected).min(COPIES_MAX.saturating_sub(record.copies.len()));
    record.copies.extend(
        candidates
            .into_iter()
            .rev()
            .take(count)
            .map(|(_, name)| (name, CopyState::Stale(0))),
    );
}

/// Whether an ordinary pod could follow a copy to this node.
pub fn is_open(node: &Node) -> bool {
    let is_closed = node.spec.as_ref().is_some_and(|spec| {
        spec.unschedulable == Some(true)
            || spec
                .taints
                .iter()
                .flatten()
                .any(|taint| taint.effect != "PreferNoSchedule")
    });
    readiness(node) == "True" && !is_closed
}
