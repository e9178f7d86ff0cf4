//! Plans the next step of a Deployment: pause, scale or roll out, then the writes for it.

use super::conditions::{self, Conditions};
use super::new_replica_set::{self, NewReplicaSet};
use super::replica_sets::{PlannedReplicaSet, ReplicaSets, RolloutLimits};
use super::{revisions, rolling, scaling, status, template};
use crate::action::{Action, Plan, Target};
use crate::cluster_state::{ClusterState, PackedReplicaSet};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use serde_json::json;
use std::sync::Arc;

struct SyncContext<'a> {
    world: &'a ClusterState,
    deployment: &'a Deployment,
    spec: &'a DeploymentSpec,
    target: Target,
    shape: RolloutLimits,
    sets: ReplicaSets,
    conditions: Conditions,
    /// This plan creates the new ReplicaSet.
    creates_new: bool,
    now: Timestamp,
}

pub fn plan(
    state: &ClusterState,
    deployment: &Deployment,
    spec: &DeploymentSpec,
    owned: Vec<Arc<PackedReplicaSet>>,
    now: Timestamp,
) -> Plan {
    let status = deployment.status.clone().unwrap_or_default();
    let mut context = SyncContext {
        world: state,
        deployment,
        spec,
        target: Target::of::<Deployment>(&deployment.metadata),
        shape: RolloutLimits::of(spec),
        sets: split_by_template(owned, spec),
        conditions: status.conditions.unwrap_or_default(),
        creates_new: false,
        now,
    };
    if deployment.metadata.deletion_timestamp.is_some() {
        return context.into_plan(false, Vec::new());
    }
    context.update_pause_condition();
    context.sync_new();
    if spec.paused == Some(true) || scaling::is_due(&context.sets, &context.shape) {
        scaling::scale(
            &mut context.sets,
            &context.shape,
            status.replicas.unwrap_or(0),
        );
        let superfluous = match spec.paused {
            Some(true) => revisions::over_history_limit(spec, &context.sets.old),
            _ => Vec::new(),
        };
        return context.into_plan(false, superfluous);
    }
    if !context.shape.is_rolling && context.is_waiting_for_old() {
        return context.into_plan(true, Vec::new());
    }
    if context.sets.new.is_none() {
        match new_replica_set::new_replica_set(
            state,
            deployment,
            spec,
            &context.sets.old,
            &context.shape,
        ) {
            NewReplicaSet::Create(set) => context.add_new_set(set),
            NewReplicaSet::Collides(count) => return context.increase_collision_count(count),
        }
    }
    let changed = if context.shape.is_rolling {
        rolling::step(&mut context.sets, &context.shape)
    } else {
        rolling::scale_up_new(&mut context.sets, &context.shape)
    };
    let is_complete = status::is_complete(
        deployment,
        &context.shape,
        &deployment.status.clone().unwrap_or_default(),
    );
    let superfluous = if !changed && is_complete {
        revisions::over_history_limit(spec, &context.sets.old)
    } else {
        Vec::new()
    };
    context.into_plan(true, superfluous)
}

/// Splits the ReplicaSets into the one for the current template and the others. If several match the template, which an
/// update of Coracle can cause, the oldest is used.
fn split_by_template(owned: Vec<Arc<PackedReplicaSet>>, spec: &DeploymentSpec) -> ReplicaSets {
    let mut old: Vec<PlannedReplicaSet> = owned.into_iter().map(PlannedReplicaSet::new).collect();
    old.sort_by_key(PlannedReplicaSet::age);
    let found = old
        .iter()
        .position(|s| template::has_template(&s.object, &spec.template));
    let new = found.map(|index| old.remove(index));
    ReplicaSets { new, old }
}

impl SyncContext<'_> {
    fn name(&self) -> &str {
        self.deployment.metadata.name.as_deref().unwrap_or_default()
    }

    fn has_progressing_reason(&self, reason: &str) -> bool {
        conditions::get(&self.conditions, conditions::PROGRESSING)
            .is_some_and(|c| c.reason.as_deref() == Some(reason))
    }

    fn set_progressing(&mut self, status: &str, reason: &str, message: String) {
        let kind = conditions::PROGRESSING;
        let condition = conditions::new(kind, status, reason, message, self.now);
        conditions::set(&mut self.conditions, condition);
    }

    /// Updates the Progressing condition on pause and resume, so that a paused rollout does not exceed its deadline.
    fn update_pause_condition(&mut self) {
        let (is_paused, was_paused) = (
            self.spec.paused == Some(true),
            self.has_progressing_reason(conditions::PAUSED),
        );
        if status::deadline(self.spec).is_none()
            || self.has_progressing_reason(conditions::TIMED_OUT)
        {
            return;
        }
        if is_paused && !was_paused {
            self.set_progressing("Unknown", conditions::PAUSED, "Deployment is paused".into());
        } else if !is_paused && was_paused {
            self.set_progressing(
                "Unknown",
                conditions::RESUMED,
                "Deployment is resumed".into(),
            );
        }
    }

    /// Updates the revision, annotations and `minReadySeconds` of the new ReplicaSet, if it exists.
    fn sync_new(&mut self) {
        let revision = revisions::next(&self.sets.old);
        let Some(new) = &mut self.sets.new else {
            return;
        };
        let theirs = self
            .deployment
            .metadata
            .annotations
            .clone()
            .unwrap_or_default();
        revisions::annotate(&mut new.annotations, &theirs, revision);
        new.min_ready_seconds = self.spec.min_ready_seconds.unwrap_or(0);
        let message = format!("Found new replica set {:?}", new.name());
        let has_condition = conditions::get(&self.conditions, conditions::PROGRESSING).is_some();
        if status::deadline(self.spec).is_some() && !has_condition {
            self.set_progressing("True", conditions::FOUND, message);
        }
    }

    /// For Recreate: scales old ReplicaSets to 0. Returns true until all their pods are gone.
    fn is_waiting_for_old(&mut self) -> bool {
        if rolling::stop_old(&mut self.sets, &self.shape) {
            return true;
        }
        self.sets.old.iter().any(|set| {
            let uid = set.object.metadata.uid.as_deref().unwrap_or_default();
            let mut pods = self.world.pods.owned_by(uid);
            set.status().replicas > 0 || pods.any(|pod| !pod.is_finished())
        })
    }

    fn add_new_set(&mut self, set: PlannedReplicaSet) {
        if status::deadline(self.spec).is_some() {
            let message = format!("Created new replica set {:?}", set.name());
            self.set_progressing("True", conditions::CREATED, message);
        }
        self.sets.new = Some(set);
        self.creates_new = true;
    }

    fn increase_collision_count(self, count: i32) -> Plan {
        Plan::of(vec![Action::Patch {
            target: self.target,
            subresource: Some("status"),
            resource_version: self.deployment.metadata.resource_version.clone(),
            patch: json!({"status": {"collisionCount": count}}),
        }])
    }

    /// The writes for everything that has changed.
    fn into_plan(self, is_rollout: bool, superfluous: Vec<PlannedReplicaSet>) -> Plan {
        let mut plan = Plan::default();
        let before = self.deployment.status.clone().unwrap_or_default();
        for set in &self.sets.old {
            plan.actions.extend(set.actions(&self.target));
        }
        if let Some(new) = &self.sets.new {
            plan.actions.extend(if self.creates_new {
                let previous = before.conditions.clone().unwrap_or_default();
                let has_deadline = status::deadline(self.spec).is_some();
                new_replica_set::actions(new, &self.target, &previous, has_deadline, self.now)
            } else {
                new.actions(&self.target)
            });
        }
        let mut after = status::with_counts(
            self.deployment,
            &self.sets,
            &self.shape,
            self.conditions.clone(),
            self.now,
        );
        if is_rollout {
            status::update_rollout_conditions(
                self.deployment,
                self.spec,
                &self.sets,
                &self.shape,
                &mut after,
                self.now,
            );
            let conditions = after.conditions.clone().unwrap_or_default();
            if let Some(at) = status::deadline_at(self.spec, &conditions)
                && let Ok(at) = at.checked_add(SignedDuration::from_secs(1))
            {
                plan.requeue_at(at, self.now);
            }
        }
        plan.actions
            .extend(superfluous.iter().map(|set| Action::Delete {
                target: Target::of::<ReplicaSet>(&set.object.metadata),
                resource_version: set.object.metadata.resource_version.clone(),
                grace_period_seconds: None,
                propagation: Some("Background"),
            }));
        if status::differ(&before, &after) {
            plan.actions.push(Action::SetStatus {
                target: self.target.clone(),
                resource_version: self.deployment.metadata.resource_version.clone(),
                status: json!(after),
            });
        }
        plan.actions.extend(self.revision());
        plan
    }

    /// Copies the newest ReplicaSet's revision to the Deployment. This comes last, because it changes the Deployment's
    /// resourceVersion.
    fn revision(&self) -> Option<Action> {
        let of_set = self
            .sets
            .new
            .as_ref()?
            .annotations
            .get(revisions::REVISION)?;
        let own = self.deployment.metadata.annotations.as_ref();
        let own = own.and_then(|a| a.get(revisions::REVISION));
        debug_assert!(!self.name().is_empty());
        (own != Some(of_set) && self.deployment.metadata.deletion_timestamp.is_none()).then(|| {
            Action::Patch {
                target: self.target.clone(),
                subresource: None,
                resource_version: None,
                patch: json!({"metadata": {"annotations": {revisions::REVISION: of_set}}}),
            }
        })
    }
}
