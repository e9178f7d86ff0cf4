//! Validates `metadata`. Only the rule for the name depends on the kind.

use super::FieldError;
use super::errors::{Errors, IMMUTABLE};
use coracle_object::json_fields::{Fields, list, map, text};
use coracle_object::names;
use serde_json::Value;

/// Upstream's `TotalAnnotationSizeLimitB`.
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;

/// Validates the name with `name_rule`, and labels, annotations, finalizers and owner references.
pub fn validate(object: &Value, name_rule: fn(&str) -> Result<(), String>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let (name, prefix) = (
        text(object, "/metadata/name"),
        text(object, "/metadata/generateName"),
    );
    if name.is_empty() {
        if prefix.is_empty() {
            errors.push(FieldError::required(
                "metadata.name",
                "name or generateName is required",
            ));
        }
    } else {
        errors.check_rule("metadata.name", name, name_rule);
    }
    for (key, value) in map(object, "/metadata/labels") {
        errors.check_rule("metadata.labels", key, names::check_qualified);
        errors.check_rule(
            "metadata.labels",
            value.as_str().unwrap_or_default(),
            names::check_label_value,
        );
    }
    let mut annotations_bytes = 0;
    for (key, value) in map(object, "/metadata/annotations") {
        annotations_bytes += key.len() + value.as_str().unwrap_or_default().len();
        errors.check_rule(
            "metadata.annotations",
            &key.to_lowercase(),
            names::check_qualified,
        );
    }
    if annotations_bytes > ANNOTATIONS_BYTES_MAX {
        errors.push(FieldError::too_long(
            "metadata.annotations",
            ANNOTATIONS_BYTES_MAX,
        ));
    }
    for finalizer in list(object, "/metadata/finalizers") {
        let finalizer = finalizer.as_str().unwrap_or_default();
        errors.check_rule("metadata.finalizers", finalizer, names::check_qualified);
    }
    let mut controllers = 0;
    for owner in list(object, "/metadata/ownerReferences") {
        for part in ["apiVersion", "kind", "name", "uid"] {
            if owner[part].as_str().unwrap_or_default().is_empty() {
                let field = format!("metadata.ownerReferences.{part}");
                let name = if part == "apiVersion" {
                    "version"
                } else {
                    part
                };
                let detail = format!("{name} must not be empty");
                errors.push(FieldError::invalid(field, &"".into(), detail));
            }
        }
        let version = text(owner, "/apiVersion");
        if version.matches('/').count() > 1 || version.ends_with('/') {
            errors.push(FieldError::invalid(
                "metadata.ownerReferences.apiVersion",
                &version.into(),
                "version must not be empty",
            ));
        }
        if (version, text(owner, "/kind")) == ("v1", "Event") {
            errors.push(FieldError::invalid(
                "metadata.ownerReferences",
                owner,
                "/v1, Kind=Event is disallowed from being an owner",
            ));
        }
        controllers += usize::from(owner["controller"] == true);
    }
    if controllers > 1 {
        errors.push(FieldError::invalid(
            "metadata.ownerReferences",
            object.field(["metadata", "ownerReferences"]),
            "Only one reference can have Controller set to true",
        ));
    }
    errors.list
}

/// Built-in kinds take only upstream's own finalizers without a domain.
pub fn validate_finalizers(object: &Value, pointer: &str) -> Vec<FieldError> {
    let at = pointer.trim_start_matches('/').replace('/', ".");
    let all = list(object, pointer);
    let mut errors = Errors::default();
    for (index, finalizer) in all.iter().enumerate() {
        let name = finalizer.as_str().unwrap_or_default();
        if !name.contains('/') && !matches!(name, "kubernetes" | "orphan" | "foregroundDeletion") {
            errors.push(FieldError::invalid(
                format!("{at}[{index}]"),
                finalizer,
                "name is neither a standard finalizer name nor is it fully qualified",
            ));
        }
    }
    if all.contains(&"orphan".into()) && all.contains(&"foregroundDeletion".into()) {
        errors.push(FieldError::invalid(
            at,
            &all.into(),
            "finalizer orphan and foregroundDeletion cannot be both set",
        ));
    }
    errors.list
}

/// For kinds whose `spec` cannot change.
pub fn validate_fixed_spec(old: &Value, object: &Value) -> Vec<FieldError> {
    let mut errors = validate_update(old, object);
    if old["spec"] != object["spec"] {
        errors.push(FieldError::invalid("spec", &object["spec"], IMMUTABLE));
    }
    errors
}

/// Fields that identify an object are immutable.
pub fn validate_update(old: &Value, object: &Value) -> Vec<FieldError> {
    ["name", "namespace", "uid", "creationTimestamp"]
        .into_iter()
        .filter(|part| {
            let (before, after) = (
                old.field(["metadata", *part]),
                object.field(["metadata", *part]),
            );
            // A field that is absent in an update is unchanged; the registry fills it in.
            !after.is_null() && before != after
        })
        .map(|part| {
            FieldError::invalid(
                format!("metadata.{part}"),
                object.field(["metadata", part]),
                IMMUTABLE,
            )
        })
        .collect()
}
