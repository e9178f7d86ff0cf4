//! Marks pods on lost nodes as not ready, so that Services do not route to them.
//!
//! A node that reports itself as not ready still reports its pods' state correctly, so those pods are left alone.

use super::{node_of, pods_of, readiness, readiness_changed};
use crate::action::{Action, Plan, Target};
use crate::clock;
use crate::cluster_state::{Change, ClusterState, Key, ObjectId, PodView};
use crate::runner::Controller;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use serde_json::json;

pub struct PodsOfLostNodes;

impl Controller for PodsOfLostNodes {
    fn name(&self) -> &'static str {
        "node-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.pods.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Node(diff) if readiness_changed(diff) => match &diff.new {
                Some(node) if readiness(node) == "Unknown" => {
                    pods_of(state, node.metadata.name.as_deref().unwrap_or_default())
                }
                _ => Vec::new(),
            },
            // Not at every change of a pod: a kubelet that comes back may update its pods shortly before its node.
            Change::Heartbeat(name) => {
                let node = state.nodes.get(&(String::new(), name.clone()));
                let lost = node.is_some_and(|node| readiness(node) == "Unknown");
                if lost {
                    pods_of(state, name)
                } else {
                    Vec::new()
                }
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let (Some(pod), Some(node)) = (state.pods.get(key), node_of(state, key)) else {
            return Plan::default();
        };
        let ready = pod.condition("Ready").filter(|ready| ready.is_true());
        let silence = state.heartbeats.silence(node);
        let lost = readiness(node) == "Unknown" && !silence.is_zero();
        let Some(ready) = ready.filter(|_| lost) else {
            return Plan::default();
        };
        let mut lost = ready.to_pod_condition();
        "False".clone_into(&mut lost.status);
        lost.last_transition_time = Some(clock::to_time(now));
        let target = Target::of::<PodView>(&pod.metadata);
        let message = "Node is not ready".to_owned();
        Plan::of(vec![Action::WithFollowUp {
            on_success: vec![Action::event(
                &target,
                Kind::Warning,
                "NodeNotReady",
                message,
            )],
            action: Box::new(Action::Patch {
                target,
                subresource: Some("status"),
                resource_version: pod.metadata.resource_version.clone(),
                patch: json!({"status": {"conditions": pod.with_condition(lost)}}),
            }),
            on_failure: Vec::new(),
        }])
    }
}
