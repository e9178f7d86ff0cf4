//! The annotation in which `kubectl apply` keeps the last applied object, if the server does not do it.

use super::compare::Comparison;
use super::field_set::FieldSet;
use super::select::fields_of;
use crate::model::Type;
use coracle_object::footprint::decode_embedded;
use coracle_object::json_fields::Fields;
use serde_json::Value;

/// The manager for which the server considers the annotation and keeps it up to date: `kubectl apply --server-side`.
pub const MANAGER: &str = "kubectl";
const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Upstream's `TotalAnnotationSizeLimitB`.
const ANNOTATIONS_BYTES_MAX: usize = 256 * 1024;

/// The fields of the last applied object that still have the applied value.
pub fn fields(kind: Type<'_>, api_version: &str, object: &Value) -> Option<FieldSet> {
    let text = object
        .field(["metadata", "annotations", ANNOTATION])
        .as_str()?;
    let applied = decode_embedded(text)?;
    if applied.field("apiVersion") != api_version {
        return None;
    }
    let changes = Comparison::of(kind, &applied, object);
    let unchanged = fields_of(kind, &applied).difference(&changes.written());
    Some(unchanged.difference(&changes.removed))
}

/// Updates the annotation if the object has it.
pub fn renew(object: &mut Value, applied: &Value) {
    let mut applied = applied.clone();
    if let Some(annotations) = applied
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut)
    {
        annotations.shift_remove(ANNOTATION);
    }
    let annotations = object
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut);
    let Some(annotations) = annotations.filter(|annotations| annotations.contains_key(ANNOTATION))
    else {
        return;
    };
    applied.sort_all_objects();
    let text = format!("{applied}\n");
    let others = annotations.iter().filter(|(key, _)| *key != ANNOTATION);
    let bytes: usize = others
        .map(|(key, value)| key.len() + value.as_str().map_or(0, str::len))
        .sum();
    if bytes + ANNOTATION.len() + text.len() > ANNOTATIONS_BYTES_MAX {
        annotations.shift_remove(ANNOTATION);
    } else {
        annotations.insert(ANNOTATION.to_owned(), text.into());
    }
}
