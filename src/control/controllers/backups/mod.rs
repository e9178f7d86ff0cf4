//! Backups of claims: restic's Jobs, and the controllers of their CronJobs.
//!
//! `coracle volume backup` makes a claim's own CronJob, and `cluster` those of the cluster's backups. `turns` starts their Jobs. The
//! controller here keeps their templates up to date, notes why they wait, and ends backups that are in the way.
//!
//! Invariants: each Job is told its volume and cluster, by which `coracle_backups` decides in its pod. A backup's pod never keeps a
//! claim from moving or being deleted. Jobs are ordered by their revisions, never by a clock. A new generation waits for the next
//! scheduled time.

mod cluster;
#[cfg(test)]
mod cluster_tests;
mod damage;
mod identity;
mod order;
mod runs;
mod schedule;
#[cfg(test)]
mod tests;
mod turns;

pub(crate) use cluster::{ClusterSchedules, SECRET_LABEL};
use coracle_backup_jobs::schedule::{annotation, served_claim};
pub(crate) use runs::awaits_record;
pub(crate) use schedule::{exit_code, revision, takes_turns};
pub(crate) use turns::BackupTurns;

use crate::action::{Action, Plan, Target};
use crate::cluster_state::{Change, ClusterState, Key, ObjectId, PodView, key};
use crate::job::end_condition;
use crate::node::readiness;
use crate::runner::Controller;
use crate::storage::{pods_with_claims_in, uses_claim};
use coracle_client::recorder::Kind;
use coracle_object::json_fields::FieldsMut;
use coracle_object::storage::{RESERVED_FOR_JOB, claim_namespace};
use coracle_records::backup_coverage::schedules_of;
use coracle_records::backup_run::{BACKUP_RUN, LastRun};
use coracle_records::claim_backup::{
    BACKUP_DAMAGED, BACKUP_LACKS, BACKUP_OF, BACKUP_ON_SAME_DISK, BACKUP_RESUMED, BACKUP_WAITS,
    PAUSING_CONTAINER, Wait,
};
use coracle_records::compose;
use coracle_replication::Record;
use damage::Damage;
use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Node;
use schedule::Schedule;
use serde_json::{Value, json};
use std::time::Duration;

/// A volume may return without any change of the CronJob or its Jobs.
const HELD_RECHECK: Duration = Duration::from_mins(1);

pub(crate) struct BackupSchedules;

impl Controller for BackupSchedules {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.cron_jobs.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        let of_claim = |(namespace, claim): Key| schedules_of(&namespace, &claim);
        let of_project = |namespace: String| schedules_of(&namespace, compose::CLAIM);
        let all = || {
            state
                .cron_jobs
                .iter()
                .map(|cron_job| key(&cron_job.metadata))
                .collect()
        };
        let mut keys: Vec<Key> = match change {
            Change::Generation(_) => all(),
            _ if order::has_changed(change) => all(),
            Change::CronJob(diff) => diff.key().into_iter().collect(),
            Change::Job(diff) => diff.controllers(CronJob::KIND),
            Change::Claim(diff) => diff.key().into_iter().flat_map(of_claim).collect(),
            Change::Deployment(diff) => {
                let project = diff.key().map(|(namespace, _)| namespace);
                project.into_iter().flat_map(of_project).collect()
            }
            Change::Namespace(diff) => {
                let project = diff.key().map(|(_, name)| name);
                project.into_iter().flat_map(of_project).collect()
            }
            Change::Volume(diff) => {
                let claim = diff.latest().and_then(|volume| {
                    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
                    claim.namespace.clone().zip(claim.name.clone())
                });
                claim.into_iter().flat_map(of_claim).collect()
            }
            Change::Pod(diff) => {
                let claims = diff.latest().into_iter().flat_map(|pod| claims_of(pod));
                claims.flat_map(of_claim).collect()
            }
            Change::Node(diff)
                if diff.old.as_deref().map(abilities) != diff.new.as_deref().map(abilities) =>
            {
                all()
            }
            _ => Vec::new(),
        };

        keys.retain(|key| {
            let cron_job = state.cron_jobs.get(key);
            cron_job.is_some_and(|cron_job| is_schedule(cron_job))
        });
        keys
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let Some(packed) = state.cron_jobs.get(key) else {
            return Plan::default();
        };
        let cron_job = &match packed.unpack() {
            Ok(cron_job) => cron_job,
            Err(error) => {
                return Plan::undecodable(&Target::of::<CronJob>(&packed.metadata), &error);
            }
        };
        let Some(schedule) = Schedule::of(state, cron_job) else {
            return Plan::default();
        };

        let mut actions = end_pods(state, claim_namespace(&cron_job.metadata), &schedule);
        actions.extend(delete_obsolete_jobs(&schedule));
        let damage = Damage::of(cron_job, &schedule);
        let refuted = damage.refuted.iter();
        actions.extend(refuted.map(|job| delete(Target::of::<Job>(&job.metadata))));
        match update(state, &schedule, &damage, now) {
            Some(patch) => actions.push(patch),
            None => actions.extend(runs::delete_recorded_jobs(&schedule)),
        }
        Plan::of(actions)
    }
}

/// What a node's backups depend on.
fn abilities(node: &Node) -> (&str, Option<&Vec<String>>) {
    let status = node.status.as_ref();
    (
        readiness(node),
        status.and_then(|status| status.declared_features.as_ref()),
    )
}

pub(crate) fn is_schedule(cron_job: &CronJob) -> bool {
    annotation(&cron_job.metadata, BACKUP_OF).is_some()
}

/// The CronJob that backs up a claim, without its `PodSpec`. Its own comes before the cluster's.
pub(crate) fn schedule_of<'a>(state: &'a ClusterState, claim: &Key) -> Option<&'a CronJob> {
    let keys = schedules_of(&claim.0, &claim.1);
    let found = keys.iter().filter_map(|key| state.cron_jobs.get(key));
    found
        .map(|packed| &***packed)
        .find(|cron_job: &&CronJob| served_claim(&cron_job.metadata) == Some((&claim.0, &claim.1)))
}

/// The time before which a schedule makes up for no run.
pub(crate) fn resumed(cron_job: &CronJob) -> Option<Timestamp> {
    annotation(&cron_job.metadata, BACKUP_RESUMED)?.parse().ok()
}

/// Whether a CronJob must not start a Job now. A run that is held starts as soon as it may.
fn is_held(state: &ClusterState, cron_job: &CronJob, now: Timestamp) -> bool {
    Schedule::of(state, cron_job).is_some_and(|schedule| {
        let reservation = schedule
            .claim
            .and_then(|claim| annotation(&claim.metadata, RESERVED_FOR_JOB));
        !schedule.has_volume()
            || reservation.is_some()
            || schedule.missing_consent().is_some()
            || schedule.has_old_node()
            || schedule.jobs().any(|job| end_condition(job).is_none())
            || schedule.newer_job_spec().is_some()
            || runs::last_run(state, &schedule) != LastRun::of(cron_job)
            || cluster::is_outdated(state, cron_job, now)
    })
}

/// Whether the pod makes a backup on a node that no longer answers.
pub(crate) fn is_stranded(state: &ClusterState, pod: &PodView) -> bool {
    is_backup(pod) && is_on_silent_node(state, pod)
}

fn is_on_silent_node(state: &ClusterState, pod: &PodView) -> bool {
    let name = pod.spec.node_name.clone().unwrap_or_default();
    let node = state.nodes.get(&(String::new(), name));
    node.is_none_or(|node| readiness(node) == "Unknown")
}

fn is_backup(pod: &PodView) -> bool {
    annotation(&pod.metadata, PAUSING_CONTAINER).is_some()
}

fn claims_of(pod: &PodView) -> impl Iterator<Item = Key> {
    pod.spec.volumes.iter().filter_map(|volume| {
        let claim = volume.persistent_volume_claim.as_ref()?;
        Some((
            claim_namespace(&pod.metadata).to_owned(),
            claim.claim_name.clone(),
        ))
    })
}

/// Writes the template and the annotations, if they have changed.
fn update(
    state: &ClusterState,
    schedule: &Schedule<'_>,
    damage: &Damage<'_>,
    now: Timestamp,
) -> Option<Action> {
    let cron_job = schedule.cron_job;
    let mut patch = Value::Null;
    if let Some(spec) = schedule.newer_job_spec() {
        patch.set(["spec", "jobTemplate", "spec"], spec);
        if schedule.is_of_earlier_generation() {
            patch.set(
                ["metadata", "annotations", BACKUP_RESUMED],
                format!("{now:.0}"),
            );
        }
    }

    let same_disk = schedule.directory_on_same_disk();
    let last_run = runs::last_run(state, schedule).map(|last| last.to_string());
    for (name, value) in [
        (BACKUP_RUN, last_run.as_deref()),
        (BACKUP_WAITS, schedule.wait().map(Wait::name)),
        (BACKUP_LACKS, schedule.lacking_mounts.as_deref()),
        (BACKUP_ON_SAME_DISK, same_disk.as_deref()),
        (BACKUP_DAMAGED, damage.mark),
    ] {
        if value != annotation(&cron_job.metadata, name) {
            patch.set(["metadata", "annotations", name], json!(value));
        }
    }

    (!patch.is_null()).then(|| Action::Patch {
        target: Target::of::<CronJob>(&cron_job.metadata),
        subresource: None,
        resource_version: cron_job.metadata.resource_version.clone(),
        patch,
    })
}

/// A Job that was made for another volume or generation would tag its backup wrongly, and its pod would keep the claim from being deleted.
fn delete_obsolete_jobs(schedule: &Schedule<'_>) -> Vec<Action> {
    let is_obsolete = |job: &&Job| {
        end_condition(job).is_none()
            && job.metadata.deletion_timestamp.is_none()
            && !schedule.is_current(job)
    };
    let obsolete = schedule.jobs().filter(is_obsolete);
    obsolete
        .map(|job| delete(Target::of::<Job>(&job.metadata)))
        .collect()
}

/// Ends the pods that would keep the volume from moving or the claim from being deleted. Their Jobs try again.
fn end_pods(state: &ClusterState, namespace: &str, schedule: &Schedule<'_>) -> Vec<Action> {
    let pods = pods_with_claims_in(state, namespace);
    let (backups, mut users): (Vec<&PodView>, Vec<&PodView>) = pods
        .filter(|pod: &&PodView| uses_claim(pod, schedule.claim_name))
        .partition(|pod| is_backup(pod));
    users.retain(|pod| !pod.is_terminating() && !is_on_silent_node(state, pod));

    let is_replicated = schedule.volume.and_then(Record::of).is_some();
    let modes = schedule
        .claim
        .and_then(|claim| claim.spec.as_ref()?.access_modes.as_deref());
    let is_for_one_node = modes.is_some_and(|modes| modes == ["ReadWriteOnce"]);

    let mut actions = Vec::new();
    for pod in backups {
        let is_elsewhere = |user: &&PodView| user.spec.node_name != pod.spec.node_name;
        let is_needed_elsewhere =
            is_for_one_node && !users.is_empty() && users.iter().all(is_elsewhere);

        if is_stranded(state, pod) && (is_replicated || pod.is_terminating()) {
            // It only reads the volume, so nothing is lost if it still runs.
            actions.extend(crate::pod_garbage_collector::terminate(pod, None));
        } else if is_needed_elsewhere && !pod.is_terminating() {
            let target = Target::of::<PodView>(&pod.metadata);
            let message = "The backup is ended, because a pod on another node needs the volume";
            let event = Action::event(&target, Kind::Warning, "FailedBackup", message.to_owned());
            actions.extend([event, delete(target)]);
        }
    }
    actions
}

fn delete(target: Target) -> Action {
    Action::Delete {
        target,
        resource_version: None,
        grace_period_seconds: None,
        propagation: Some("Background"),
    }
}
