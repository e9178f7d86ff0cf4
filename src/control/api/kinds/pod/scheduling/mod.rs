//! Validates affinity, topology spread constraints, scheduling gates and host ports.
//!
//! Upstream's `validateAffinity`, `validateTopologySpreadConstraints`, `validateSchedulingGates` and
//! `checkHostPortConflicts`; and the handling of `matchLabelKeys` when a pod is created.

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use crate::kinds::fields::set_or_remove;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use coracle_object::names;
use coracle_object::selector::LabelSelector;
use serde_json::{Value, json};
use std::collections::HashSet;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const POLICIES: &[&str] = &["Honor", "Ignore"];

pub fn validate(pod: &Value, errors: &mut Errors) {
    let affinity = pod.field(["spec", "affinity"]);
    validate_node_affinity(
        &affinity["nodeAffinity"],
        "spec.affinity.nodeAffinity",
        errors,
    );
    for sort in ["podAffinity", "podAntiAffinity"] {
        validate_pod_affinity(&affinity[sort], &format!("spec.affinity.{sort}"), errors);
    }
    validate_spread_constraints(list(pod, "/spec/topologySpreadConstraints"), errors);
    validate_gates(pod, errors);
    validate_host_ports(pod, errors);
}

fn validate_node_affinity(affinity: &Value, at: &str, errors: &mut Errors) {
    if present(affinity, &format!("/{REQUIRED}")) {
        let at = format!("{at}.{REQUIRED}.nodeSelectorTerms");
        let terms = list(affinity, &format!("/{REQUIRED}/nodeSelectorTerms"));
        if terms.is_empty() {
            let detail = "must have at least one node selector term";
            errors.push(FieldError::required(&at, detail));
        }
        for (index, term) in terms.iter().enumerate() {
            validate_node_term(term, &format!("{at}[{index}]"), true, errors);
        }
    }
    for (index, preferred) in list(affinity, &format!("/{PREFERRED}")).iter().enumerate() {
        let at = format!("{at}.{PREFERRED}[{index}]");
        validate_weight(preferred, &at, errors);
        validate_node_term(
            &preferred["preference"],
            &format!("{at}.preference"),
            false,
            errors,
        );
    }
}

fn validate_weight(preferred: &Value, at: &str, errors: &mut Errors) {
    if !(1..=100).contains(&preferred["weight"].as_i64().unwrap_or_default()) {
        let detail = "must be in the range 1-100";
        errors.push(FieldError::invalid(
            format!("{at}.weight"),
            &preferred["weight"],
            detail,
        ));
    }
}

/// Upstream's `ValidateNodeSelectorTerm`.
/// Upstream checks the values of labels only if the term `is_required`.
pub fn validate_node_term(term: &Value, at: &str, is_required: bool, errors: &mut Errors) {
    for (index, requirement) in list(term, "/matchExpressions").iter().enumerate() {
        let at = format!("{at}.matchExpressions[{index}]");
        let values = list(requirement, "/values");
        let operator = text(requirement, "/operator");
        let values_at = format!("{at}.values");
        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let detail = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.push(FieldError::required(values_at, detail));
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.push(FieldError::forbidden(values_at, detail));
            }
            "Gt" | "Lt" if values.len() != 1 => {
                let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                errors.push(FieldError::required(values_at, detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            _ => {
                let detail = "not a valid selector operator";
                errors.push(FieldError::invalid(
                    format!("{at}.operator"),
                    &requirement["operator"],
                    detail,
                ));
            }
        }
        for (number, value) in values.iter().enumerate().filter(|_| is_required) {
            errors.check_optional(
                format!("{at}.values[{number}]"),
                value,
                names::check_label_value,
            );
        }
        let key = text(requirement, "/key");
        errors.check_rule(format!("{at}.key"), key, names::check_qualified);
    }
    for (index, requirement) in list(term, "/matchFields").iter().enumerate() {
        validate_node_field(requirement, &format!("{at}.matchFields[{index}]"), errors);
    }
}

/// Upstream's `ValidateNodeFieldSelectorRequirement`: only `metadata.name` is supported.
fn validate_node_field(requirement: &Value, at: &str, errors: &mut Errors) {
    let values = list(requirement, "/values");
    match text(requirement, "/operator") {
        "In" | "NotIn" if values.len() != 1 => {
            let detail =
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.push(FieldError::required(format!("{at}.values"), detail));
        }
        "In" | "NotIn" => {}
        _ => {
            let detail = "not a valid selector operator";
            errors.push(FieldError::invalid(
                format!("{at}.operator"),
                &requirement["operator"],
                detail,
            ));
        }
    }
    if text(requirement, "/key") != "metadata.name" {
        let detail = "not a valid field selector key";
        errors.push(FieldError::invalid(
            format!("{at}.key"),
            &requirement["key"],
            detail,
        ));
        return;
    }
    for (index, value) in values.iter().enumerate() {
        let name = value.as_str().unwrap_or_default();
        errors.check_rule(
            format!("{at}.values[{index}]"),
            name,
            names::check_subdomain,
        );
    }
}

fn validate_pod_affinity(affinity: &Value, at: &str, errors: &mut Errors) {
    for (index, term) in list(affinity, &format!("/{REQUIRED}")).iter().enumerate() {
        validate_pod_term(term, &format!("{at}.{REQUIRED}[{index}]"), errors);
    }
    for (index, preferred) in list(affinity, &format!("/{PREFERRED}")).iter().enumerate() {
        let at = format!("{at}.{PREFERRED}[{index}]");
        validate_weight(preferred, &at, errors);
        validate_pod_term(
            &preferred["podAffinityTerm"],
            &format!("{at}.podAffinityTerm"),
            errors,
        );
    }
}

fn validate_pod_term(term: &Value, at: &str, errors: &mut Errors) {
    for field in ["labelSelector", "namespaceSelector"] {
        validate_selector(&term[field], &format!("{at}.{field}"), errors);
    }
    for name in list(term, "/namespaces") {
        let name = name.as_str().unwrap_or_default();
        errors.check_rule(format!("{at}.namespace"), name, names::check_label);
    }
    validate_label_keys(term, at, errors);
    validate_topology_key(term, at, errors);
}

/// Validates a label selector by parsing it.
fn validate_selector(selector: &Value, at: &str, errors: &mut Errors) {
    if !selector.is_null()
        && let Err(detail) = LabelSelector::from_json(selector)
    {
        errors.push(FieldError::invalid(at, selector, detail));
    }
}

fn validate_topology_key(term: &Value, at: &str, errors: &mut Errors) {
    let key = text(term, "/topologyKey");
    let at = format!("{at}.topologyKey");
    if key.is_empty() {
        errors.push(FieldError::required(at, "can not be empty"));
    } else {
        errors.check_rule(at, key, names::check_qualified);
    }
}

/// Upstream's `validateMatchLabelKeysAndMismatchLabelKeys`. When the pod was created, each key added one requirement to
/// the selector. A second one for the same key means that the user also set it there.
fn validate_label_keys(term: &Value, at: &str, errors: &mut Errors) {
    let keys_of = |field: &str| {
        let keys = list(term, &format!("/{field}"));
        keys.iter().filter_map(Value::as_str).collect::<Vec<_>>()
    };
    let (match_keys, mismatch_keys) = (keys_of("matchLabelKeys"), keys_of("mismatchLabelKeys"));
    for (field, keys) in [
        ("matchLabelKeys", &match_keys),
        ("mismatchLabelKeys", &mismatch_keys),
    ] {
        if keys.is_empty() {
            continue;
        }
        if term["labelSelector"].is_null() {
            let detail = "must not be specified when labelSelector is not set";
            errors.push(FieldError::forbidden(format!("{at}.{field}"), detail));
        }
        for (index, key) in keys.iter().enumerate() {
            errors.check_rule(
                format!("{at}.{field}[{index}]"),
                key,
                names::check_qualified,
            );
        }
    }
    for (index, key) in match_keys.iter().enumerate() {
        let at = format!("{at}.matchLabelKeys[{index}]");
        if count_requirements(&term["labelSelector"], key) > 1 {
            let detail = "exists in both matchLabelKeys and labelSelector";
            errors.push(FieldError::invalid(&at, &(*key).into(), detail));
        }
        if mismatch_keys.contains(key) {
            let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
            errors.push(FieldError::invalid(&at, &(*key).into(), detail));
        }
    }
}

/// Number of requirements for a label in the selector.
fn count_requirements(selector: &Value, key: &str) -> usize {
    let expressions = list(selector, "/matchExpressions").iter();
    let written = expressions.filter(|e| text(e, "/key") == key).count();
    written + usize::from(map(selector, "/matchLabels").contains_key(key))
}

fn validate_spread_constraints(constraints: &[Value], errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (index, constraint) in constraints.iter().enumerate() {
        let at = format!("spec.topologySpreadConstraints[{index}]");
        if constraint["maxSkew"].as_i64().unwrap_or_default() <= 0 {
            let value = &constraint["maxSkew"];
            let detail = "must be greater than zero";
            errors.push(FieldError::invalid(format!("{at}.maxSkew"), value, detail));
        }
        if text(constraint, "/topologyKey").is_empty() {
            validate_topology_key(constraint, &at, errors);
        }
        let policy = text(constraint, "/whenUnsatisfiable");
        errors.check_supported(
            format!("{at}.whenUnsatisfiable"),
            policy,
            &["DoNotSchedule", "ScheduleAnyway"],
        );
        let pair = (text(constraint, "/topologyKey"), policy);
        if !seen.insert(pair) {
            let description = format!("{{{}, {}}}", pair.0, pair.1);
            let at = format!("{at}.{{topologyKey, whenUnsatisfiable}}");
            errors.push(FieldError::duplicate(at, &description.into()));
        }
        if present(constraint, "/minDomains") {
            let value = &constraint["minDomains"];
            let at = format!("{at}.minDomains");
            if value.as_i64().unwrap_or_default() <= 0 {
                errors.push(FieldError::invalid(&at, value, "must be greater than zero"));
            }
            if policy != "DoNotSchedule" {
                let detail = format!(
                    "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {policy}"
                );
                errors.push(FieldError::invalid(&at, value, detail));
            }
        }
        for field in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            if present(constraint, &format!("/{field}")) {
                let value = text(constraint, &format!("/{field}"));
                errors.check_supported(format!("{at}.{field}"), value, POLICIES);
            }
        }
        validate_selector(
            &constraint["labelSelector"],
            &format!("{at}.labelSelector"),
            errors,
        );
        validate_label_keys(constraint, &at, errors);
    }
}

fn validate_gates(pod: &Value, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (index, gate) in list(pod, "/spec/schedulingGates").iter().enumerate() {
        let name = text(gate, "/name");
        let at = format!("spec.schedulingGates[{index}]");
        errors.check_rule(&at, name, names::check_qualified);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(at, &name.into()));
        }
    }
    if !seen.is_empty() && !text(pod, "/spec/nodeName").is_empty() {
        let detail = "cannot be set until all schedulingGates have been cleared";
        errors.push(FieldError::forbidden("spec.nodeName", detail));
    }
}

/// Containers must not use the same host address, port and protocol.
fn validate_host_ports(pod: &Value, errors: &mut Errors) {
    for group in ["containers", "initContainers"] {
        let mut seen = HashSet::new();
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            // Init containers do not run at the same time.
            if group == "initContainers" {
                seen.clear();
            }
            for (number, port) in list(container, "/ports").iter().enumerate() {
                let host_port = port["hostPort"].as_i64().unwrap_or_default();
                if host_port == 0 {
                    continue;
                }
                let (address, protocol) = (text(port, "/hostIP"), text(port, "/protocol"));
                if !seen.insert((address, protocol, host_port)) {
                    let at = format!("spec.{group}[{index}].ports[{number}].hostPort");
                    let description = format!("{protocol}/{address}/{host_port}");
                    errors.push(FieldError::duplicate(at, &description.into()));
                }
            }
        }
    }
}

/// Pointers to the affinity terms and spread constraints that may have `matchLabelKeys`.
fn label_key_terms(pod: &Value) -> Vec<String> {
    let mut pointers = Vec::new();
    for sort in ["podAffinity", "podAntiAffinity"] {
        let at = format!("/spec/affinity/{sort}/{REQUIRED}");
        let count = list(pod, &at).len();
        pointers.extend((0..count).map(|index| format!("{at}/{index}")));
        let at = format!("/spec/affinity/{sort}/{PREFERRED}");
        let count = list(pod, &at).len();
        pointers.extend((0..count).map(|index| format!("{at}/{index}/podAffinityTerm")));
    }
    let at = "/spec/topologySpreadConstraints";
    let count = list(pod, at).len();
    pointers.extend((0..count).map(|index| format!("{at}/{index}")));
    pointers
}

/// Adds the requirements of `matchLabelKeys` and `mismatchLabelKeys` to the selectors of a new pod. They keep the pod's
/// current label values, even if its labels change later.
pub fn apply_match_label_keys(pod: &mut Value) {
    let labels = map(pod, "/metadata/labels").clone();
    for pointer in label_key_terms(pod) {
        let Some(term) = pod.pointer_mut(&pointer) else {
            continue;
        };
        if term["labelSelector"].is_null() {
            continue;
        }
        let mut more = Vec::new();
        for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
            for key in list(term, &format!("/{field}")) {
                let value = key.as_str().and_then(|key| labels.get(key));
                // Keys that the pod has no label for are ignored, as upstream.
                if let Some(value) = value {
                    more.push(json!({"key": key, "operator": operator, "values": [value]}));
                }
            }
        }
        if more.is_empty() {
            continue;
        }
        let mut all = list(term, "/labelSelector/matchExpressions").to_vec();
        all.extend(more);
        set_or_remove(
            term.field_mut("labelSelector"),
            "matchExpressions",
            all.into(),
        );
    }
}

/// The `PodScheduled` condition of a new pod with scheduling gates.
pub fn gated_condition(pod: &Value, now: &str) -> Option<Value> {
    present(pod, "/spec/schedulingGates/0").then(|| {
        json!({"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
            "lastProbeTime": null, "lastTransitionTime": now})
    })
}

/// Scheduling gates can only be removed. A pod that still had some can also get a stricter node selector and affinity.
/// Resets the fields that may change in `munged` to their old values.
pub fn validate_update(before: &Value, after: &Value, munged: &mut Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let old = list(before, "/schedulingGates");
    for gate in list(after, "/schedulingGates") {
        let name = text(gate, "/name");
        if !old.iter().any(|existing| text(existing, "/name") == name) {
            let detail =
                format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.push(FieldError::forbidden("spec.schedulingGates", detail));
        }
    }
    set_or_remove(munged, "schedulingGates", before["schedulingGates"].clone());
    if old.is_empty() {
        return errors;
    }
    let selector = |spec: &Value| map(spec, "/nodeSelector").clone();
    let (was, now) = (selector(before), selector(after));
    if was.iter().any(|(key, value)| now.get(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.push(FieldError::invalid(
            "spec.nodeSelector",
            &after["nodeSelector"],
            detail,
        ));
    }
    set_or_remove(munged, "nodeSelector", before["nodeSelector"].clone());
    validate_narrowed_affinity(before, after, &mut errors);
    let affinity = before.pointer("/affinity/nodeAffinity").cloned();
    if let Some(target) = munged.get_mut("affinity").filter(|a| a.is_object()) {
        set_or_remove(target, "nodeAffinity", affinity.unwrap_or_default());
    }
    // An affinity that differs only in its node affinity counts as unchanged.
    let bare = |value: &Value| {
        value
            .as_object()
            .is_none_or(|fields| fields.values().all(Value::is_null))
    };
    if bare(&munged["affinity"]) && bare(&before["affinity"]) {
        set_or_remove(munged, "affinity", before["affinity"].clone());
    }
    errors
}

/// Upstream's `validateNodeAffinityMutation`: the number of terms is fixed, and terms can only gain requirements.
fn validate_narrowed_affinity(before: &Value, after: &Value, errors: &mut Vec<FieldError>) {
    let terms = |spec: &Value| {
        let at = format!("/affinity/nodeAffinity/{REQUIRED}/nodeSelectorTerms");
        list(spec, &at).to_vec()
    };
    let at = format!("spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms");
    let (was, now) = (terms(before), terms(after));
    if was.is_empty() {
        return;
    }
    if was.len() != now.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        errors.push(FieldError::invalid(at, &now.into(), detail));
        return;
    }
    for (index, (was, now)) in was.iter().zip(&now).enumerate() {
        let only_added = ["/matchExpressions", "/matchFields"]
            .iter()
            .all(|part| list(now, part).starts_with(list(was, part)));
        if !only_added {
            let detail = "only additions are allowed (no mutations or deletions)";
            errors.push(FieldError::invalid(format!("{at}[{index}]"), now, detail));
        }
    }
}

#[cfg(test)]
mod tests;
