//! The backups that are due apart from a schedule's times: those that `Order::run` asks for, and a new claim's first one.

use super::cluster::is_the_clusters;
use super::schedule::{Schedule, revision};
use super::{delete, order, resumed};
use crate::action::{Action, Target};
use crate::clock;
use crate::cluster_state::ClusterState;
use crate::cron_job::SCHEDULED_ANNOTATION;
use crate::job::end_condition;
use coracle_backup_jobs::schedule::{annotation, created};
use coracle_records::backup_run::{BACKUP_RUN, LastRun, Outcome};
use coracle_records::cluster_backup::Order;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

/// An application needs some time to create its files.
const FIRST_BACKUP_SECONDS: i64 = 600;

pub fn skipped(order: &Order) -> LastRun {
    LastRun {
        number: order.run,
        outcome: Outcome::Skipped,
    }
}

/// Whether the claim was bound after the order, and so recently that its first backup has to wait.
pub fn is_young(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    order: &Order,
    now: Timestamp,
) -> bool {
    let name = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.clone());
    let volume = name.and_then(|name| state.volumes.get(&(String::new(), name)));
    let bound = volume.and_then(|volume| {
        let changed = volume.status.as_ref()?.last_phase_transition_time.as_ref();
        changed.map(|time| time.0).or(created(&volume.metadata))
    });

    let bound = bound.max(created(&claim.metadata));
    bound.is_some_and(|at| at > order.since && clock::after(at, FIRST_BACKUP_SECONDS) > now)
}

/// When the schedule has to make a backup for the order. An ordered run comes before all others.
pub fn due_time(cron_job: &CronJob, order: &Order, now: Timestamp) -> Option<Timestamp> {
    let last = LastRun::of(cron_job);
    if last.map_or(0, |last| last.number) != order.run {
        return Some(Timestamp::MIN);
    }

    let has_run = last.is_some_and(|last| last.outcome != Outcome::Skipped)
        || cron_job.status.as_ref().is_some_and(|status| {
            status.last_schedule_time.is_some() || status.last_successful_time.is_some()
        });
    if has_run || !is_the_clusters(cron_job) || resumed(cron_job).is_some() {
        return None;
    }

    let since = created(&cron_job.metadata).filter(|at| !clock::is_ahead(*at, now));
    Some(since.map_or(now, |at| clock::after(at, FIRST_BACKUP_SECONDS)))
}

/// The value that the CronJob's [`BACKUP_RUN`] should have.
pub fn last_run(state: &ClusterState, schedule: &Schedule<'_>) -> Option<LastRun> {
    let recorded = LastRun::of(schedule.cron_job);
    let Ok(order) = order::order(state) else {
        return recorded;
    };
    let order = order?;
    if schedule.is_of_earlier_generation() {
        return Some(skipped(&order));
    }

    // A claim's own schedule may still have a Job from an order that was removed.
    let counts = |job: &&Job| {
        schedule.is_of_this_generation(job)
            && (recorded.is_some()
                || end_condition(job).is_none()
                || created(&job.metadata) >= Some(order.since))
    };
    let numbered = schedule
        .jobs()
        .filter(counts)
        .filter_map(|job| Some((number(job)?, job)));
    let newest = numbered
        .filter(|(number, _)| {
            *number == order.run || recorded.is_some_and(|last| last.number == *number)
        })
        .max_by_key(|(number, job)| (*number == order.run, revision(job)));
    if let Some((number, job)) = newest {
        let outcome = outcome(job);
        return Some(LastRun { number, outcome });
    }

    match recorded {
        // Its Job was deleted.
        Some(last) if last.outcome == Outcome::Running => Some(LastRun {
            outcome: Outcome::Failed,
            ..last
        }),
        // `volume backup` makes the first backup of the schedule that it creates.
        None if !is_the_clusters(schedule.cron_job)
            && created(&schedule.cron_job.metadata) > Some(order.since) =>
        {
            Some(skipped(&order))
        }
        _ => recorded,
    }
}

/// Whether the CronJob has yet to note how this Job has ended.
pub fn awaits_record(state: &ClusterState, cron_job: &CronJob, job: &Job) -> bool {
    number(job).is_some()
        && Schedule::of(state, cron_job)
            .is_some_and(|schedule| last_run(state, &schedule) != LastRun::of(cron_job))
}

/// The cluster may have a hundred schedules, so they keep no Job once their status has its success.
pub fn delete_recorded_jobs(schedule: &Schedule<'_>) -> Vec<Action> {
    let successes = schedule
        .jobs()
        .filter(|job| outcome(job) == Outcome::Succeeded);
    let (Some(success), Some(status)) = (
        successes.max_by_key(|job| revision(job)),
        &schedule.cron_job.status,
    ) else {
        return Vec::new();
    };
    let completed = success.status.as_ref().map(|job| &job.completion_time);
    let is_recorded = completed == Some(&status.last_successful_time) && status.active.is_none();
    if !is_recorded || !is_the_clusters(schedule.cron_job) {
        return Vec::new();
    }

    // Failures go first, because a failure without the later success would be reported.
    let earlier = schedule
        .jobs()
        .filter(|job| end_condition(job).is_some() && revision(job) < revision(success));
    earlier
        .chain(Some(success).filter(|job| is_automatic(job)))
        .filter(|job| job.metadata.deletion_timestamp.is_none())
        .map(|job| delete(Target::of::<Job>(&job.metadata)))
        .collect()
}

/// Whether the leader has started the Job. A person's command still reads the others when they have ended.
pub fn is_automatic(job: &Job) -> bool {
    number(job).is_some() || annotation(&job.metadata, SCHEDULED_ANNOTATION).is_some()
}

fn number(job: &Job) -> Option<u64> {
    annotation(&job.metadata, BACKUP_RUN)?.parse().ok()
}

fn outcome(job: &Job) -> Outcome {
    match end_condition(job) {
        None => Outcome::Running,
        Some(end) if end.type_ == "Complete" => Outcome::Succeeded,
        Some(_) => Outcome::Failed,
    }
}
