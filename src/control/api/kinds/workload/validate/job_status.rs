//! Validates the status of a Job, which other controllers than ours may write (`spec.managedBy`).

use super::job_policies::count_indexes;
use crate::kinds::errors::Errors;
use crate::kinds::{FieldError, status};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{boolean, integer, present, text};
use serde_json::Value;

pub fn validate(job: &Value) -> Vec<FieldError> {
    let (mut errors, status) = (status::counts(job), &job["status"]);
    let (is_complete, is_failed) = (has_condition(job, "Complete"), has_condition(job, "Failed"));
    let is_finished = is_complete || is_failed;
    let (has_target, has_met) = (
        has_condition(job, "FailureTarget"),
        has_condition(job, "SuccessCriteriaMet"),
    );
    let (start, end) = (text(status, "/startTime"), text(status, "/completionTime"));
    let has_uncounted = present(status, "/uncountedTerminatedPods/succeeded/0")
        || present(status, "/uncountedTerminatedPods/failed/0");
    for (is_wrong, field, detail) in [
        (
            is_complete && is_failed,
            "conditions",
            "cannot set Complete=True and Failed=true conditions",
        ),
        (
            is_complete && has_target,
            "conditions",
            "cannot set Complete=True and FailureTarget=true conditions",
        ),
        (
            has_met && (is_failed || has_target),
            "conditions",
            "cannot set SuccessCriteriaMet=True and Failed=true or FailureTarget=true conditions",
        ),
        (
            is_failed && !has_target,
            "conditions",
            "cannot set Failed=True condition without the FailureTarget=true condition",
        ),
        (
            is_complete && !has_met,
            "conditions",
            "cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
        ),
        (
            !end.is_empty() && !is_complete,
            "completionTime",
            "cannot set completionTime when there is no Complete=True condition",
        ),
        (
            end.is_empty() && is_complete,
            "completionTime",
            "completionTime is required for Complete jobs",
        ),
        (
            start.is_empty() && is_finished && !boolean(job, "/spec/suspend"),
            "startTime",
            "startTime is required for finished job",
        ),
        (
            is_finished && integer(status, "/active") > 0,
            "active",
            "active>0 is invalid for finished job",
        ),
        (
            is_finished && integer(status, "/terminating") > 0,
            "terminating",
            "terminating>0 is invalid for finished job",
        ),
        (
            is_finished && has_uncounted,
            "uncountedTerminatedPods",
            "uncountedTerminatedPods needs to be empty for finished job",
        ),
        (
            integer(status, "/ready") > integer(status, "/active"),
            "ready",
            "cannot set more ready pods than active",
        ),
        (
            present(status, "/completedIndexes") && text(job, "/spec/completionMode") != "Indexed",
            "completedIndexes",
            "cannot set non-empty completedIndexes when non-indexed completion mode",
        ),
        (
            present(status, "/failedIndexes") && !present(job, "/spec/backoffLimitPerIndex"),
            "failedIndexes",
            "cannot set non-null failedIndexes when backoffLimitPerIndex is null",
        ),
    ] {
        if is_wrong {
            errors.push(FieldError::invalid_hidden(
                format!("status.{field}"),
                detail,
            ));
        }
    }
    for field in ["completedIndexes", "failedIndexes"] {
        if let Err(why) = count_indexes(text(&status[field], ""), integer(job, "/spec/completions"))
        {
            errors.push(FieldError::invalid(
                format!("status.{field}"),
                &status[field],
                format!("error parsing {field}: {why}"),
            ));
        }
    }
    errors.list
}

/// What has ended stays ended, and what was counted stays counted.
pub fn validate_change(old: &Value, job: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    for condition in ["Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"] {
        if has_condition(old, condition) && !has_condition(job, condition) {
            errors.push(FieldError::invalid_hidden(
                "status.conditions",
                &format!("cannot disable the terminal {condition}=True condition"),
            ));
        }
    }
    let (before, after) = (&old["status"], &job["status"]);
    // An indexed Job forgets the indexes that it no longer has.
    let is_elastic = text(job, "/spec/completionMode") == "Indexed";
    for field in ["failed", "succeeded"] {
        if integer(&after[field], "") < integer(&before[field], "")
            && !(is_elastic && field == "succeeded")
        {
            errors.push(FieldError::invalid(
                format!("status.{field}"),
                &after[field],
                format!("cannot decrease the {field} counter"),
            ));
        }
    }
    if present(before, "/completionTime") && before["completionTime"] != after["completionTime"] {
        errors.push(FieldError::invalid(
            "status.completionTime",
            &after["completionTime"],
            "field is immutable",
        ));
    }
    errors.list
}
