//! Validates the statuses of built-in kinds. Those of Jobs and load balancers have files of their own.

use super::errors::Errors;
use super::{FieldError, addresses};
use coracle_object::json_fields::{Fields, integer, list, map, present, text};
use coracle_object::names;
use coracle_object::quantity::Quantity;
use serde_json::Value;

const REASON_BYTES_MAX: usize = 1024;
const MESSAGE_BYTES_MAX: usize = 32 * 1024;

/// Every number at the top of a status is a count or a generation.
pub fn counts(object: &Value) -> Errors {
    let mut errors = Errors::default();
    for (field, value) in map(object, "/status") {
        if value.is_i64() {
            errors.check_range(format!("status.{field}"), value, 0..=i64::MAX);
        }
    }
    errors
}

/// Deployments, ReplicaSets, StatefulSets and ReplicationControllers.
pub fn replicas(object: &Value) -> Errors {
    let (mut errors, status) = (counts(object), &object["status"]);
    for (part, whole) in [
        ("updatedReplicas", "replicas"),
        ("currentReplicas", "replicas"),
        ("fullyLabeledReplicas", "replicas"),
        ("readyReplicas", "replicas"),
        ("availableReplicas", "replicas"),
        ("availableReplicas", "readyReplicas"),
    ] {
        if integer(&status[part], "") > integer(&status[whole], "") {
            let whole = if whole == "replicas" {
                "status.replicas"
            } else {
                whole
            };
            errors.push(FieldError::invalid(
                format!("status.{part}"),
                &status[part],
                format!("cannot be greater than {whole}"),
            ));
        }
    }
    errors
}

/// Conditions of the common type, `metav1.Condition`.
pub fn conditions(conditions: &[Value], at: &str, errors: &mut Errors) {
    errors.check_unique(at, conditions, "type");
    for (index, condition) in conditions.iter().enumerate() {
        let at = format!("{at}[{index}]");
        errors.check_rule(
            format!("{at}.type"),
            text(condition, "/type"),
            names::check_qualified,
        );
        errors.check_supported(
            format!("{at}.status"),
            text(condition, "/status"),
            &["False", "True", "Unknown"],
        );
        if present(condition, "/observedGeneration") {
            errors.check_range(
                format!("{at}.observedGeneration"),
                &condition["observedGeneration"],
                0..=i64::MAX,
            );
        }
        if text(condition, "/lastTransitionTime").starts_with("0001-") {
            errors.push(FieldError::required(
                format!("{at}.lastTransitionTime"),
                "must be set",
            ));
        }
        errors.check_required(
            format!("{at}.reason"),
            text(condition, "/reason"),
            check_reason,
        );
        for (field, bytes_max) in [("reason", REASON_BYTES_MAX), ("message", MESSAGE_BYTES_MAX)] {
            if text(&condition[field], "").len() > bytes_max {
                errors.push(FieldError::too_long(format!("{at}.{field}"), bytes_max));
            }
        }
    }
}

/// For a status that has nothing else to check.
pub fn only_conditions(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    conditions(
        list(object, "/status/conditions"),
        "status.conditions",
        &mut errors,
    );
    errors.list
}

fn check_reason(reason: &str) -> Result<(), String> {
    let is_valid = reason.starts_with(|c: char| c.is_ascii_alphabetic())
        && !reason.ends_with([',', ':'])
        && reason
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c));
    is_valid.then_some(()).ok_or_else(|| "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'".to_owned())
}

/// Checks that the resources in these fields of the status are not negative.
pub fn amounts(object: &Value, fields: &[&str], errors: &mut Errors) {
    for field in fields {
        for (name, amount) in map(object.field(["status", *field]), "") {
            if Quantity::parse(text(amount, "")).is_ok_and(|amount| amount.nano < 0) {
                errors.push(FieldError::invalid(
                    format!("status.{field}[{name}]"),
                    amount,
                    "must be greater than or equal to 0",
                ));
            }
        }
    }
}

pub fn namespace(object: &Value) -> Vec<FieldError> {
    let (expected, when) = if present(object, "/metadata/deletionTimestamp") {
        ("Terminating", "not empty")
    } else {
        ("Active", "empty")
    };
    let phase = text(object, "/status/phase");
    let error = || {
        FieldError::invalid(
            "status.Phase",
            &phase.into(),
            format!("may only be '{expected}' if `deletionTimestamp` is {when}"),
        )
    };
    (phase != expected).then(error).into_iter().collect()
}

pub fn node(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    amounts(object, &["capacity", "allocatable"], &mut errors);
    errors.check_unique("status.addresses", list(object, "/status/addresses"), "");
    errors.list
}

pub fn pod(object: &Value) -> Vec<FieldError> {
    let (mut errors, status) = (counts(object), &object["status"]);
    for field in ["podIPs", "hostIPs"] {
        let all = list(&status[field], "");
        for (index, address) in all.iter().enumerate() {
            errors.check_rule(
                format!("status.{field}[{index}]"),
                text(address, "/ip"),
                addresses::check_ip,
            );
        }
        if addresses::repeats_a_family(all.iter().map(|address| text(address, "/ip"))) {
            errors.push(FieldError::invalid(
                format!("status.{field}"),
                &status[field],
                "may specify no more than one IP for each IP family",
            ));
        }
    }
    if present(status, "/hostIPs/0") && text(status, "/hostIPs/0/ip") != text(status, "/hostIP") {
        errors.push(FieldError::invalid(
            "status.hostIPs[0].ip",
            &text(status, "/hostIPs/0/ip").into(),
            "must be equal to `hostIP`",
        ));
    }
    errors.check_optional(
        "status.nominatedNodeName",
        &status["nominatedNodeName"],
        names::check_subdomain,
    );
    for (index, condition) in list(status, "/conditions").iter().enumerate() {
        errors.check_rule(
            format!("status.conditions[{index}].Type"),
            text(condition, "/type"),
            names::check_qualified,
        );
    }
    errors.list
}

pub fn claim(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    amounts(object, &["capacity", "allocatedResources"], &mut errors);
    for (name, state) in map(object, "/status/allocatedResourceStatuses") {
        let states = [
            "ControllerResizeInProgress",
            "ControllerResizeInfeasible",
            "NodeResizeInProgress",
            "NodeResizeInfeasible",
            "NodeResizePending",
        ];
        errors.check_supported(
            format!("status.allocatedResourceStatuses[{name}]"),
            text(state, ""),
            &states,
        );
    }
    errors.list
}
