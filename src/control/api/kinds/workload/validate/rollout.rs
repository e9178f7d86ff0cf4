//! Validates the update strategies of Deployments and DaemonSets.

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use crate::kinds::int_or_percent::{at_most_100_percent, count_or_percent, is_zero};
use coracle_object::json_fields::{integer, present, text};
use serde_json::Value;

pub fn deployment(spec: &Value, errors: &mut Errors) {
    let deadline = &spec["progressDeadlineSeconds"];
    if deadline
        .as_i64()
        .is_some_and(|seconds| seconds <= integer(spec, "/minReadySeconds"))
    {
        let detail = "must be greater than minReadySeconds";
        let field = "spec.progressDeadlineSeconds";
        errors.push(FieldError::invalid(field, deadline, detail));
    }
    let at = "spec.strategy";
    let strategy = &spec["strategy"];
    match text(strategy, "/type") {
        "Recreate" => {
            if present(strategy, "/rollingUpdate") {
                let detail = "may not be specified when strategy `type` is 'Recreate'";
                errors.push(FieldError::forbidden(format!("{at}.rollingUpdate"), detail));
            }
        }
        "RollingUpdate" => {
            let update = &strategy["rollingUpdate"];
            let at = format!("{at}.rollingUpdate");
            let unavailable = &update["maxUnavailable"];
            validate_amounts(update, &at, errors);
            if is_zero(unavailable) && is_zero(&update["maxSurge"]) {
                let detail = "may not be 0 when `maxSurge` is 0";
                let field = format!("{at}.maxUnavailable");
                errors.push(FieldError::invalid(field, unavailable, detail));
            }
            at_most_100_percent(unavailable, &format!("{at}.maxUnavailable"), errors);
        }
        other => {
            errors.check_supported(format!("{at}.type"), other, &["Recreate", "RollingUpdate"]);
        }
    }
}

pub fn daemon_set(spec: &Value, errors: &mut Errors) {
    let strategy = &spec["updateStrategy"];
    match text(strategy, "/type") {
        "OnDelete" => {}
        "RollingUpdate" => {
            let update = &strategy["rollingUpdate"];
            let at = "spec.updateStrategy.rollingUpdate";
            validate_amounts(update, at, errors);
            for field in ["maxUnavailable", "maxSurge"] {
                at_most_100_percent(&update[field], &format!("{at}.{field}"), errors);
            }
            let (unavailable, surge) = (&update["maxUnavailable"], &update["maxSurge"]);
            match (is_zero(unavailable), is_zero(surge)) {
                (false, false) => {
                    let detail = "may not be set when maxUnavailable is non-zero";
                    let field = format!("{at}.maxSurge");
                    errors.push(FieldError::invalid(field, surge, detail));
                }
                (true, true) => {
                    let field = format!("{at}.maxUnavailable");
                    let detail = "cannot be 0 when maxSurge is 0";
                    errors.push(FieldError::required(field, detail));
                }
                _ => {}
            }
        }
        other => errors.check_supported(
            "spec.updateStrategy.type",
            other,
            &["RollingUpdate", "OnDelete"],
        ),
    }
}

fn validate_amounts(update: &Value, at: &str, errors: &mut Errors) {
    for field in ["maxUnavailable", "maxSurge"] {
        count_or_percent(&update[field], &format!("{at}.{field}"), errors);
    }
}
