//! Validates updates of workloads: immutable fields.

use super::Workload;
use crate::kinds::FieldError;
use crate::kinds::errors::IMMUTABLE;
use crate::kinds::fields::set_or_remove;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{boolean, integer, map, present, text};
use serde_json::Value;

/// Mutable fields of a StatefulSet, in the order of upstream's message.
const STATEFUL_SET_MUTABLE_FIELDS: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];
const STATEFUL_SET_IMMUTABLE: &str = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";

pub fn validate_update(kind: Workload, old: &Value, object: &Value) -> Vec<FieldError> {
    let (before, after) = (&old["spec"], &object["spec"]);
    match kind {
        Workload::Deployment | Workload::ReplicaSet | Workload::DaemonSet => {
            validate_immutable(before, after, &["selector"])
        }
        Workload::StatefulSet => stateful_set(before, after),
        Workload::Job => job(old, object),
        Workload::Revision if old["data"] != object["data"] => {
            vec![FieldError::invalid("data", &object["data"], IMMUTABLE)]
        }
        _ => Vec::new(),
    }
}

fn validate_immutable(before: &Value, after: &Value, fields: &[&str]) -> Vec<FieldError> {
    fields
        .iter()
        .filter(|field| before[**field] != after[**field])
        .map(|field| FieldError::invalid(format!("spec.{field}"), &after[*field], IMMUTABLE))
        .collect()
}

fn stateful_set(before: &Value, after: &Value) -> Vec<FieldError> {
    let fixed = |spec: &Value| -> Vec<(String, Value)> {
        let mut fields: Vec<(String, Value)> = map(spec, "")
            .iter()
            .filter(|(name, value)| {
                !STATEFUL_SET_MUTABLE_FIELDS.contains(&name.as_str()) && !value.is_null()
            })
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        fields.sort_by(|one, other| one.0.cmp(&other.0));
        fields
    };
    if fixed(before) == fixed(after) {
        return Vec::new();
    }
    vec![FieldError::forbidden("spec", STATEFUL_SET_IMMUTABLE)]
}

fn job(old: &Value, object: &Value) -> Vec<FieldError> {
    let (before, after) = (&old["spec"], &object["spec"]);
    let mut errors = Vec::new();
    let completions = &after["completions"];
    if before["completions"] != *completions {
        let detail = if text(after, "/completionMode") != "Indexed" {
            Some(IMMUTABLE)
        } else if !completions.is_null() && *completions != after["parallelism"] {
            Some("can only be modified in tandem with spec.parallelism")
        } else {
            None
        };
        errors.extend(
            detail.map(|detail| FieldError::invalid("spec.completions", completions, detail)),
        );
    }
    errors.extend(validate_immutable(before, after, &["selector"]));
    let (mut was, mut is) = (before["template"].clone(), after["template"].clone());
    let has_stopped = has_condition(old, "Suspended") && integer(old, "/status/active") == 0;
    if boolean(before, "/suspend") && (has_stopped || !present(old, "/status/startTime")) {
        // The suspended Job has no pods, so scheduling directives and resources can change.
        remove_scheduling_directives(&mut was);
        remove_scheduling_directives(&mut is);
    }
    if was != is {
        let template = &after["template"];
        errors.push(FieldError::invalid("spec.template", template, IMMUTABLE));
    }
    let policies = [
        "completionMode",
        "podFailurePolicy",
        "backoffLimitPerIndex",
        "managedBy",
        "successPolicy",
    ];
    errors.extend(validate_immutable(before, after, &policies));
    errors
}

/// Removes the fields that can change in the template of a suspended Job.
/// <https://kubernetes.io/docs/concepts/workloads/controllers/job/#mutable-scheduling-directives>
fn remove_scheduling_directives(template: &mut Value) {
    for (part, field) in [
        ("metadata", "labels"),
        ("metadata", "annotations"),
        ("spec", "nodeSelector"),
        ("spec", "tolerations"),
        ("spec", "schedulingGates"),
    ] {
        if let Some(part) = template.get_mut(part) {
            set_or_remove(part, field, Value::Null);
        }
    }
    for group in ["/spec/containers", "/spec/initContainers"] {
        for container in template
            .pointer_mut(group)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            set_or_remove(container, "resources", Value::Null);
        }
    }
    if let Some(affinity) = template.pointer_mut("/spec/affinity") {
        set_or_remove(affinity, "nodeAffinity", Value::Null);
    }
    // Treat an affinity without other rules like an absent one.
    let nothing = map(template, "/spec/affinity").is_empty();
    if let Some(spec) = template.get_mut("spec").filter(|_| nothing) {
        set_or_remove(spec, "affinity", Value::Null);
    }
    let nothing = map(template, "/metadata").is_empty();
    if nothing {
        set_or_remove(template, "metadata", Value::Null);
    }
}
