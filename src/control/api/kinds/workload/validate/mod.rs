//! Validates workloads except their pod templates (upstream's `pkg/apis/{apps,batch,core}/validation`).

mod cron_job;
mod job;
mod job_policies;
pub mod job_status;
mod rollout;
mod stateful_set;
mod update;

pub use stateful_set::template_with_claims;
pub use update::validate_update;

use super::Workload;
use crate::kinds::errors::Errors;
use crate::kinds::{FieldError, metadata, selector};
use coracle_object::json_fields::{Fields, list, map, present, text};
use coracle_object::names;
use coracle_object::selector::LabelSelector;
use serde_json::{Value, json};

pub fn validate(kind: Workload, object: &Value) -> Vec<FieldError> {
    let name_rule = match kind {
        // Pod names start with it, and a pod's name becomes its hostname.
        Workload::StatefulSet => names::check_label,
        _ => names::check_subdomain,
    };
    let mut errors = Errors {
        list: metadata::validate(object, name_rule),
    };
    let spec = &object["spec"];
    match kind {
        Workload::PodTemplate => {}
        Workload::Revision => {
            if object["data"].is_null() {
                errors.push(FieldError::required("data", "data is mandatory"));
            }
            not_negative(object, "", &["revision"], &mut errors);
        }
        Workload::Job => job::validate(object, &mut errors),
        Workload::CronJob => cron_job::validate(spec, &mut errors),
        _ => validate_replicated(kind, spec, &mut errors),
    }
    errors.list
}

pub fn validate_create(kind: Workload, object: &Value) -> Vec<FieldError> {
    match kind {
        Workload::CronJob => cron_job::validate_name(object),
        _ => Vec::new(),
    }
}

/// Validates kinds that keep a number of pods running.
fn validate_replicated(kind: Workload, spec: &Value, errors: &mut Errors) {
    not_negative(
        spec,
        "spec.",
        &["replicas", "minReadySeconds", "progressDeadlineSeconds"],
        errors,
    );
    // A StatefulSet with a negative limit keeps all revisions.
    if kind != Workload::StatefulSet {
        not_negative(spec, "spec.", &["revisionHistoryLimit"], errors);
    }
    validate_selector(kind, spec, errors);
    match kind {
        Workload::Deployment => rollout::deployment(spec, errors),
        Workload::DaemonSet => rollout::daemon_set(spec, errors),
        Workload::StatefulSet => stateful_set::validate(spec, errors),
        _ => {}
    }
    let pod = spec.field(["template", "spec"]);
    let policy = text(pod, "/restartPolicy");
    if ["OnFailure", "Never"].contains(&policy) {
        errors.check_supported("spec.template.spec.restartPolicy", policy, &["Always"]);
    }
    if present(pod, "/activeDeadlineSeconds") {
        let owner = match kind {
            Workload::ReplicationController => "ReplicationController",
            Workload::DaemonSet => "DaemonSet",
            Workload::StatefulSet => "StatefulSet",
            _ => "ReplicaSet",
        };
        let detail = format!("activeDeadlineSeconds in {owner} is not Supported");
        let field = "spec.template.spec.activeDeadlineSeconds";
        errors.push(FieldError::forbidden(field, detail));
    }
}

/// Validates that numbers are not negative. `prefix` is empty or ends with a dot.
fn not_negative(object: &Value, prefix: &str, fields: &[&str], errors: &mut Errors) {
    for field in fields {
        if object[field].as_i64().is_some_and(|number| number < 0) {
            errors.check_range(format!("{prefix}{field}"), &object[field], 0..=i64::MAX);
        }
    }
}

/// The selector must not be empty and must match the template's labels.
fn validate_selector(kind: Workload, spec: &Value, errors: &mut Errors) {
    let given = &spec["selector"];
    let own = match kind {
        Workload::ReplicationController if map(spec, "/selector").is_empty() => {
            return errors.push(FieldError::required("spec.selector", ""));
        }
        Workload::ReplicationController => json!({"matchLabels": given}),
        _ if given.is_null() => {
            errors.push(FieldError::required("spec.selector", ""));
            given.clone()
        }
        _ => given.clone(),
    };
    selector::validate(&own, "spec.selector", errors);
    let nothing =
        map(&own, "/matchLabels").is_empty() && list(&own, "/matchExpressions").is_empty();
    if nothing && !given.is_null() {
        let whose = match kind {
            Workload::DaemonSet => "daemonset",
            Workload::StatefulSet => "statefulset",
            // Upstream also says "deployment" for ReplicaSets.
            _ => "deployment",
        };
        let detail = format!("empty selector is invalid for {whose}");
        errors.push(FieldError::invalid("spec.selector", given, detail));
    }
    // A missing selector matches nothing.
    let fits = |selector: LabelSelector| {
        !given.is_null() && (nothing || selector.matches_object(&spec["template"]))
    };
    if LabelSelector::from_json(&own).is_ok_and(|selector| !fits(selector)) {
        selector_mismatch(&spec["template"], errors);
    }
}

fn selector_mismatch(template: &Value, errors: &mut Errors) {
    errors.push(FieldError::invalid(
        "spec.template.metadata.labels",
        template.field(["metadata", "labels"]),
        "`selector` does not match template `labels`",
    ));
}

#[cfg(test)]
mod tests;
