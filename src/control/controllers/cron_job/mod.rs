//! CronJobs: creates a Job at each time of a schedule, deletes old ones and updates the CronJob's status.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/>
//!
//! Invariants: each run is started only once, even after a crash, because the Job's name contains the scheduled minute.
//! Of missed runs only the latest is started, so that a clock jump does not start many Jobs. If the clock was set back,
//! runs do not wait until it catches up.
//!
//! A schedule without `timeZone` uses the time zone of the controller's host, as upstream does.

mod children;
#[cfg(test)]
mod tests;

use super::action::{Action, ERROR, Plan, Target};
use super::clock;
use super::cluster_state::{Change, ClusterState, Key, ObjectId};
use super::owner_references;
use super::runner::Controller;
use children::{Children, SCHEDULED_ANNOTATION};
use coracle_client::recorder::Kind;
use coracle_object::cron::Cron;
use coracle_object::cron::schedule;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;
use std::sync::Arc;

/// Events about a skipped run or an invalid schedule are only recorded for this long, not at every reconcile.
const EVENT_WINDOW: SignedDuration = SignedDuration::from_secs(10);

pub struct CronJobs {
    /// For schedules without a time zone.
    pub time_zone: TimeZone,
}

impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.cron_jobs.identify(key)
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::CronJob(diff) => diff.key().into_iter().collect(),
            Change::Job(diff) => diff.controllers(CronJob::KIND),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(cron_job) = state.cron_jobs.get(key) else {
            return plan;
        };
        let spec = &cron_job.spec;
        let children = Children::of(state, cron_job);
        let cron = Cron::parse_with_default_zone(
            &spec.schedule,
            spec.time_zone.as_deref(),
            &self.time_zone,
        );
        let status = children.status(cron.as_ref().ok(), now);
        write_status(cron_job, &children, &status, &mut plan);
        if let Some(at) = children.next_future_run(now) {
            clock::requeue_at(&mut plan, at, now);
        }
        if cron_job.metadata.deletion_timestamp.is_some() {
            return plan;
        }
        delete_old_jobs(cron_job, spec, &children, now, &mut plan);
        if spec.suspend == Some(true) {
            return plan;
        }
        if crate::backups::is_held(state, cron_job) {
            plan.requeue_in(crate::backups::HELD_RECHECK);
            return plan;
        }
        // Validation rejects invalid schedules and reports the reason.
        if let Ok(cron) = cron {
            let run = RunContext {
                world: state,
                cron_job,
                spec,
                children: &children,
                cron: &cron,
                now,
            };
            run.start(&status, &mut plan);
        }
        plan
    }
}

/// The concurrency policy: what to do if the previous run is still active.
fn concurrency_policy(cron_job: &CronJob) -> &str {
    let policy = cron_job.spec.concurrency_policy.as_deref();
    policy.unwrap_or("Allow")
}

fn write_status(
    cron_job: &CronJob,
    children: &Children<'_>,
    status: &CronJobStatus,
    plan: &mut Plan,
) {
    if cron_job.status.clone().unwrap_or_default() == *status {
        return;
    }
    plan.actions.push(Action::SetStatus {
        target: Target::of::<CronJob>(&cron_job.metadata),
        resource_version: cron_job.metadata.resource_version.clone(),
        status: json!(status),
    });
    plan.actions.extend(children.completion_events(status));
}

/// Deletes the oldest finished Jobs over the history limits.
fn delete_old_jobs(
    cron_job: &CronJob,
    spec: &CronJobSpec,
    children: &Children<'_>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let about = Target::of::<CronJob>(&cron_job.metadata);
    let limits = [
        ("Complete", spec.successful_jobs_history_limit.unwrap_or(3)),
        ("Failed", spec.failed_jobs_history_limit.unwrap_or(1)),
    ];
    for (end, limit) in limits {
        let finished = children.finished(end, now);
        let surplus = finished
            .len()
            .saturating_sub(usize::try_from(limit).unwrap_or(0));
        let old = finished.iter().take(surplus);
        plan.actions
            .extend(old.map(|job| children::delete(&about, job)));
    }
}

/// The inputs of the decision about a run.
struct RunContext<'a> {
    world: &'a ClusterState,
    cron_job: &'a CronJob,
    spec: &'a CronJobSpec,
    children: &'a Children<'a>,
    cron: &'a Cron,
    now: Timestamp,
}

impl RunContext<'_> {
    fn start(&self, status: &CronJobStatus, plan: &mut Plan) {
        let meta = &self.cron_job.metadata;
        let about = Target::of::<CronJob>(meta);
        let last = status.last_schedule_time.as_ref();
        let Some(since) = last.or(meta.creation_timestamp.as_ref()) else {
            return;
        };
        let resumed = crate::backups::resumed(self.cron_job);
        let resumed = resumed.filter(|at| !clock::is_ahead(*at, self.now));
        let since = resumed.map_or(since.0, |at| at.max(since.0));
        match schedule::next(self.cron, since, self.now) {
            Some(next) => clock::requeue_at(plan, next, self.now),
            None if self.is_recent() => {
                let message = format!("invalid schedule: {} never comes", self.spec.schedule);
                let event = Action::event(&about, Kind::Warning, "InvalidSchedule", message);
                plan.actions.push(event);
            }
            None => {}
        }
        let deadline = self.spec.starting_deadline_seconds;
        let earliest = deadline.map(|seconds| clock::after(self.now, seconds.saturating_neg()));
        let due = schedule::latest_due(self.cron, since, self.now);
        let Some(due) = due.filter(|due| earliest.is_none_or(|earliest| *due > earliest)) else {
            return;
        };
        let since = earliest.map_or(since, |earliest| since.max(earliest));
        let name = children::job_name(&about.name, due);
        let key = (about.namespace.clone(), name.clone());
        if self.world.jobs.get(&key).is_some() {
            // Another object has this name. A Job of ours would be in the status.
            return;
        }
        let active: Vec<&Arc<Job>> = self.children.active().collect();
        match concurrency_policy(self.cron_job) {
            "Forbid" if !active.is_empty() => {
                if self.now.duration_since(due) < EVENT_WINDOW {
                    let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
                    let event =
                        Action::event(&about, Kind::Normal, "JobAlreadyActive", message.to_owned());
                    plan.actions.push(event);
                }
                return;
            }
            "Replace" => {
                let ending = |job: &&&Arc<Job>| job.metadata.deletion_timestamp.is_none();
                let old = active.iter().filter(ending);
                plan.actions
                    .extend(old.map(|job| children::delete(&about, job)));
            }
            _ => {}
        }
        if schedule::are_many_missed(self.cron, since, due) {
            let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            let event = Action::event(
                &about,
                Kind::Warning,
                "TooManyMissedTimes",
                message.to_owned(),
            );
            plan.actions.push(event);
        }
        plan.actions.push(self.create(&about, name, due));
    }

    /// Whether the CronJob was just created, so that errors in it are reported.
    fn is_recent(&self) -> bool {
        let created = self.cron_job.metadata.creation_timestamp.as_ref();
        created.is_some_and(|at| self.now.duration_since(at.0) < EVENT_WINDOW)
    }

    fn create(&self, about: &Target, name: String, due: Timestamp) -> Action {
        let template = &self.spec.job_template;
        let own = template.metadata.clone().unwrap_or_default();
        let mut annotations = own.annotations.unwrap_or_default();
        annotations.insert(SCHEDULED_ANNOTATION.to_owned(), self.cron.format_time(due));
        let metadata = ObjectMeta {
            name: Some(name.clone()),
            namespace: Some(about.namespace.clone()),
            labels: own.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![owner_references::reference::<CronJob>(
                &self.cron_job.metadata,
            )]),
            ..ObjectMeta::default()
        };
        let done = format!("Created job {name}");
        let failed = format!("Error creating job: {ERROR}");
        Action::WithFollowUp {
            action: Box::new(Action::Create {
                target: Target::named::<Job>(&about.namespace, &name),
                object: json!({"metadata": metadata, "spec": template.spec}),
            }),
            on_success: vec![Action::event(about, Kind::Normal, "SuccessfulCreate", done)],
            on_failure: vec![Action::event(about, Kind::Warning, "FailedCreate", failed)],
        }
    }
}
