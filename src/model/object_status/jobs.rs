//! Rules for Jobs and CronJobs.

use crate::ages::{age, since_edit, span};
use crate::workload::{refusal, waiting_for_pods};
use crate::{Assessment, Context, LONG_STEP_SECONDS, STEP_SECONDS};
use coracle_object::conditions::{condition, has_condition};
use coracle_object::cron::{Cron, local_time_zone};
use coracle_object::json_fields::{boolean, integer, list, present, text};
use jiff::Timestamp;
use serde_json::Value;

/// The default `backoffLimit`. A Job may allow more retries, but that many are no accident.
pub const RETRIES_MAX: i64 = 6;
/// Time for a Job without a deadline in which none of its pods starts or ends.
const RUN_SECONDS_MAX: i64 = 24 * 3600;
/// Bounds of the time for which a run may outlast the start of the next.
const OVERRUN_SECONDS_MIN: i64 = 2 * STEP_SECONDS;
const OVERRUN_SECONDS_MAX: i64 = 6 * 3600;
/// The controller creates a Job, and notes its end, within this time.
const REACTION_SECONDS: i64 = 10;

pub fn job(job: &Value, context: &Context<'_>, now: i64) -> Assessment {
    if has_condition(job, "Failed") {
        let reason = text(condition(job, "Failed"), "/reason");
        return Assessment::failed_for_good(format!("it has failed ({reason})"));
    }
    if has_condition(job, "Complete") || boolean(job, "/spec/suspend") {
        return Assessment::current();
    }
    if let Some(failed) = refusal(job) {
        return failed;
    }

    let failures = integer(job, "/status/failed");
    if failures > RETRIES_MAX && integer(job, "/status/succeeded") == 0 {
        return Assessment::failed(format!(
            "{failures} of its pods have failed, and none has succeeded"
        ));
    }

    let (message, limit) = if integer(job, "/status/active") > 0 {
        (
            "it is still running",
            integer(job, "/spec/activeDeadlineSeconds").max(RUN_SECONDS_MAX),
        )
    } else if failures > 0 {
        ("it waits for its next try", LONG_STEP_SECONDS)
    } else {
        ("it has no running pod", STEP_SECONDS)
    };
    waiting_for_pods(job, message.to_owned(), limit, context, now)
}

/// A CronJob is current while its runs begin and end in time. Its Jobs are judged on their own.
pub fn cron_job(cron_job: &Value, context: &Context<'_>, now: i64) -> Assessment {
    if boolean(cron_job, "/spec/suspend") {
        return Assessment::current();
    }

    let zone = cron_job.pointer("/spec/timeZone").and_then(Value::as_str);
    let default_zone = local_time_zone::host_time_zone();
    let Ok(cron) =
        Cron::parse_with_default_zone(text(cron_job, "/spec/schedule"), zone, &default_zone)
    else {
        return Assessment::failed_for_good("its schedule is invalid");
    };

    let schedule = Schedule {
        cron,
        cron_job,
        context,
        now,
    };
    let is_running = !list(cron_job, "/status/active").is_empty();
    if is_running && schedule.has_hung_run() {
        // A first run, such as a full backup, may be much longer than the later ones. Its Job has a limit of its own.
        Assessment {
            is_minor: !present(cron_job, "/status/lastSuccessfulTime")
                && text(cron_job, "/spec/concurrencyPolicy") == "Forbid"
                && !schedule.hides_failed_run(is_running),
            ..Assessment::failed("a run has not ended, although later ones were due")
        }
    } else if !is_running && schedule.has_missed_run() {
        Assessment::failed("a scheduled run has not begun")
    } else if schedule.hides_failed_run(is_running) {
        Assessment::failed("its last run has not succeeded")
    } else {
        Assessment::current()
    }
}

struct Schedule<'a> {
    cron: Cron,
    cron_job: &'a Value,
    context: &'a Context<'a>,
    now: i64,
}

impl Schedule<'_> {
    /// The age of the first scheduled time after a moment of this age. It is negative if that time is still to come.
    fn next_due(&self, age: i64) -> Option<i64> {
        let then = Timestamp::from_second(self.now.checked_sub(age)?).ok()?;
        Some(self.now - self.cron.next(then)?.as_second())
    }

    /// Seconds since this time of the status, but only those in which the present schedule could be kept.
    fn since(&self, pointer: &str) -> i64 {
        age(self.cron_job, pointer, self.now)
            .min(since_edit(self.cron_job, self.now))
            .min(self.context.uptime_seconds.unwrap_or(i64::MAX))
    }

    fn has_missed_run(&self) -> bool {
        // A long run may have made it skip the next one.
        let idle = self
            .since("/status/lastScheduleTime")
            .min(self.since("/status/lastSuccessfulTime"));
        self.next_due(idle).is_some_and(|late| late > STEP_SECONDS)
    }

    fn has_hung_run(&self) -> bool {
        let pods = self.context.pods.filter(|pods| pods.excused == 0);
        let Some(quiet) = pods.and_then(|pods| pods.quiet_seconds) else {
            return false;
        };
        let Some(late) = self.next_due(quiet) else {
            return false;
        };

        let period = self.next_due(late).map_or(i64::MAX, |next| late - next);
        let overrun = period.clamp(OVERRUN_SECONDS_MIN, OVERRUN_SECONDS_MAX);
        let durations = (self.context.jobs.iter())
            .filter_map(|job| span(job, "/status/startTime", "/status/completionTime"));
        let usual = durations.max().unwrap_or(0);
        let allowed = integer(
            self.cron_job,
            "/spec/jobTemplate/spec/activeDeadlineSeconds",
        );
        late > overrun && quiet > allowed.max(2 * usual)
    }

    /// Some settings delete a Job that has not succeeded before anybody sees it.
    fn hides_failed_run(&self, is_running: bool) -> bool {
        let cron_job = self.cron_job;
        let history = "/spec/failedJobsHistoryLimit";
        let deletes_failures = (present(cron_job, history) && integer(cron_job, history) == 0)
            || integer(cron_job, "/spec/jobTemplate/spec/ttlSecondsAfterFinished")
                >= REACTION_SECONDS;
        let last_start = age(cron_job, "/status/lastScheduleTime", self.now);
        if !is_running {
            return deletes_failures
                && last_start < age(cron_job, "/status/lastSuccessfulTime", self.now);
        }

        // The run before the present one counts.
        let replaces = text(cron_job, "/spec/concurrencyPolicy") == "Replace";
        let is_alone = list(cron_job, "/status/active").len() == 1;
        let first_due = self.next_due(self.since("/status/lastSuccessfulTime"));
        (replaces || deletes_failures)
            && is_alone
            && first_due.is_some_and(|due| due > last_start.saturating_add(STEP_SECONDS))
    }
}
