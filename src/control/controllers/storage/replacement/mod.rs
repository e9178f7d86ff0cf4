//! Gives a claim a new volume, for `coracle volume replicate` and `restore`: a Job fills a temporary claim, whose volume
//! then gets the claim's name.
//!
//! Invariants: no pod sees a volume that is half filled. The old volume is kept. A copy is used only if no pod has had the
//! old volume since the copy began. Stopped workloads are started again, however the replacement ends.

mod phases;
mod placement;
pub(crate) mod swap;
mod users;
pub(crate) mod workloads;

use coracle_records::replacement::STOPPED_FOR;

use crate::action::{Action, ERROR, Plan, Target};
use crate::clock;
use crate::cluster_state::{Change, ClusterState, Key, key};
use crate::job::end_condition;
use crate::runner::Controller;
use coracle_records::migration::FOR_CLAIM;
use coracle_records::replacement::{
    NAMESPACE, NEW_VOLUME_FOR, OBSTACLE, Operation, PROGRESS, Phase, Progress, Request,
    operation_name, temporary_name,
};
use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use std::sync::Arc;
use workloads::Workload;

/// Its keys are those of the claims that get a new volume.
pub struct VolumeReplacements;

impl Controller for VolumeReplacements {
    fn name(&self) -> &'static str {
        "volume-replacement-controller"
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        let key_in = |meta: &ObjectMeta, claim: &str| (key(meta).0, claim.to_owned());
        let named_by = |meta: &ObjectMeta, name| Some(key_in(meta, annotation(meta, name)?));

        // The namespace of the change, and the claim that the changed object names.
        let (meta, named) = match change {
            Change::Replacement(diff) => {
                let changed = diff.latest().and_then(|map| parse(map));
                let others = operations(state).map(|(_, operation)| operation);
                return others.chain(changed).map(|one| claim_key(&one)).collect();
            }
            Change::Volume(_) | Change::Namespace(_) | Change::Node(_) => {
                return operations(state).map(|(_, one)| claim_key(&one)).collect();
            }
            Change::Claim(diff) => {
                let meta = diff.latest().map(|claim| &claim.metadata);
                (meta, meta.and_then(|meta| named_by(meta, FOR_CLAIM)))
            }
            Change::StatefulSet(diff) => {
                let meta = diff.latest().map(|set| &set.metadata);
                (meta, meta.and_then(|meta| named_by(meta, STOPPED_FOR)))
            }
            Change::Deployment(diff) => {
                let latest = diff.latest();
                let named =
                    latest.and_then(|one| Some(key_in(&one.identity, one.stopped_for.as_ref()?)));
                (latest.map(|one| &one.identity), named)
            }
            Change::Job(diff) => (diff.latest().map(|job| &job.metadata), None),
            Change::Pod(diff) => {
                let pod = diff.latest().filter(|pod| !pod.spec.volumes.is_empty());
                (pod.map(|pod| &pod.metadata), None)
            }
            _ => return Vec::new(),
        };

        let namespace = meta.map(coracle_object::storage::claim_namespace);
        operations(state)
            .map(|(_, operation)| claim_key(&operation))
            .filter(|claim| Some(claim.0.as_str()) == namespace)
            .chain(named)
            .collect()
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let name = (NAMESPACE.to_owned(), operation_name(&key.0, &key.1));
        let Some(config_map) = state.volume_replacements.get(&name) else {
            return crate::migration::replacement::plan(state, key);
        };
        // `coracle status` names an operation that cannot be read.
        let Some(operation) = parse(config_map).filter(|one| claim_key(one) == *key) else {
            return Plan::default();
        };

        let replacement = Replacement {
            state,
            config_map,
            workloads: Workload::in_namespace(state, &key.0),
            request: operation.request,
            progress: operation.progress,
            now,
        };
        replacement.report_refusals(replacement.plan())
    }
}

/// One operation, with the cluster as it is now.
struct Replacement<'a> {
    state: &'a ClusterState,
    config_map: &'a ConfigMap,
    request: Request,
    progress: Progress,
    /// All of the claim's namespace.
    workloads: Vec<Workload>,
    now: Timestamp,
}

impl Replacement<'_> {
    fn key_of(&self, name: &str) -> Key {
        (self.request.namespace.clone(), name.to_owned())
    }

    fn claim(&self) -> Option<&PersistentVolumeClaim> {
        let claim = self.state.claims.get(&self.key_of(&self.request.claim));
        claim.map(Arc::as_ref)
    }

    fn claim_target(&self) -> Target {
        Target::named::<PersistentVolumeClaim>(&self.request.namespace, &self.request.claim)
    }

    fn temporary_claim(&self) -> Option<&PersistentVolumeClaim> {
        let key = self.key_of(&temporary_name(&self.request.claim));
        let claim = self.state.claims.get(&key)?;
        (annotation(&claim.metadata, NEW_VOLUME_FOR) == Some(&self.request.claim))
            .then_some(claim.as_ref())
    }

    fn job(&self) -> Option<&Job> {
        let (namespace, name) = self.request.job();
        let job = self.state.jobs.get(&(namespace.to_owned(), name))?;
        let is_ours = match &self.request.job_uid {
            Some(uid) => job.metadata.uid.as_ref() == Some(uid),
            None => annotation(&job.metadata, NEW_VOLUME_FOR) == Some(&self.request.claim),
        };
        is_ours.then_some(job.as_ref())
    }

    fn own_workloads(&self) -> impl Iterator<Item = &Workload> {
        let all = self.workloads.iter();
        all.filter(|workload| workload.has_claim(&self.request.claim))
    }

    fn data(&self, key: &str) -> Option<&str> {
        Some(self.config_map.data.as_ref()?.get(key)?)
    }

    fn is_cancelled(&self) -> bool {
        self.config_map.metadata.deletion_timestamp.is_some()
    }

    /// Whether the phase began more than this many seconds ago.
    fn is_older_than(&self, seconds: i64) -> bool {
        self.now >= clock::after(self.progress.since(), seconds)
    }

    /// A plan that is made again when the phase is this many seconds old.
    fn until(&self, seconds: i64, actions: Vec<Action>) -> Plan {
        let mut plan = Plan::of(actions);
        let end = clock::after(self.progress.since(), seconds);
        if end > self.now {
            clock::requeue_at(&mut plan, end, self.now);
        }
        plan
    }

    fn write(&self, change: Value) -> Action {
        patch::<ConfigMap>(&self.config_map.metadata, change)
    }

    fn store(&self, progress: &Progress) -> Action {
        self.write(json!({"data": {PROGRESS: json!(progress).to_string(), OBSTACLE: null}}))
    }

    fn next(&self, phase: Phase) -> Progress {
        Progress {
            phase,
            since: self.now.as_second(),
            ..self.progress.clone()
        }
    }

    fn enter(&self, phase: Phase) -> Plan {
        Plan::of(vec![self.store(&self.next(phase))])
    }

    /// Gives up. The claim still has its old volume.
    fn fail(&self, reason: impl Into<String>) -> Plan {
        let progress = Progress {
            failure: Some(reason.into()),
            ..self.next(Phase::Finishing)
        };
        Plan::of(vec![self.store(&progress)])
    }

    /// Records what the phase waits for.
    fn wait_for(&self, obstacle: &str) -> Vec<Action> {
        let is_new = self.data(OBSTACLE) != Some(obstacle);
        Vec::from_iter(is_new.then(|| self.write(json!({"data": {OBSTACLE: obstacle}}))))
    }

    /// Makes a write that the API refuses, for a quota or a webhook, the operation's obstacle.
    fn report_refusals(&self, mut plan: Plan) -> Plan {
        let report = Action::Patch {
            target: Target::of::<ConfigMap>(&self.config_map.metadata),
            subresource: None,
            resource_version: None,
            patch: json!({"data": {OBSTACLE: ERROR}}),
        };
        let wrap = |action| Action::WithFollowUp {
            action: Box::new(action),
            on_success: Vec::new(),
            on_failure: vec![report.clone()],
        };
        plan.actions = plan.actions.into_iter().map(wrap).collect();
        plan
    }
}

fn parse(config_map: &ConfigMap) -> Option<Operation> {
    Operation::parse(|key| Some(config_map.data.as_ref()?.get(key)?.as_str())).ok()
}

fn operations(state: &ClusterState) -> impl Iterator<Item = (&ConfigMap, Operation)> {
    let all = state.volume_replacements.in_namespace(NAMESPACE);
    all.filter_map(|config_map| Some((config_map.as_ref(), parse(config_map)?)))
}

fn claim_key(operation: &Operation) -> Key {
    let request = &operation.request;
    (request.namespace.clone(), request.claim.clone())
}

pub(crate) fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    Some(meta.annotations.as_ref()?.get(name)?)
}

pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    let name = claim.spec.as_ref()?.volume_name.as_deref();
    name.filter(|name| !name.is_empty())
}

pub(crate) fn volume_named<'a>(
    state: &'a ClusterState,
    name: &str,
) -> Option<&'a PersistentVolume> {
    let volume = state.volumes.get(&(String::new(), name.to_owned()));
    volume.map(Arc::as_ref)
}

/// The volume that is bound to this very claim.
pub(crate) fn volume_of<'a>(
    state: &'a ClusterState,
    claim: &PersistentVolumeClaim,
) -> Option<&'a PersistentVolume> {
    let volume = volume_named(state, volume_name(claim)?)?;
    let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
    (reference.uid == claim.metadata.uid).then_some(volume)
}

/// `Complete` or `Failed`, once the Job has ended.
fn job_result(job: &Job) -> Option<&str> {
    end_condition(job).map(|condition| condition.type_.as_str())
}

/// Applies to this version of the object only.
pub(crate) fn patch<T: Resource>(meta: &ObjectMeta, patch: Value) -> Action {
    Action::Patch {
        target: Target::of::<T>(meta),
        subresource: None,
        resource_version: meta.resource_version.clone(),
        patch,
    }
}

/// `None` if its deletion has begun.
pub(crate) fn delete<T: Resource>(meta: &ObjectMeta) -> Option<Action> {
    meta.deletion_timestamp.is_none().then(|| Action::Delete {
        target: Target::of::<T>(meta),
        resource_version: None,
        grace_period_seconds: None,
        propagation: Some("Background"),
    })
}
