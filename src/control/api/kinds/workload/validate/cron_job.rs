//! Validates CronJobs.

use super::{job, not_negative};
use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::cron::{Cron, CronError};
use coracle_object::json_fields::{Fields, boolean, present, text};
use serde_json::Value;

/// A Job's name has at most 63 bytes, and the controller appends 11 to the CronJob's name.
const NAME_BYTES_MAX: usize = 63 - 11;

/// Validates the name of a new CronJob; existing objects keep theirs.
pub fn validate_name(object: &Value) -> Vec<FieldError> {
    let name = text(object, "/metadata/name");
    if name.len() <= NAME_BYTES_MAX {
        return Vec::new();
    }
    let detail = format!("must be no more than {NAME_BYTES_MAX} bytes");
    vec![FieldError::invalid("metadata.name", &name.into(), detail)]
}

pub fn validate(spec: &Value, errors: &mut Errors) {
    validate_schedule(spec, errors);
    validate_time_zone(spec, errors);
    let counts = [
        "startingDeadlineSeconds",
        "successfulJobsHistoryLimit",
        "failedJobsHistoryLimit",
    ];
    not_negative(spec, "spec.", &counts, errors);
    errors.check_supported(
        "spec.concurrencyPolicy",
        text(spec, "/concurrencyPolicy"),
        &["Allow", "Forbid", "Replace"],
    );
    let at = "spec.jobTemplate.spec";
    let own = spec.field(["jobTemplate", "spec"]);
    job::validate_spec(own, at, errors);
    if present(own, "/selector") {
        let detail = "`selector` will be auto-generated";
        errors.push(FieldError::invalid(
            format!("{at}.selector"),
            &own["selector"],
            detail,
        ));
    }
    if boolean(own, "/manualSelector") {
        let field = format!("{at}.manualSelector");
        errors.push(FieldError::not_supported(field, "true", &["nil", "false"]));
    }
}

fn validate_schedule(spec: &Value, errors: &mut Errors) {
    let schedule = text(spec, "/schedule");
    let field = "spec.schedule";
    if schedule.is_empty() {
        errors.push(FieldError::required(field, ""));
    } else if schedule.contains("TZ") {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        errors.push(FieldError::invalid(field, &schedule.into(), detail));
    } else if let Err(problem) = Cron::parse(schedule, None) {
        let mut detail = problem.to_string();
        if let CronError::FieldCount(_) = problem {
            let fields: Vec<&str> = schedule.split_whitespace().collect();
            detail = format!("{detail}: [{}]", fields.join(" "));
        }
        errors.push(FieldError::invalid(field, &schedule.into(), detail));
    }
}

fn validate_time_zone(spec: &Value, errors: &mut Errors) {
    let Some(zone) = spec["timeZone"].as_str() else {
        return;
    };
    let problem = if zone.is_empty() {
        "timeZone must be nil or non-empty string".to_owned()
    } else if zone.eq_ignore_ascii_case("Local") {
        "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"
            .to_owned()
    } else {
        match Cron::parse("* * * * *", Some(zone)) {
            // Go finds a zone only by its exact spelling.
            Ok(_)
                if jiff::tz::TimeZone::get(zone)
                    .is_ok_and(|found| found.iana_name().is_some_and(|name| name != zone)) =>
            {
                format!("unknown time zone {zone}")
            }
            Ok(_) => return,
            Err(problem) => problem.to_string(),
        }
    };
    errors.push(FieldError::invalid("spec.timeZone", &zone.into(), problem));
}
