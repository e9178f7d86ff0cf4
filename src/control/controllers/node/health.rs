//! Sets the conditions of a node to Unknown if it sends no heartbeats.
//! <https://kubernetes.io/docs/reference/node/node-status/#heartbeats>

use super::condition;
use crate::action::{Action, Plan, Target};
use crate::clock;
use crate::cluster_state::{Change, ClusterState, Key, ObjectId};
use crate::runner::Controller;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use serde_json::json;
use std::time::Duration;

/// For a node that has never reported a status (upstream's `--node-startup-grace-period`).
const STARTUP_GRACE: Duration = Duration::from_mins(1);

/// Conditions that only the kubelet can determine.
const KUBELET_CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

pub struct NodeHealth {
    /// How long a node may miss heartbeats.
    pub grace: Duration,
}

impl Controller for NodeHealth {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.nodes.identify(key)
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Heartbeat(name) => vec![(String::new(), name.clone())],
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let Some(node) = state.nodes.get(key) else {
            return Plan::default();
        };
        let ready = condition(node, "Ready");
        let grace = if ready.is_some() {
            self.grace
        } else {
            STARTUP_GRACE.max(self.grace)
        };
        if state.heartbeats.silence(node) < grace.max(state.heartbeats.announced(&key.1)) {
            return Plan::default();
        }
        let Some(conditions) = unknown_conditions(node, now) else {
            return Plan::default();
        };
        let target = Target::of::<Node>(&node.metadata);
        let patch = Action::Patch {
            target: target.clone(),
            subresource: Some("status"),
            // A heartbeat may have arrived meanwhile.
            resource_version: node.metadata.resource_version.clone(),
            patch: json!({"status": {"conditions": conditions}}),
        };
        if ready.is_none_or(|ready| ready.status != "True") {
            return Plan::of(vec![patch]);
        }
        let message = format!("Node {} status is now: NodeNotReady", key.1);
        Plan::of(vec![Action::WithFollowUp {
            action: Box::new(patch),
            on_success: vec![Action::event(
                &target,
                Kind::Normal,
                "NodeNotReady",
                message,
            )],
            on_failure: Vec::new(),
        }])
    }
}

/// The conditions of a node without heartbeats. `None`: they are already set.
fn unknown_conditions(node: &Node, now: Timestamp) -> Option<Vec<NodeCondition>> {
    let status = node.status.as_ref();
    let old = status
        .and_then(|status| status.conditions.clone())
        .unwrap_or_default();
    let mut new = old.clone();
    for kind in KUBELET_CONDITIONS {
        match new.iter_mut().find(|condition| condition.type_ == kind) {
            Some(condition) if condition.status == "Unknown" => {
                // Volumes wait from this time on, so it must not stay in the future.
                if let Some(since) = &mut condition.last_transition_time
                    && clock::is_ahead(since.0, now)
                {
                    *since = clock::to_time(now);
                }
            }
            Some(condition) => {
                "Unknown".clone_into(&mut condition.status);
                condition.reason = Some("NodeStatusUnknown".to_owned());
                condition.message = Some("Kubelet stopped posting node status.".to_owned());
                condition.last_transition_time = Some(clock::to_time(now));
            }
            None => new.push(NodeCondition {
                type_: kind.to_owned(),
                status: "Unknown".to_owned(),
                reason: Some("NodeStatusNeverUpdated".to_owned()),
                message: Some("Kubelet never posted node status.".to_owned()),
                last_heartbeat_time: node.metadata.creation_timestamp.clone(),
                last_transition_time: Some(clock::to_time(now)),
            }),
        }
    }
    (new != old).then_some(new)
}
