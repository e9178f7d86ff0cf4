//! The ReplicaSets of a Deployment while a plan is made: current objects and desired sizes.

use crate::action::{Action, Target};
use crate::cluster_state::PackedReplicaSet;
use coracle_client::recorder::Kind;
use coracle_object::json_fields::FieldsMut;
use k8s_openapi::api::apps::v1::{DeploymentSpec, ReplicaSet, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
pub const MAX: &str = "deployment.kubernetes.io/max-replicas";

/// One ReplicaSet.
#[derive(Debug, Clone)]
pub struct PlannedReplicaSet {
    pub object: Arc<PackedReplicaSet>,
    /// The desired size.
    pub size: i32,
    pub annotations: BTreeMap<String, String>,
    pub min_ready_seconds: i32,
}

impl PlannedReplicaSet {
    pub fn new(object: Arc<PackedReplicaSet>) -> PlannedReplicaSet {
        let spec = &object.spec;
        PlannedReplicaSet {
            size: spec.replicas.unwrap_or(1),
            min_ready_seconds: spec.min_ready_seconds.unwrap_or(0),
            annotations: object.metadata.annotations.clone().unwrap_or_default(),
            object,
        }
    }

    pub fn name(&self) -> &str {
        self.object.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn status(&self) -> ReplicaSetStatus {
        self.object.status.clone().unwrap_or_default()
    }

    pub fn available(&self) -> i32 {
        let status = self.object.status.as_ref();
        status.and_then(|s| s.available_replicas).unwrap_or(0)
    }

    pub fn is_ending(&self) -> bool {
        self.object.metadata.deletion_timestamp.is_some()
    }

    /// Sorts oldest first, and by name within the same second.
    pub fn age(&self) -> (Option<Time>, String) {
        let meta = &self.object.metadata;
        (meta.creation_timestamp.clone(), self.name().to_owned())
    }

    /// The value of a numeric annotation.
    pub fn number(&self, annotation: &str) -> Option<i32> {
        self.annotations.get(annotation)?.parse().ok()
    }

    /// Sets the size, and records the Deployment's size in annotations for later proportional scaling.
    pub fn scale(&mut self, size: i32, shape: &RolloutLimits) {
        self.size = size.max(0);
        self.annotate_limits(shape);
    }

    pub fn annotate_limits(&mut self, shape: &RolloutLimits) {
        for (key, value) in shape.annotations() {
            self.annotations.insert(key, value);
        }
    }

    /// The write for a changed ReplicaSet, and an event if its size changes.
    pub fn actions(&self, deployment: &Target) -> Vec<Action> {
        let before = PlannedReplicaSet::new(self.object.clone());
        let mut patch = json!({});
        if before.size != self.size {
            patch.set(["spec", "replicas"], self.size);
        }
        if before.min_ready_seconds != self.min_ready_seconds {
            patch.set(["spec", "minReadySeconds"], self.min_ready_seconds);
        }
        let is_new =
            |(key, value): &(&String, &String)| before.annotations.get(*key) != Some(value);
        let annotations: Vec<_> = self.annotations.iter().filter(is_new).collect();
        for (key, value) in annotations {
            patch.set(["metadata", "annotations", key], value.as_str());
        }
        if patch.as_object().is_none_or(serde_json::Map::is_empty) || self.is_ending() {
            return Vec::new();
        }
        let mut actions = vec![self.patch(patch)];
        if before.size != self.size {
            let direction = if self.size > before.size {
                "up"
            } else {
                "down"
            };
            actions.push(scaling_event(
                deployment,
                direction,
                self.name(),
                before.size,
                self.size,
            ));
        }
        actions
    }

    fn patch(&self, patch: Value) -> Action {
        Action::Patch {
            target: Target::of::<ReplicaSet>(&self.object.metadata),
            subresource: None,
            resource_version: self.object.metadata.resource_version.clone(),
            patch,
        }
    }
}

pub fn scaling_event(
    deployment: &Target,
    direction: &str,
    name: &str,
    from: i32,
    to: i32,
) -> Action {
    Action::event(
        deployment,
        Kind::Normal,
        "ScalingReplicaSet",
        format!("Scaled {direction} replica set {name} from {from} to {to}"),
    )
}

/// The ReplicaSet of the current template, if it exists, and the old ones.
#[derive(Debug, Clone, Default)]
pub struct ReplicaSets {
    pub new: Option<PlannedReplicaSet>,
    pub old: Vec<PlannedReplicaSet>,
}

impl ReplicaSets {
    pub fn iter(&self) -> impl Iterator<Item = &PlannedReplicaSet> {
        self.old.iter().chain(&self.new)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut PlannedReplicaSet> {
        self.old.iter_mut().chain(&mut self.new)
    }

    pub fn size(&self) -> i32 {
        sum(self.iter().map(|s| s.size))
    }

    pub fn available(&self) -> i32 {
        sum(self.iter().map(PlannedReplicaSet::available))
    }
}

pub fn sum(numbers: impl Iterator<Item = i32>) -> i32 {
    numbers.fold(0, i32::saturating_add)
}

/// Limits on the number of pods during a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RolloutLimits {
    pub replicas: i32,
    pub max_surge: i32,
    pub max_unavailable: i32,
    pub is_rolling: bool,
}

impl RolloutLimits {
    /// `maxSurge` is rounded up, `maxUnavailable` down. If both are 0, one pod may be unavailable.
    /// <https://kubernetes.io/docs/concepts/workloads/controllers/deployment/#rolling-update-deployment>
    pub fn of(spec: &DeploymentSpec) -> RolloutLimits {
        let replicas = spec.replicas.unwrap_or(1).max(0);
        let strategy = spec.strategy.clone().unwrap_or_default();
        let is_rolling = strategy.type_.as_deref() != Some("Recreate");
        let none = RolloutLimits {
            replicas,
            max_surge: 0,
            max_unavailable: 0,
            is_rolling,
        };
        if !is_rolling {
            return none;
        }
        let rolling = strategy.rolling_update.unwrap_or_default();
        let quarter = IntOrString::String("25%".to_owned());
        let surge = rolling.max_surge.as_ref().unwrap_or(&quarter);
        let unavailable = rolling.max_unavailable.as_ref().unwrap_or(&quarter);
        let surge = int_or_percent(surge, replicas, true);
        let mut unavailable = int_or_percent(unavailable, replicas, false);
        if surge == 0 && unavailable == 0 {
            unavailable = 1;
        }
        RolloutLimits {
            max_surge: surge,
            max_unavailable: unavailable.min(replicas),
            ..none
        }
    }

    pub fn max_pods(&self) -> i32 {
        self.replicas.saturating_add(self.max_surge)
    }

    pub fn min_available(&self) -> i32 {
        self.replicas - self.max_unavailable
    }

    pub fn annotations(&self) -> [(String, String); 2] {
        [
            (DESIRED.to_owned(), self.replicas.to_string()),
            (MAX.to_owned(), self.max_pods().to_string()),
        ]
    }
}

/// A number, or a percentage of `total`.
pub fn int_or_percent(value: &IntOrString, total: i32, is_up: bool) -> i32 {
    match value {
        IntOrString::Int(number) => (*number).max(0),
        IntOrString::String(text) => {
            let percent: i64 = text.trim_end_matches('%').parse().unwrap_or(0);
            let hundredths = percent.clamp(0, 1_000_000) * i64::from(total);
            let rounded = (hundredths + if is_up { 99 } else { 0 }) / 100;
            i32::try_from(rounded).unwrap_or(i32::MAX)
        }
    }
}
