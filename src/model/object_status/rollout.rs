//! What a workload's rollout still waits for, by its counts.

use coracle_object::conditions::condition;
use coracle_object::json_fields::{integer, text};
use serde_json::Value;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortfall {
    Unobserved,
    NotUpdated { updated: i64, wanted: i64 },
    OldPods { count: i64 },
    Unavailable { available: i64, wanted: i64 },
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shortfall::Unobserved => f.write_str("its controller has not seen its last change"),
            Shortfall::NotUpdated { updated, wanted } => {
                write!(f, "{updated} of {wanted} pods exist and are up to date")
            }
            Shortfall::OldPods { count: 1 } => f.write_str("1 old pod is left"),
            Shortfall::OldPods { count } => write!(f, "{count} old pods are left"),
            Shortfall::Unavailable { available, wanted } => {
                write!(f, "{available} of {wanted} pods are available")
            }
        }
    }
}

/// The number of pods that a workload asks for.
pub fn replicas(workload: &Value) -> i64 {
    workload
        .pointer("/spec/replicas")
        .and_then(Value::as_i64)
        .unwrap_or(1)
}

pub fn deployment(deployment: &Value) -> Option<Shortfall> {
    let updated = integer(deployment, "/status/updatedReplicas");
    let count = integer(deployment, "/status/replicas") - updated;

    unobserved(deployment)
        .or(not_updated(updated, replicas(deployment)))
        .or((count > 0).then_some(Shortfall::OldPods { count }))
        .or(unavailable(
            integer(deployment, "/status/availableReplicas"),
            updated,
        ))
}

/// Whether a Deployment's controller has seen no progress for `progressDeadlineSeconds`.
pub fn is_past_deadline(deployment: &Value) -> bool {
    text(condition(deployment, "Progressing"), "/reason") == "ProgressDeadlineExceeded"
}

/// The desired number already lacks the nodes that are not ready.
pub fn daemon_set(set: &Value) -> Option<Shortfall> {
    let wanted = integer(set, "/status/desiredNumberScheduled");
    let update = not_updated(integer(set, "/status/updatedNumberScheduled"), wanted);

    unobserved(set)
        .or(update.filter(|_| !is_updated_by_hand(set)))
        .or(unavailable(integer(set, "/status/numberAvailable"), wanted))
}

pub fn stateful_set(set: &Value) -> Option<Shortfall> {
    let wanted = replicas(set);
    let updated = integer(set, "/status/updatedReplicas");
    let update = match partition(set) {
        _ if is_updated_by_hand(set) => None,
        Some(partition) => not_updated(updated, wanted - partition),
        None if text(set, "/status/updateRevision") == text(set, "/status/currentRevision") => None,
        None => Some(Shortfall::NotUpdated { updated, wanted }),
    };

    unobserved(set)
        .or(unavailable(integer(set, "/status/readyReplicas"), wanted))
        .or(update)
}

/// A StatefulSet updates only the pods from this ordinal on.
pub fn partition(set: &Value) -> Option<i64> {
    set.pointer("/spec/updateStrategy/rollingUpdate/partition")?
        .as_i64()
}

pub(crate) fn replica_set(set: &Value) -> Option<Shortfall> {
    unobserved(set).or(unavailable(
        integer(set, "/status/availableReplicas"),
        replicas(set),
    ))
}

fn is_updated_by_hand(set: &Value) -> bool {
    text(set, "/spec/updateStrategy/type") == "OnDelete"
}

fn unobserved(workload: &Value) -> Option<Shortfall> {
    let is_behind =
        integer(workload, "/status/observedGeneration") < integer(workload, "/metadata/generation");
    is_behind.then_some(Shortfall::Unobserved)
}

fn not_updated(updated: i64, wanted: i64) -> Option<Shortfall> {
    (updated < wanted).then_some(Shortfall::NotUpdated { updated, wanted })
}

fn unavailable(available: i64, wanted: i64) -> Option<Shortfall> {
    (available < wanted).then_some(Shortfall::Unavailable { available, wanted })
}
