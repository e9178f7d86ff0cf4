//! Derives taints from a node's conditions, so that the scheduler avoids nodes with problems.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/#taint-nodes-by-condition>

use super::zones::{self, EvictionRate};
use super::{condition, readiness, readiness_changed};
use crate::action::{Action, Plan, Target};
use crate::clock;
use crate::cluster_state::{Change, ClusterState, Key, ObjectId, key};
use crate::runner::Controller;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::json;

/// Condition, the status that causes the taint, and the taint's key.
const BY_CONDITION: [(&str, &str, &str); 6] = [
    (
        "MemoryPressure",
        "True",
        "node.kubernetes.io/memory-pressure",
    ),
    ("DiskPressure", "True", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
    (
        "NetworkUnavailable",
        "True",
        "node.kubernetes.io/network-unavailable",
    ),
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
];
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
const NO_SCHEDULE: &str = "NoSchedule";

/// The taints that also evict pods: the kubelet reports the node as not ready, or sends no heartbeats.
const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const NO_EXECUTE: &str = "NoExecute";

/// Whether this is one of our `NoExecute` taints.
pub fn is_eviction_taint(taint: &Taint) -> bool {
    taint.effect == NO_EXECUTE && (taint.key == NOT_READY || taint.key == UNREACHABLE)
}

/// The taints that the node should have. `None`: it has them. Other taints stay unchanged. `execute`: the key of our
/// `NoExecute` taint, if any.
pub fn desired_taints(node: &Node, execute: Option<&str>, now: Timestamp) -> Option<Vec<Taint>> {
    let spec = node.spec.clone().unwrap_or_default();
    let mut desired: Vec<&str> = BY_CONDITION
        .iter()
        .filter(|(kind, status, _)| {
            condition(node, kind).is_some_and(|condition| condition.status == *status)
        })
        .map(|(_, _, key)| *key)
        .collect();
    if spec.unschedulable == Some(true) {
        desired.push(UNSCHEDULABLE);
    }
    let is_ours = |taint: &Taint| {
        let is_condition = BY_CONDITION.iter().any(|(_, _, key)| *key == taint.key);
        taint.effect == NO_SCHEDULE && (is_condition || taint.key == UNSCHEDULABLE)
    };
    let old = spec.taints.unwrap_or_default();
    let mut new: Vec<Taint> = old
        .iter()
        .filter(|taint| !is_ours(taint) || desired.contains(&taint.key.as_str()))
        .filter(|taint| !is_eviction_taint(taint) || Some(taint.key.as_str()) == execute)
        .cloned()
        .collect();
    let taint = |key: &str, effect: &str| Taint {
        key: key.to_owned(),
        effect: effect.to_owned(),
        ..Taint::default()
    };
    for key in desired {
        if !new.iter().any(|taint| is_ours(taint) && taint.key == key) {
            new.push(taint(key, NO_SCHEDULE));
        }
    }
    if let Some(key) = execute
        && !new.iter().any(is_eviction_taint)
    {
        new.push(taint(key, NO_EXECUTE));
    }
    // `tolerationSeconds` counts from this time. A time in the future comes from a clock that was set back, so it
    // starts again.
    for taint in new.iter_mut().filter(|taint| taint.effect == NO_EXECUTE) {
        let added = taint.time_added.as_ref();
        if added.is_none_or(|added| clock::is_ahead(added.0, now)) {
            taint.time_added = Some(clock::to_time(now));
        }
    }
    (new != old).then_some(new)
}

/// The `NoExecute` taint that the node should have now. `Err`: not yet, but at this time.
fn no_execute_taint<'a>(
    state: &ClusterState,
    node: &'a Node,
    now: Timestamp,
) -> Result<Option<&'a str>, Option<Timestamp>> {
    let key = match readiness(node) {
        "False" => NOT_READY,
        "Unknown" if super::failover(&node.metadata) != "never" => UNREACHABLE,
        _ => return Ok(None),
    };
    let taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    let has = taints.into_iter().any(is_eviction_taint);
    match zones::eviction_rate(state, node) {
        EvictionRate::Disabled => Ok(None),
        _ if has => Ok(Some(key)),
        EvictionRate::Paused => Err(None),
        EvictionRate::Every(pace) => {
            let last = zones::last_eviction(state, node);
            let next = last.map(|last| clock::after(last, pace.as_secs()));
            match next.filter(|next| *next > now && !clock::is_ahead(*next, now)) {
                Some(next) => Err(Some(next)),
                None => Ok(Some(key)),
            }
        }
    }
}

pub struct NodeTaints;

impl Controller for NodeTaints {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.nodes.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            // The state of one node affects the eviction rate of the others.
            Change::Node(diff) if readiness_changed(diff) => {
                let nodes = state.nodes.iter();
                nodes.map(|node| key(&node.metadata)).collect()
            }
            Change::Node(diff) => diff.key().into_iter().collect(),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let Some(node) = state.nodes.get(key) else {
            return Plan::default();
        };
        let (execute, next) = match no_execute_taint(state, node, now) {
            Ok(key) => (key, None),
            Err(next) => (None, next),
        };
        let patch = desired_taints(node, execute, now).map(|taints| Action::Patch {
            target: Target::of::<Node>(&node.metadata),
            subresource: None,
            // Do not overwrite a taint that somebody else has set meanwhile.
            resource_version: node.metadata.resource_version.clone(),
            patch: json!({"spec": {"taints": taints}}),
        });
        let mut plan = Plan::of(patch.into_iter().collect());
        if let Some(next) = next {
            clock::requeue_at(&mut plan, next, now);
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taints_follow_conditions_and_others_stay() {
        let node = |unschedulable: bool,
                    conditions: &[(&str, &str)],
                    taints: serde_json::Value|
         -> Node {
            let conditions: Vec<_> = conditions
                .iter()
                .map(|(kind, status)| json!({"type": kind, "status": status}))
                .collect();
            serde_json::from_value(json!({
                "spec": {"unschedulable": unschedulable, "taints": taints}, "status": {"conditions": conditions},
            }))
            .unwrap()
        };
        let other = json!({"key": "mine", "effect": "NoSchedule"});
        let evict = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute", "timeAdded": "1970-01-01T00:00:00Z"});
        let memory = json!({"key": "node.kubernetes.io/memory-pressure", "effect": "NoSchedule"});
        let calm = [("MemoryPressure", "False"), ("Ready", "True")];
        let pressed = [("MemoryPressure", "True"), ("Ready", "True")];
        let lost = [("Ready", "Unknown")];
        let keys = |taints: Option<Vec<Taint>>| {
            taints.map(|all| {
                all.iter()
                    .map(|t| t.key.clone())
                    .collect::<Vec<_>>()
                    .join(" ")
            })
        };
        for (unschedulable, conditions, taints, expected) in [
            (false, &calm[..], json!([]), None),
            (false, &calm, json!([other, evict]), None),
            (false, &calm, json!([memory, other]), Some("mine")),
            (false, &pressed, json!([memory]), None),
            (
                false,
                &pressed,
                json!([other]),
                Some("mine node.kubernetes.io/memory-pressure"),
            ),
            (
                true,
                &calm,
                json!([]),
                Some("node.kubernetes.io/unschedulable"),
            ),
            (
                false,
                &lost,
                json!([]),
                Some("node.kubernetes.io/unreachable"),
            ),
        ] {
            let node = node(unschedulable, conditions, taints.clone());
            let found = keys(super::desired_taints(&node, None, Timestamp::UNIX_EPOCH));
            assert_eq!(found.as_deref(), expected, "{conditions:?} {taints}");
        }
    }
}
