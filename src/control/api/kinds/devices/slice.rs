//! ResourceSlices: the devices that a driver offers.

use super::{
    ITEMS_MAX, check_attribute_name, check_pool, default_taint, exactly_one, items, items_mut,
    validate_taint,
};
use crate::kinds::errors::{Errors, IMMUTABLE};
use crate::kinds::{FieldError, Strategy, csi, metadata, pod};
use coracle_object::json_fields::{Fields, boolean, list, map, present, text};
use coracle_object::names;
use serde_json::Value;

const DEVICES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 64;
const TAINTS_MAX: usize = 16;
const COUNTER_SETS_MAX: usize = 8;
const BINDING_CONDITIONS_MAX: usize = 4;
const NODE_FIELDS: [&str; 3] = ["nodeName", "nodeSelector", "allNodes"];

pub struct ResourceSlice;

impl Strategy for ResourceSlice {
    fn default(&self, object: &mut Value) {
        for device in items_mut(object, "/spec/devices") {
            items_mut(device, "/taints").for_each(default_taint);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let spec = &object["spec"];
        csi::validate_driver_name(text(spec, "/driver"), "spec.driver".to_owned(), &mut errors);
        errors.check_required("spec.pool.name", text(spec, "/pool/name"), check_pool);
        errors.check_range(
            "spec.pool.generation",
            spec.field(["pool", "generation"]),
            0..=i64::MAX,
        );
        errors.check_range(
            "spec.pool.resourceSliceCount",
            spec.field(["pool", "resourceSliceCount"]),
            1..=i64::MAX,
        );
        exactly_one(
            spec,
            &[&NODE_FIELDS[..], &["perDeviceNodeSelection"]].concat(),
            "spec",
            &mut errors,
        );
        validate_nodes(spec, "spec", &mut errors);
        errors.check_unique("spec.devices", list(spec, "/devices"), "name");
        for (at, device) in items(spec, "devices", "spec", DEVICES_MAX, &mut errors) {
            validate_device(device, &at, &mut errors);
            if boolean(spec, "/perDeviceNodeSelection") {
                exactly_one(device, &NODE_FIELDS, &at, &mut errors);
                validate_nodes(device, &at, &mut errors);
            } else if NODE_FIELDS.iter().any(|field| !device[field].is_null()) {
                errors.push(FieldError::forbidden(
                    at,
                    "`nodeName`, `nodeSelector` and `allNodes` need `perDeviceNodeSelection`",
                ));
            }
        }
        errors.check_unique("spec.sharedCounters", list(spec, "/sharedCounters"), "name");
        for (at, set) in items(
            spec,
            "sharedCounters",
            "spec",
            COUNTER_SETS_MAX,
            &mut errors,
        ) {
            validate_counters(set, "name", &at, &mut errors);
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        for pointer in ["/spec/driver", "/spec/pool/name", "/spec/nodeName"] {
            if old.pointer(pointer) != object.pointer(pointer) {
                errors.push(FieldError::invalid(
                    pointer.trim_start_matches('/').replace('/', "."),
                    &text(object, pointer).into(),
                    IMMUTABLE,
                ));
            }
        }
        errors
    }
}

/// The nodes that reach the devices of a slice, or one device.
fn validate_nodes(owner: &Value, at: &str, errors: &mut Errors) {
    errors.check_optional(
        format!("{at}.nodeName"),
        &owner["nodeName"],
        names::check_subdomain,
    );
    for field in ["allNodes", "perDeviceNodeSelection"]
        .into_iter()
        .filter(|field| owner[field] == false)
    {
        errors.push(FieldError::invalid(
            format!("{at}.{field}"),
            &false.into(),
            "must be either unset or set to true",
        ));
    }
    let at = format!("{at}.nodeSelector.nodeSelectorTerms");
    match list(owner, "/nodeSelector/nodeSelectorTerms") {
        [term] => pod::validate_node_term(term, &format!("{at}[0]"), true, errors),
        _ if present(owner, "/nodeSelector") => errors.push(FieldError::invalid_hidden(
            at,
            "must have exactly one node selector term",
        )),
        _ => {}
    }
}

fn validate_device(device: &Value, at: &str, errors: &mut Errors) {
    errors.check_required(
        format!("{at}.name"),
        text(device, "/name"),
        names::check_label,
    );
    let (attributes, capacity) = (map(device, "/attributes"), map(device, "/capacity"));
    errors.check_count(at, attributes.len() + capacity.len(), ITEMS_MAX);
    for (name, attribute) in attributes {
        let at = format!("{at}.attributes[{name}]");
        errors.check_rule(&at, name, check_attribute_name);
        exactly_one(
            attribute,
            &["int", "bool", "string", "version"],
            &at,
            errors,
        );
        if text(attribute, "/string")
            .len()
            .max(text(attribute, "/version").len())
            > VALUE_BYTES_MAX
        {
            errors.push(FieldError::too_long(&at, VALUE_BYTES_MAX));
        }
        errors.check_optional(format!("{at}.version"), &attribute["version"], |version| {
            coracle_cel::is_semver(version)
                .then_some(())
                .ok_or_else(|| "must be a string compatible with semver.org spec 2.0.0".to_owned())
        });
    }
    for (name, amount) in capacity {
        errors.check_rule(format!("{at}.capacity[{name}]"), name, check_attribute_name);
        if present(amount, "/requestPolicy") && !boolean(device, "/allowMultipleAllocations") {
            errors.push(FieldError::forbidden(
                format!("{at}.capacity[{name}].requestPolicy"),
                "allowMultipleAllocations must be true",
            ));
        }
    }
    for (at, taint) in items(device, "taints", at, TAINTS_MAX, errors) {
        validate_taint(taint, &at, errors);
    }
    for (at, consumed) in items(device, "consumesCounters", at, COUNTER_SETS_MAX, errors) {
        validate_counters(consumed, "counterSet", &at, errors);
    }
    for field in ["bindingConditions", "bindingFailureConditions"] {
        for (at, name) in items(device, field, at, BINDING_CONDITIONS_MAX, errors) {
            errors.check_optional(at, name, names::check_qualified);
        }
    }
}

fn validate_counters(set: &Value, name_field: &str, at: &str, errors: &mut Errors) {
    errors.check_required(
        format!("{at}.{name_field}"),
        text(&set[name_field], ""),
        names::check_label,
    );
    let (at, counters) = (format!("{at}.counters"), map(set, "/counters"));
    if counters.is_empty() {
        errors.push(FieldError::required(&at, ""));
    }
    errors.check_count(&at, counters.len(), ITEMS_MAX);
    for name in counters.keys() {
        errors.check_rule(&at, name, names::check_label);
    }
}
