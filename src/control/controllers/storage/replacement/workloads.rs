//! Scales the Deployments and StatefulSets of a claim to zero, and back. Each records its own replicas.

use super::annotation;
use crate::action::{Action, Target};
use crate::cluster_state::{ClusterState, PodView, controller};
use coracle_object::json_fields::{FieldsMut, integer, text};
use coracle_object::storage::claims_of_pod;
use coracle_records::replacement::STOPPED_FOR;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

/// The number of replicas to which a workload with `stopped-for` returns.
/// - On: Workload
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
const REPLICAS_BEFORE: &str = "coracle.dev/replicas-before";

/// Whether the pod ends when its Deployment or StatefulSet is scaled to zero.
pub fn is_scalable(state: &ClusterState, pod: &PodView) -> bool {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    controller(&pod.metadata).is_some_and(|owner| match owner.kind.as_str() {
        "StatefulSet" => true,
        "ReplicaSet" => state
            .replica_sets
            .get(&(namespace, owner.name.clone()))
            .is_none_or(|set| {
                controller(&set.metadata).is_some_and(|owner| owner.kind == "Deployment")
            }),
        _ => false,
    })
}

pub struct Workload {
    target: Target,
    metadata: ObjectMeta,
    object: Value,
}

impl Workload {
    pub fn in_namespace(state: &ClusterState, namespace: &str) -> Vec<Workload> {
        // A Deployment that cannot be unpacked is reported by its own controller, and its pods count as users all the same.
        let deployments = state
            .deployments
            .in_namespace(namespace)
            .filter_map(|packed| packed.unpack().ok())
            .map(|deployment| Workload {
                target: Target::of::<Deployment>(&deployment.metadata),
                object: json!(deployment),
                metadata: deployment.metadata,
            });
        let sets = state
            .stateful_sets
            .in_namespace(namespace)
            .map(|set| Workload {
                target: Target::of::<StatefulSet>(&set.metadata),
                object: json!(set.as_ref()),
                metadata: set.metadata.clone(),
            });
        deployments.chain(sets).collect()
    }

    /// Such as `deployments/web`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.target.plural, self.target.name)
    }

    pub fn claims_beside(&self, claim: &str) -> Vec<String> {
        claims_of_pod(&self.object, claim).unwrap_or_default()
    }

    pub fn has_claim(&self, claim: &str) -> bool {
        claims_of_pod(&self.object, claim).is_some()
    }

    pub fn replicas(&self) -> i64 {
        integer(&self.object, "/spec/replicas")
    }

    pub fn stopped_for(&self) -> Option<&str> {
        annotation(&self.metadata, STOPPED_FOR)
    }

    pub fn deletes_claims_when_stopped(&self) -> bool {
        let policy = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";
        self.replicas() > 0 && text(&self.object, policy) == "Delete"
    }

    pub fn stop(&self, claim: &str) -> Action {
        let annotations = json!({STOPPED_FOR: claim, REPLICAS_BEFORE: self.replicas().to_string()});
        self.patch(json!({"metadata": {"annotations": annotations}, "spec": {"replicas": 0}}))
    }

    /// Leaves it stopped for the replacement of another claim.
    pub fn hand_over(&self, claim: &str) -> Action {
        self.patch(json!({"metadata": {"annotations": {STOPPED_FOR: claim}}}))
    }

    /// If somebody has scaled it meanwhile, that number stays.
    pub fn start(&self) -> Action {
        let mut patch =
            json!({"metadata": {"annotations": {STOPPED_FOR: null, REPLICAS_BEFORE: null}}});
        if self.replicas() == 0 {
            let before = annotation(&self.metadata, REPLICAS_BEFORE);
            let replicas = before.and_then(|text| text.parse::<u16>().ok());
            patch.set(["spec", "replicas"], replicas.unwrap_or(1));
        }
        self.patch(patch)
    }

    fn patch(&self, patch: Value) -> Action {
        Action::PatchKeepingManagers {
            target: self.target.clone(),
            resource_version: self.metadata.resource_version.clone(),
            patch,
        }
    }
}
