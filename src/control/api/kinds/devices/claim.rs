//! ResourceClaims and their templates: the devices that pods ask for, and those that they got.

use super::{
    ITEMS_MAX, check_attribute_name, check_pool, exactly_one, items, items_mut, validate_config,
    validate_selectors,
};
use crate::kinds::errors::{Errors, IMMUTABLE};
use crate::kinds::fields::{keep_all_but_status, keep_metadata, set_default, set_or_remove};
use crate::kinds::{FieldError, Strategy, Subresource, csi, metadata, pod, status};
use coracle_object::json_fields::{Fields, FieldsMut, integer, list, map, present, text};
use coracle_object::names;
use serde_json::{Value, json};

const ALTERNATIVES_MAX: usize = 8;
const TOLERATIONS_MAX: usize = 16;
const CONSUMERS_MAX: usize = 256;

pub struct ResourceClaim;

impl Strategy for ResourceClaim {
    fn default(&self, object: &mut Value) {
        default_spec(object.field_mut("spec"));
    }

    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({}));
    }

    /// Finalizers may change, so that an allocation and its protection are one write.
    fn prepare_status_update(&self, old: &Value, object: &mut Value) {
        keep_all_but_status(old, object);
        for field in ["labels", "annotations", "ownerReferences"] {
            keep_metadata(old, object, field);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        validate_spec(&object["spec"], "spec", &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_fixed_spec(old, object)
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        let (mut errors, own) = (Errors::default(), &object["status"]);
        errors.check_unique("status.reservedFor", list(own, "/reservedFor"), "uid");
        for (at, consumer) in items(own, "reservedFor", "status", CONSUMERS_MAX, &mut errors) {
            for field in ["resource", "name", "uid"] {
                errors.check_required(format!("{at}.{field}"), text(&consumer[field], ""), |_| {
                    Ok(())
                });
            }
        }
        if present(own, "/reservedFor") && !present(own, "/allocation") {
            errors.push(FieldError::forbidden(
                "status.reservedFor",
                "may not be specified when `allocated` is not set",
            ));
        }
        let allocated = own.field(["allocation", "devices"]);
        for (at, result) in items(
            allocated,
            "results",
            "status.allocation.devices",
            ITEMS_MAX,
            &mut errors,
        ) {
            validate_reference(
                &object["spec"],
                &result["request"],
                format!("{at}.request"),
                &mut errors,
            );
            csi::validate_driver_name(text(result, "/driver"), format!("{at}.driver"), &mut errors);
            errors.check_required(format!("{at}.pool"), text(result, "/pool"), check_pool);
            errors.check_required(
                format!("{at}.device"),
                text(result, "/device"),
                names::check_label,
            );
        }
        for (at, device) in items(own, "devices", "status", ITEMS_MAX, &mut errors) {
            let is_same = |result: &Value| {
                ["driver", "pool", "device", "shareID"]
                    .iter()
                    .all(|field| result[field] == device[field])
            };
            if !list(allocated, "/results").iter().any(is_same) {
                errors.push(FieldError::invalid(
                    &at,
                    &device["device"],
                    "must be an allocated device in the claim",
                ));
            }
            status::conditions(
                list(device, "/conditions"),
                &format!("{at}.conditions"),
                &mut errors,
            );
        }
        errors.list
    }

    fn validate_subresource_update(
        &self,
        _: Subresource,
        old: &Value,
        object: &Value,
    ) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let [before, after] = [old, object].map(|claim| claim.field(["status", "allocation"]));
        if !before.is_null() && !after.is_null() && before != after {
            errors.push(FieldError::invalid("status.allocation", after, IMMUTABLE));
        }
        let had = list(old, "/status/reservedFor");
        if present(old, "/metadata/deletionTimestamp")
            && list(object, "/status/reservedFor")
                .iter()
                .any(|one| !had.contains(one))
        {
            errors.push(FieldError::forbidden(
                "status.reservedFor",
                "new entries may not be added while `deletionTimestamp` is set",
            ));
        }
        errors
    }
}

pub struct ResourceClaimTemplate;

impl Strategy for ResourceClaimTemplate {
    fn default(&self, object: &mut Value) {
        default_spec(object.field_mut(["spec", "spec"]));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        pod::validate_claim_metadata(object.field(["spec", "metadata"]), "spec", &mut errors);
        validate_spec(object.field(["spec", "spec"]), "spec.spec", &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_fixed_spec(old, object)
    }
}

fn default_spec(spec: &mut Value) {
    let complete = |wanted: &mut Value| {
        set_default(wanted, "allocationMode", "ExactCount");
        if wanted["allocationMode"] == "ExactCount" {
            set_default(wanted, "count", 1);
        }
        items_mut(wanted, "/tolerations")
            .for_each(|toleration| set_default(toleration, "operator", "Equal"));
    };
    for request in items_mut(spec, "/devices/requests") {
        request.get_mut("exactly").into_iter().for_each(complete);
        items_mut(request, "/firstAvailable").for_each(complete);
    }
}

fn validate_spec(spec: &Value, at: &str, errors: &mut Errors) {
    let (at, devices) = (format!("{at}.devices"), &spec["devices"]);
    errors.check_unique(
        &format!("{at}.requests"),
        list(devices, "/requests"),
        "name",
    );
    for (at, request) in items(devices, "requests", &at, ITEMS_MAX, errors) {
        errors.check_required(
            format!("{at}.name"),
            text(request, "/name"),
            names::check_label,
        );
        exactly_one(request, &["exactly", "firstAvailable"], &at, errors);
        if present(request, "/exactly") {
            validate_wanted(&request["exactly"], &format!("{at}.exactly"), errors);
        }
        errors.check_unique(
            &format!("{at}.firstAvailable"),
            list(request, "/firstAvailable"),
            "name",
        );
        for (at, alternative) in items(request, "firstAvailable", &at, ALTERNATIVES_MAX, errors) {
            errors.check_required(
                format!("{at}.name"),
                text(alternative, "/name"),
                names::check_label,
            );
            validate_wanted(alternative, &at, errors);
        }
    }
    validate_config(devices, &at, errors);
    let constraints = items(devices, "constraints", &at, ITEMS_MAX, errors);
    for (at, constraint) in &constraints {
        exactly_one(
            constraint,
            &["matchAttribute", "distinctAttribute"],
            at,
            errors,
        );
        for field in ["matchAttribute", "distinctAttribute"] {
            errors.check_optional(format!("{at}.{field}"), &constraint[field], |name| {
                if name.contains('/') {
                    check_attribute_name(name)
                } else {
                    Err("must include a domain".to_owned())
                }
            });
        }
    }
    for (at, owner) in constraints.into_iter().chain(items(
        devices,
        "config",
        &at,
        ITEMS_MAX,
        &mut Errors::default(),
    )) {
        for (at, name) in items(owner, "requests", &at, ITEMS_MAX, errors) {
            validate_reference(spec, name, at, errors);
        }
    }
}

/// A request's `exactly`, or one of its alternatives.
fn validate_wanted(wanted: &Value, at: &str, errors: &mut Errors) {
    errors.check_required(
        format!("{at}.deviceClassName"),
        text(wanted, "/deviceClassName"),
        names::check_subdomain,
    );
    validate_selectors(wanted, at, errors);
    let mode = text(wanted, "/allocationMode");
    errors.check_supported(format!("{at}.allocationMode"), mode, &["All", "ExactCount"]);
    match (mode, integer(wanted, "/count")) {
        ("All", 0) | ("ExactCount", 1..) => {}
        (_, count) => errors.push(FieldError::invalid(
            format!("{at}.count"),
            &count.into(),
            "must be greater than zero, and absent if allocationMode is 'All'",
        )),
    }
    for (at, toleration) in items(wanted, "tolerations", at, TOLERATIONS_MAX, errors) {
        errors.check_optional(
            format!("{at}.key"),
            &toleration["key"],
            names::check_qualified,
        );
        errors.check_supported(
            format!("{at}.operator"),
            text(toleration, "/operator"),
            &["Equal", "Exists"],
        );
        errors.check_supported(
            format!("{at}.effect"),
            text(toleration, "/effect"),
            &["", "NoExecute", "NoSchedule", "None"],
        );
    }
    for name in map(wanted, "/capacity/requests").keys() {
        errors.check_rule(
            format!("{at}.capacity.requests"),
            name,
            check_attribute_name,
        );
    }
}

/// `request`, or `request/alternative`.
fn validate_reference(spec: &Value, name: &Value, at: String, errors: &mut Errors) {
    let (request, alternative) = text(name, "")
        .split_once('/')
        .map_or((text(name, ""), None), |(one, other)| (one, Some(other)));
    let found = list(spec, "/devices/requests")
        .iter()
        .find(|one| one["name"] == request);
    if !found.is_some_and(|found| {
        alternative.is_none_or(|name| {
            list(found, "/firstAvailable")
                .iter()
                .any(|one| one["name"] == name)
        })
    }) {
        errors.push(FieldError::invalid(at, name, "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'"));
    }
}
