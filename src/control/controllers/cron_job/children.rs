//! The Jobs of a CronJob, and the CronJob's status derived from them.

use crate::action::{Action, Target};
use crate::cluster_state::ClusterState;
use crate::{backups, clock, job};
use coracle_client::recorder::Kind;
use coracle_object::cron::Cron;
use coracle_object::cron::schedule;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use k8s_openapi::api::core::v1::ObjectReference;
use std::sync::Arc;

/// The Job's scheduled time. Jobs that users create from a CronJob do not have it.
/// <https://kubernetes.io/docs/reference/labels-annotations-taints/#batch-kubernetes-io-cronjob-scheduled-timestamp>
pub const SCHEDULED_ANNOTATION: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// How far back to search for the last run after the clock was set back.
const SEARCH_WINDOW: SignedDuration = SignedDuration::from_hours(24 * 366);

/// The name of the Job for this minute. The name acts as a lock: two leaders, or one that retries, cannot start the Job
/// twice.
pub fn job_name(cron_job: &str, scheduled: Timestamp) -> String {
    format!("{cron_job}-{}", scheduled.as_second().div_euclid(60))
}

/// The Job's scheduled time: the minute from its name, refined by its annotation because `@every` schedules may run at
/// any second.
pub fn scheduled_time(cron_job: &str, job: &Job) -> Option<Timestamp> {
    let meta = &job.metadata;
    let scheduled = meta.annotations.as_ref()?.get(SCHEDULED_ANNOTATION)?;
    let end = meta.name.as_ref()?.strip_prefix(cron_job)?;
    let minute: i64 = end.strip_prefix('-')?.parse().ok()?;
    let scheduled = scheduled.parse().ok();
    let exact = scheduled.filter(|at: &Timestamp| at.as_second().div_euclid(60) == minute);
    exact.or_else(|| Timestamp::from_second(minute.checked_mul(60)?).ok())
}

/// Orders a CronJob's finished runs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    backup_revision: Option<u64>,
    is_past: bool,
    time: Option<Timestamp>,
}

pub struct Children<'a> {
    cron_job: &'a CronJob,
    pub all: Vec<&'a Arc<Job>>,
}

impl<'a> Children<'a> {
    pub fn of(state: &'a ClusterState, cron_job: &'a CronJob) -> Children<'a> {
        let meta = &cron_job.metadata;
        let owned = state.jobs.owned_by(meta.uid.as_deref().unwrap_or_default());
        let here = owned.filter(|job| job.metadata.namespace == meta.namespace);
        Children {
            cron_job,
            all: here.collect(),
        }
    }

    fn name(&self) -> &str {
        self.cron_job.metadata.name.as_deref().unwrap_or_default()
    }

    /// Jobs started by the schedule that still run.
    pub fn active(&self) -> impl Iterator<Item = &'a Arc<Job>> {
        let all = self.all.iter().copied();
        all.filter(|job| {
            job::end_condition(job).is_none() && scheduled_time(self.name(), job).is_some()
        })
    }

    /// Finished Jobs with this condition (`Complete` or `Failed`), oldest first.
    pub fn finished(&self, end: &str, now: Timestamp) -> Vec<&'a Arc<Job>> {
        let is_one = |job: &&Arc<Job>| {
            job::end_condition(job).is_some_and(|condition| condition.type_ == end)
                && job.metadata.deletion_timestamp.is_none()
        };
        let mut all: Vec<_> = self.all.iter().copied().filter(is_one).collect();
        all.sort_by_key(|job| {
            let started = job.status.as_ref().and_then(|s| s.start_time.as_ref());
            let started = started.map(|at| at.0);
            (
                started.is_none(),
                self.position(Some(job), started, now),
                job.metadata.name.clone(),
            )
        });
        all
    }

    /// A run with a time in the future was made before the clock was set back, and so before the others. Backups must keep their
    /// order also after that time has come.
    fn position(&self, job: Option<&Job>, time: Option<Timestamp>, now: Timestamp) -> Position {
        Position {
            backup_revision: job
                .filter(|_| backups::is_schedule(self.cron_job))
                .and_then(backups::revision),
            is_past: time.is_some_and(|time| !clock::is_ahead(time, now)),
            time,
        }
    }

    /// The desired status. Started runs are read from the Jobs, so that a crash between creating a Job and writing the
    /// status loses nothing.
    pub fn status(&self, cron: Option<&Cron>, now: Timestamp) -> CronJobStatus {
        let old = self.cron_job.status.clone().unwrap_or_default();
        let before = old.active.unwrap_or_default();
        let is = |reference: &ObjectReference, job: &Job| reference.uid == job.metadata.uid;
        let active: Vec<&Arc<Job>> = self.active().collect();
        let still = before
            .iter()
            .filter(|r| active.iter().any(|job| is(r, job)));
        let mut references: Vec<ObjectReference> = still.cloned().collect();
        let fresh = active
            .iter()
            .filter(|job| !before.iter().any(|r| is(r, job)));
        references.extend(fresh.map(|job| ObjectReference {
            resource_version: job.metadata.resource_version.clone(),
            ..Target::of::<Job>(&job.metadata).reference()
        }));
        let succeeded = self.all.iter().filter_map(|job| {
            let done = job::end_condition(job).is_some_and(|end| end.type_ == "Complete");
            let at = job.status.as_ref()?.completion_time.as_ref()?;
            done.then_some((Some(job.as_ref()), at.0))
        });
        let recorded = old.last_successful_time.map(|at| (None, at.0));
        let last_success = succeeded
            .chain(recorded)
            .max_by_key(|(job, at)| self.position(*job, Some(*at), now));
        CronJobStatus {
            active: Some(references).filter(|all| !all.is_empty()),
            last_schedule_time: self.last_schedule(cron, now).map(clock::to_time),
            last_successful_time: last_success.map(|(_, at)| clock::to_time(at)),
        }
    }

    fn last_schedule(&self, cron: Option<&Cron>, now: Timestamp) -> Option<Timestamp> {
        let status = self.cron_job.status.as_ref();
        let recorded = status
            .and_then(|s| s.last_schedule_time.as_ref())
            .map(|at| at.0);
        let started = self.all.iter();
        let started = started.filter_map(|job| scheduled_time(self.name(), job));
        let is_real = |at: &Timestamp| !clock::is_ahead(*at, now);
        if self.cron_job.spec.suspend == Some(true) {
            // No run depends on the recorded time, so it is corrected only when the CronJob is resumed.
            return started.filter(is_real).chain(recorded).max();
        }
        let last = started.chain(recorded).filter(is_real).max();
        let created = self.cron_job.metadata.creation_timestamp.as_ref();
        let base = recorded.or(created.map(|at| at.0));
        match (base, cron) {
            // The recorded time is in the future, because the clock was set back. Waiting for it could take years, so
            // continue as if the latest run before now was done.
            (Some(base), Some(cron)) if clock::is_ahead(base, now) => {
                let since = now.saturating_sub(SEARCH_WINDOW).unwrap_or(Timestamp::MIN);
                last.max(Some(schedule::latest_due(cron, since, now).unwrap_or(now)))
            }
            _ => last,
        }
    }

    /// When to count the next run that was started before the clock was set back.
    pub fn next_future_run(&self, now: Timestamp) -> Option<Timestamp> {
        let started = self.all.iter();
        let started = started.filter_map(|job| scheduled_time(self.name(), job));
        let ahead = started.filter(|at| clock::is_ahead(*at, now));
        ahead.min().map(clock::trusted_from)
    }

    /// Events about Jobs that are no longer active.
    pub fn completion_events(&self, new: &CronJobStatus) -> Vec<Action> {
        let about = Target::of::<CronJob>(&self.cron_job.metadata);
        let old = self
            .cron_job
            .status
            .as_ref()
            .and_then(|s| s.active.as_ref());
        let left = |reference: &&ObjectReference| {
            let mut all = new.active.iter().flatten();
            !all.any(|r| r.uid == reference.uid)
        };
        let event = |reference: &ObjectReference| {
            let name = reference.name.as_deref().unwrap_or_default();
            let job = self
                .all
                .iter()
                .find(|job| job.metadata.uid == reference.uid);
            match job {
                Some(job) => {
                    let end = &job::end_condition(job)?.type_;
                    let message = format!("Saw completed job: {name}, condition: {end}");
                    Some(Action::event(
                        &about,
                        Kind::Normal,
                        "SawCompletedJob",
                        message,
                    ))
                }
                // We deleted it ourselves to replace it, and have recorded an event for that.
                None if super::concurrency_policy(self.cron_job) == "Replace" => None,
                None => {
                    let message = format!("Active job went missing: {name}");
                    Some(Action::event(&about, Kind::Normal, "MissingJob", message))
                }
            }
        };
        old.into_iter()
            .flatten()
            .filter(left)
            .filter_map(event)
            .collect()
    }
}

/// Deletes a Job and then its pods, and records an event.
pub fn delete(about: &Target, job: &Job) -> Action {
    let name = job.metadata.name.as_deref().unwrap_or_default();
    let done = format!("Deleted job {name}");
    let failed = format!("Deleted job: {}", crate::action::ERROR);
    Action::WithFollowUp {
        action: Box::new(Action::Delete {
            target: Target::of::<Job>(&job.metadata),
            resource_version: None,
            grace_period_seconds: None,
            propagation: Some("Background"),
        }),
        on_success: vec![Action::event(about, Kind::Normal, "SuccessfulDelete", done)],
        on_failure: vec![Action::event(about, Kind::Warning, "FailedDelete", failed)],
    }
}
