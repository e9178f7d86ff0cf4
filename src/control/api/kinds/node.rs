//! Nodes.

use super::errors::Errors;
use super::fields::{keep_all_but_status, set_default, set_or_remove};
use super::{FieldError, Strategy, addresses, metadata};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_object::names;
use coracle_records::compose::{NODE_FEATURE, RUNS_COMPOSE};
use serde_json::{Value, json};

fn taint_identity(taint: &Value) -> (&str, &str) {
    (text(taint, "/key"), text(taint, "/effect"))
}

pub struct Node;

impl Strategy for Node {
    fn default(&self, object: &mut Value) {
        set_default(object, "spec", json!({}));
        let spec = object.field_mut("spec");
        set_or_remove(spec, "configSource", Value::Null);
        // The older field wins if the two disagree.
        match (
            text(spec, "/podCIDR").to_owned(),
            text(spec, "/podCIDRs/0").to_owned(),
        ) {
            (one, first) if one == first => {}
            (one, first) if one.is_empty() => spec.set("podCIDR", first),
            (one, _) => spec.set("podCIDRs", json!([one])),
        }
    }

    /// Keeps pods away until the node controller has seen the node ready.
    fn prepare_create(&self, object: &mut Value) {
        let taint = json!({"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"});
        let is_ready = has_condition(object, "Ready");
        let mut taints = list(object, "/spec/taints").to_vec();
        if !is_ready
            && !taints
                .iter()
                .any(|one| taint_identity(one) == taint_identity(&taint))
        {
            taints.push(taint);
            object.set(["spec", "taints"], taints);
        }
    }

    /// A downgraded node does not know the label that its newer version has set.
    fn prepare_status_update(&self, old: &Value, object: &mut Value) {
        keep_all_but_status(old, object);

        let runs_compose = |node: &Value| {
            list(node, "/status/declaredFeatures")
                .iter()
                .any(|feature| feature == NODE_FEATURE)
        };
        let is_downgraded = runs_compose(old) && !runs_compose(object);
        if is_downgraded && let Some(labels) = object.pointer_mut("/metadata/labels") {
            set_or_remove(labels, RUNS_COMPOSE, Value::Null);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let mut seen = std::collections::HashSet::new();
        for (index, taint) in list(object, "/spec/taints").iter().enumerate() {
            let at = format!("spec.taints[{index}]");
            if !seen.insert(taint_identity(taint)) {
                errors.push(FieldError::duplicate(&at, taint));
            }
            errors.check_rule(
                format!("{at}.key"),
                text(taint, "/key"),
                names::check_qualified,
            );
            errors.check_rule(
                format!("{at}.value"),
                text(taint, "/value"),
                names::check_label_value,
            );
            let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
            errors.check_supported(format!("{at}.effect"), text(taint, "/effect"), &effects);
        }
        let networks = list(object, "/spec/podCIDRs");
        for (index, network) in networks.iter().enumerate() {
            errors.check_optional(
                format!("spec.podCIDRs[{index}]"),
                network,
                addresses::check_cidr,
            );
        }
        if addresses::repeats_a_family(networks.iter().filter_map(Value::as_str)) {
            errors.push(FieldError::invalid(
                "spec.podCIDRs",
                &networks.into(),
                "may specify no more than one CIDR for each IP family",
            ));
        }
        errors.list.extend(super::status::node(object));
        errors.list
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        super::status::node(object)
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        for field in ["podCIDR", "podCIDRs", "providerID"] {
            let before = old.field(["spec", field]);
            let is_set = match before {
                Value::String(text) => !text.is_empty(),
                Value::Array(items) => !items.is_empty(),
                _ => false,
            };
            if is_set && *before != *object.field(["spec", field]) {
                errors.push(FieldError::forbidden(
                    format!("spec.{field}"),
                    "node updates may not change this field once it is set",
                ));
            }
        }
        errors
    }
}
