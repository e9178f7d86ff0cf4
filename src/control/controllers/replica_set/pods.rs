//! Actions that create and delete pods and record events about that.

use super::kind::ReplicaKind;
use crate::action::{Action, ERROR, NAME, Target};
use crate::cluster_state::PodView;
use crate::owner_references;
use coracle_client::recorder::Kind;
use k8s_openapi::api::apps::v1::ReplicaSet;
use serde_json::json;
use std::sync::Arc;

/// The API may truncate `generateName`. The dash is upstream's.
pub fn create_pods<K: ReplicaKind>(set: &ReplicaSet, target: &Target, count: usize) -> Vec<Action> {
    let template = set.spec.template.as_ref();
    let Some(template) = template else {
        return Vec::new();
    };
    let meta = template.metadata.clone().unwrap_or_default();
    let pod = json!({
        "metadata": {
            "generateName": format!("{}-", target.name),
            "namespace": target.namespace,
            "labels": meta.labels,
            "annotations": meta.annotations,
            "finalizers": meta.finalizers,
            "ownerReferences": [owner_references::reference::<K>(&set.metadata)],
        },
        "spec": template.spec,
    });
    let create = Action::WithFollowUp {
        action: Box::new(Action::Create {
            target: Target::named::<PodView>(&target.namespace, ""),
            object: pod,
        }),
        on_success: vec![Action::event(
            target,
            Kind::Normal,
            "SuccessfulCreate",
            format!("Created pod: {NAME}"),
        )],
        on_failure: vec![Action::event(
            target,
            Kind::Warning,
            "FailedCreate",
            format!("Error creating: {ERROR}"),
        )],
    };
    crate::creation_budget::affordable(std::iter::repeat_n(create, count))
}

pub fn delete_pods(target: &Target, pods: &[Arc<PodView>]) -> Vec<Action> {
    let step = |pod: &Arc<PodView>| {
        let its = Target::of::<PodView>(&pod.metadata);
        let name = its.name.clone();
        Action::WithFollowUp {
            action: Box::new(Action::Delete {
                target: its,
                resource_version: None,
                grace_period_seconds: None,
                propagation: None,
            }),
            on_success: vec![Action::event(
                target,
                Kind::Normal,
                "SuccessfulDelete",
                format!("Deleted pod: {name}"),
            )],
            on_failure: vec![Action::event(
                target,
                Kind::Warning,
                "FailedDelete",
                format!("Error deleting: {ERROR}"),
            )],
        }
    };
    pods.iter().map(step).collect()
}
