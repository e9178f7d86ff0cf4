//! Creates the ReplicaSet for a pod template that does not have one.

use super::conditions::{self, Conditions};
use super::replica_sets::{PlannedReplicaSet, RolloutLimits, scaling_event};
use super::{revisions, template};
use crate::action::Plan;
use crate::action::{Action, ERROR, Target};
use crate::cluster_state::{ClusterState, PackedReplicaSet};
use crate::owner_references;
use coracle_client::recorder::Kind;
use coracle_object::json_fields::FieldsMut;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet, ReplicaSetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;
use std::sync::Arc;

/// The ReplicaSet to create.
pub enum NewReplicaSet {
    Create(PlannedReplicaSet),
    /// Another ReplicaSet has its name, so the hash must change. Holds the new collision count.
    Collides(i32),
}

pub fn new_replica_set(
    state: &ClusterState,
    deployment: &Deployment,
    spec: &DeploymentSpec,
    old: &[PlannedReplicaSet],
    shape: &RolloutLimits,
) -> NewReplicaSet {
    let meta = &deployment.metadata;
    let collisions = deployment.status.as_ref().and_then(|s| s.collision_count);
    let hash = template::hash(&spec.template, collisions);
    let namespace = meta.namespace.clone().unwrap_or_default();
    let name = format!("{}-{hash}", meta.name.as_deref().unwrap_or_default());
    if state
        .replica_sets
        .get(&(namespace.clone(), name.clone()))
        .is_some()
    {
        return NewReplicaSet::Collides(collisions.unwrap_or(0).saturating_add(1));
    }
    let mut pods = spec.template.clone();
    let labels = pods
        .metadata
        .get_or_insert_default()
        .labels
        .get_or_insert_default();
    labels.insert(template::LABEL.to_owned(), hash.clone());
    let labels = labels.clone();
    let mut selector = spec.selector.clone();
    selector
        .match_labels
        .get_or_insert_default()
        .insert(template::LABEL.to_owned(), hash);
    let mut annotations = std::collections::BTreeMap::new();
    let theirs = meta.annotations.clone().unwrap_or_default();
    revisions::annotate(&mut annotations, &theirs, revisions::next(old));
    annotations.extend(shape.annotations());
    NewReplicaSet::Create(PlannedReplicaSet::new(Arc::new(PackedReplicaSet::from(
        ReplicaSet {
            metadata: ObjectMeta {
                name: Some(name),
                namespace: Some(namespace),
                labels: Some(labels),
                annotations: Some(annotations),
                owner_references: Some(vec![owner_references::reference::<Deployment>(meta)]),
                ..ObjectMeta::default()
            },
            spec: ReplicaSetSpec {
                replicas: Some(0),
                min_ready_seconds: spec.min_ready_seconds,
                selector,
                template: Some(pods),
            },
            status: None,
        },
    ))))
}

/// Creates the ReplicaSet. If the API refuses it, records an event and a condition.
pub fn actions(
    set: &PlannedReplicaSet,
    deployment: &Target,
    conditions: &Conditions,
    has_deadline: bool,
    now: Timestamp,
) -> Vec<Action> {
    let mut object = match set.object.unpack() {
        Ok(object) => json!(object),
        Err(error) => return Plan::undecodable(deployment, &error).actions,
    };
    object.set(["spec", "replicas"], set.size);
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    let message = format!("Failed to create new replica set {:?}: {ERROR}", set.name());
    let reason = conditions::CREATE_ERROR;
    let mut failed = Vec::new();
    // Written once; later failures would not change it.
    let is_reported = conditions::get(conditions, conditions::PROGRESSING)
        .is_some_and(|c| c.reason.as_deref() == Some(reason));
    if has_deadline && !is_reported {
        let kind = conditions::PROGRESSING;
        let mut list = conditions.clone();
        let condition = conditions::new(kind, "False", reason, message.clone(), now);
        conditions::set(&mut list, condition);
        failed.push(Action::Patch {
            target: deployment.clone(),
            subresource: Some("status"),
            resource_version: None,
            patch: json!({"status": {"conditions": list}}),
        });
    }
    failed.push(Action::event(deployment, Kind::Warning, reason, message));
    let mut done = Vec::new();
    if set.size > 0 {
        done.push(scaling_event(deployment, "up", set.name(), 0, set.size));
    }
    vec![Action::WithFollowUp {
        action: Box::new(Action::Create {
            target: Target::of::<ReplicaSet>(&set.object.metadata),
            object,
        }),
        on_success: done,
        on_failure: failed,
    }]
}
