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

use super::action::{Action, ERROR, NAME, Plan, Target};
use super::clock;
use super::cluster_state::{Change, ClusterState, Key, ObjectId};
use super::owner_references;
use super::runner::Controller;
use children::Children;
pub(crate) use children::SCHEDULED_ANNOTATION;
use coracle_client::recorder::Kind;
use coracle_object::cron::Cron;
use coracle_object::cron::schedule;
use coracle_object::json_fields::{FieldsMut, text};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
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
        let Some(packed) = state.cron_jobs.get(key) else {
            return plan;
        };
        let cron_job = &match packed.unpack() {
            Ok(cron_job) => cron_job,
            Err(error) => {
                return Plan::undecodable(&Target::of::<CronJob>(&packed.metadata), &error);
            }
        };
        let spec = &cron_job.spec;
        let children = Children::of(state, cron_job);
        let cron = self.cron(cron_job);
        let status = children.status(cron.as_ref(), now);
        write_status(cron_job, &children, &status, &mut plan);
        if let Some(at) = children.next_future_run(now) {
            clock::requeue_at(&mut plan, at, now);
        }
        if cron_job.metadata.deletion_timestamp.is_some() {
            return plan;
        }
        delete_old_jobs(state, cron_job, &children, now, &mut plan);
        if spec.suspend == Some(true) {
            return plan;
        }
        // Validation rejects invalid schedules and reports the reason.
        if let Some(cron) = cron {
            let run = RunContext {
                world: state,
                cron_job,
                spec,
                children: &children,
                cron: &cron,
                now,
            };
            let due = run.due(&status, &mut plan);
            if let Some(due) = due.filter(|_| !crate::backups::takes_turns(cron_job)) {
                run.start(&due, &mut plan);
            }
        }
        plan
    }
}

impl CronJobs {
    fn cron(&self, cron_job: &CronJob) -> Option<Cron> {
        let spec = &cron_job.spec;
        let zone = spec.time_zone.as_deref();
        let cron = Cron::parse_with_default_zone(&spec.schedule, zone, &self.time_zone).ok()?;
        if crate::backups::is_schedule(cron_job) {
            return Some(cron.despite_daylight_saving());
        }
        Some(cron)
    }

    /// The first scheduled time after the last run. It is in the past if a run is due.
    pub(crate) fn next_time(
        &self,
        state: &ClusterState,
        cron_job: &CronJob,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let cron = self.cron(cron_job)?;
        let status = Children::of(state, cron_job).status(Some(&cron), now);
        cron.next(counted_from(cron_job, &status, now)?)
    }

    /// The Job of the run that is due.
    pub(crate) fn due_job(
        &self,
        state: &ClusterState,
        cron_job: &CronJob,
        now: Timestamp,
    ) -> Option<Value> {
        let cron = self.cron(cron_job)?;
        let children = Children::of(state, cron_job);
        let run = RunContext {
            world: state,
            cron_job,
            spec: &cron_job.spec,
            children: &children,
            cron: &cron,
            now,
        };
        let due = run.due(&children.status(Some(&cron), now), &mut Plan::default())?;
        Some(run.job(&due))
    }
}

/// The time after which runs are due.
fn counted_from(cron_job: &CronJob, status: &CronJobStatus, now: Timestamp) -> Option<Timestamp> {
    let last = status.last_schedule_time.as_ref();
    let since = last.or(cron_job.metadata.creation_timestamp.as_ref())?.0;
    let resumed = crate::backups::resumed(cron_job);
    let resumed = resumed.filter(|at| !clock::is_ahead(*at, now));
    Some(resumed.map_or(since, |at| at.max(since)))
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
    state: &ClusterState,
    cron_job: &CronJob,
    children: &Children<'_>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let spec = &cron_job.spec;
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
        let old = old.filter(|job| !crate::backups::awaits_record(state, cron_job, job));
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

/// A run that has no Job yet.
struct DueRun {
    /// Later runs than this were missed.
    since: Timestamp,
    time: Timestamp,
    job_name: String,
}

impl RunContext<'_> {
    fn due(&self, status: &CronJobStatus, plan: &mut Plan) -> Option<DueRun> {
        let meta = &self.cron_job.metadata;
        let about = Target::of::<CronJob>(meta);
        let since = counted_from(self.cron_job, status, self.now)?;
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
        let due = due.filter(|due| earliest.is_none_or(|earliest| *due > earliest))?;
        let since = earliest.map_or(since, |earliest| since.max(earliest));
        let name = children::job_name(&about.name, due);
        let key = (about.namespace.clone(), name.clone());
        // Another object may have this name. A Job of ours would be in the status.
        self.world.jobs.get(&key).is_none().then_some(DueRun {
            since,
            time: due,
            job_name: name,
        })
    }

    fn start(&self, due: &DueRun, plan: &mut Plan) {
        let about = Target::of::<CronJob>(&self.cron_job.metadata);
        let active: Vec<&Arc<Job>> = self.children.active().collect();
        match concurrency_policy(self.cron_job) {
            "Forbid" if !active.is_empty() => {
                if self.now.duration_since(due.time) < EVENT_WINDOW {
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
        if schedule::are_many_missed(self.cron, due.since, due.time) {
            let message = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            let event = Action::event(
                &about,
                Kind::Warning,
                "TooManyMissedTimes",
                message.to_owned(),
            );
            plan.actions.push(event);
        }
        plan.actions
            .push(create_job(self.cron_job, self.job(due), None));
    }

    /// Whether the CronJob was just created, so that errors in it are reported.
    fn is_recent(&self) -> bool {
        let created = self.cron_job.metadata.creation_timestamp.as_ref();
        created.is_some_and(|at| self.now.duration_since(at.0) < EVENT_WINDOW)
    }

    fn job(&self, due: &DueRun) -> Value {
        let mut job = job_from_template(self.cron_job, Some(&due.job_name));
        let time = self.cron.format_time(due.time);
        job.set(["metadata", "annotations", SCHEDULED_ANNOTATION], time);
        job
    }
}

/// Without a name, the API generates one.
pub(crate) fn job_from_template(cron_job: &CronJob, name: Option<&str>) -> Value {
    let template = &cron_job.spec.job_template;
    let own = template.metadata.clone().unwrap_or_default();
    let prefix = cron_job.metadata.name.as_ref().filter(|_| name.is_none());
    let metadata = ObjectMeta {
        name: name.map(str::to_owned),
        generate_name: prefix.map(|prefix| format!("{prefix}-")),
        namespace: cron_job.metadata.namespace.clone(),
        labels: own.labels,
        annotations: own.annotations,
        owner_references: Some(vec![owner_references::reference::<CronJob>(
            &cron_job.metadata,
        )]),
        ..ObjectMeta::default()
    };
    json!({"metadata": metadata, "spec": template.spec})
}

/// `if_refused` runs after the event about the refusal.
pub(crate) fn create_job(cron_job: &CronJob, job: Value, if_refused: Option<Action>) -> Action {
    let about = Target::of::<CronJob>(&cron_job.metadata);
    let name = text(&job, "/metadata/name").to_owned();
    let done = format!("Created job {}", if name.is_empty() { NAME } else { &name });
    let failed = format!("Error creating job: {ERROR}");
    let failure = Action::event(&about, Kind::Warning, "FailedCreate", failed);

    Action::WithFollowUp {
        action: Box::new(Action::Create {
            target: Target::named::<Job>(&about.namespace, &name),
            object: job,
        }),
        on_success: vec![Action::event(
            &about,
            Kind::Normal,
            "SuccessfulCreate",
            done,
        )],
        on_failure: std::iter::once(failure).chain(if_refused).collect(),
    }
}
