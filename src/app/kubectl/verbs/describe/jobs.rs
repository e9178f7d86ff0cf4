//! Describes Jobs and CronJobs.

use super::page::{self, Page, date, labels, name_and_namespace, scalar, selector_line};
use super::workloads::template;
use coracle_object::json_fields::{at, boolean, integer, list, present, text};
use coracle_object::time;
use serde_json::Value;

/// Label, JSON pointer and unit of each field.
type Fields<'a> = &'a [(&'a str, &'a str, &'a str)];

fn write_fields(page: &mut Page, object: &Value, unset: Option<&str>, fields: Fields<'_>) {
    for (label, pointer, unit) in fields {
        match (object.pointer(pointer), unset) {
            (Some(value), _) if !value.is_null() => {
                page.field(0, label, &format!("{}{unit}", scalar(value)));
            }
            (_, Some(unset)) => page.field(0, label, unset),
            _ => {}
        }
    }
}

pub fn job(page: &mut Page, job: &Value) {
    name_and_namespace(page, job);
    page.field(0, "Selector", &selector_line(job));
    labels(page, job);
    page::controller(page, job);
    write_fields(page, job, None, &[("Parallelism", "/spec/parallelism", "")]);
    let unset = Some("<unset>");
    write_fields(
        page,
        job,
        unset,
        &[("Completions", "/spec/completions", "")],
    );
    let more = [
        ("Completion Mode", "/spec/completionMode", ""),
        ("Suspend", "/spec/suspend", ""),
        ("Backoff Limit", "/spec/backoffLimit", ""),
        (
            "TTL Seconds After Finished",
            "/spec/ttlSecondsAfterFinished",
            "",
        ),
    ];
    write_fields(page, job, None, &more);
    let (started, completed) = (
        text(job, "/status/startTime"),
        text(job, "/status/completionTime"),
    );
    for (label, time) in [("Start Time", started), ("Completed At", completed)] {
        if !time.is_empty() {
            page.field(0, label, &date(time));
        }
    }
    if let (Some(from), Some(to)) = (time::unix_seconds(started), time::unix_seconds(completed)) {
        page.field(
            0,
            "Duration",
            &time::human_duration(to.saturating_sub(from)),
        );
    }
    let deadline = (
        "Active Deadline Seconds",
        "/spec/activeDeadlineSeconds",
        "s",
    );
    write_fields(page, job, None, &[deadline]);
    let status = |field: &str| integer(job, &format!("/status/{field}"));
    let ready = if present(job, "/status/ready") {
        format!(" ({} Ready)", status("ready"))
    } else {
        String::new()
    };
    let counts = format!(
        "{} Active{ready} / {} Succeeded / {} Failed",
        status("active"),
        status("succeeded"),
        status("failed")
    );
    page.field(0, "Pods Statuses", &counts);
    if text(job, "/spec/completionMode") == "Indexed" {
        let indexes = text(job, "/status/completedIndexes");
        page.field(0, "Completed Indexes", page::or_none(indexes));
    }
    template(page, at(job, "/spec/template").unwrap_or_default());
}

pub fn cron_job(page: &mut Page, object: &Value) {
    page::identity(page, object);
    page.field(0, "Schedule", text(object, "/spec/schedule"));
    let policy = text(object, "/spec/concurrencyPolicy");
    page.field(0, "Concurrency Policy", policy);
    let suspended = if boolean(object, "/spec/suspend") {
        "True"
    } else {
        "False"
    };
    page.field(0, "Suspend", suspended);
    let unset = Some("<unset>");
    let limits = [
        (
            "Successful Job History Limit",
            "/spec/successfulJobsHistoryLimit",
            "",
        ),
        (
            "Failed Job History Limit",
            "/spec/failedJobsHistoryLimit",
            "",
        ),
        (
            "Starting Deadline Seconds",
            "/spec/startingDeadlineSeconds",
            "s",
        ),
    ];
    write_fields(page, object, unset, &limits);
    let job = at(object, "/spec/jobTemplate").unwrap_or_default();
    let selector = selector_line(job);
    page.field(
        0,
        "Selector",
        if selector.is_empty() {
            "<unset>"
        } else {
            &selector
        },
    );
    let counts = [
        ("Parallelism", "/spec/parallelism", ""),
        ("Completions", "/spec/completions", ""),
    ];
    write_fields(page, job, unset, &counts);
    let deadline = (
        "Active Deadline Seconds",
        "/spec/activeDeadlineSeconds",
        "s",
    );
    write_fields(page, job, None, &[deadline]);
    template(page, at(job, "/spec/template").unwrap_or_default());
    let last = date(text(object, "/status/lastScheduleTime"));
    page.field(0, "Last Schedule Time", &last);
    let active: Vec<&str> = list(object, "/status/active")
        .iter()
        .map(|job| text(job, "/name"))
        .collect();
    page.field(0, "Active Jobs", page::or_none(&active.join(", ")));
}
