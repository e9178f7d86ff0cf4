//! The annotation in which `apply` records the applied object.

use crate::print::document;
use anyhow::Context;
use coracle_object::json_fields::{FieldsMut, at, map, text};
use serde_json::Value;

/// kubectl's annotation. Sharing it lets users mix kubectl and coracle.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The API's limit on the keys and values of an object's annotations.
const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;

/// Adds the last-applied annotation, byte for byte as kubectl writes it (compact, sorted keys, a final newline), so
/// that alternating between the two commands causes no changes.
pub fn with_last_applied(object: &Value) -> Result<Value, anyhow::Error> {
    let mut bare = object.clone();
    if let Some(annotations) = bare.field_mut(["metadata", "annotations"]).as_object_mut() {
        annotations.remove(LAST_APPLIED);
    }
    let mut recorded = bare.clone();
    // kubectl's record always has the annotations map, even if empty.
    if !at(&recorded, "/metadata/annotations")
        .unwrap_or_default()
        .is_object()
    {
        recorded.set(["metadata", "annotations"], serde_json::Map::new());
    }
    let text = serde_json::to_string(&document::sorted(&recorded))?;
    // These characters occur only in JSON strings; Go's encoder escapes them.
    let mut text = text
        .replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026");
    text.push('\n');
    let metadata = bare
        .field_mut("metadata")
        .as_object_mut()
        .context("metadata must be an object")?;
    let annotations = metadata
        .entry("annotations")
        .or_insert_with(|| Value::Object(serde_json::Map::new()));
    if annotations.is_null() {
        *annotations = Value::Object(serde_json::Map::new());
    }
    annotations
        .as_object_mut()
        .context("metadata.annotations must be an object")?
        .insert(LAST_APPLIED.to_owned(), Value::String(text));
    Ok(bare)
}

/// Whether the API accepts the object together with its last-applied annotation.
pub fn fits_annotations(object: &Value) -> Result<bool, anyhow::Error> {
    let annotated = with_last_applied(object)?;
    let annotations = map(&annotated, "/metadata/annotations").iter();
    let sizes = annotations.map(|(key, value)| key.len() + text(value, "").len());
    Ok(sizes.sum::<usize>() <= ANNOTATIONS_BYTES_MAX)
}

/// The last applied object; `None` if the annotation is missing or not JSON.
pub fn last_applied(current: &Value) -> Option<Value> {
    let text = at(current, "/metadata/annotations").unwrap_or_default()[LAST_APPLIED].as_str()?;
    serde_json::from_str(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn last_applied_annotation_omits_itself() {
        let object = json!({"kind": "Pod", "metadata": {"name": "a", "annotations": {LAST_APPLIED: "old", "b": "c"}}});
        let annotated = with_last_applied(&object).unwrap();
        assert_eq!(
            last_applied(&annotated),
            Some(json!({"kind": "Pod", "metadata": {"name": "a", "annotations": {"b": "c"}}}))
        );
        let text =
            with_last_applied(&json!({"kind": "A", "apiVersion": "v1", "metadata": {"name": "<"}}))
                .unwrap();
        assert_eq!(
            text["metadata"]["annotations"][LAST_APPLIED],
            "{\"apiVersion\":\"v1\",\"kind\":\"A\",\"metadata\":{\"annotations\":{},\"name\":\"\\u003c\"}}\n"
        );
        // Applying an object that already has the annotation changes nothing.
        assert_eq!(with_last_applied(&annotated).unwrap(), annotated);
        assert!(with_last_applied(&json!({"metadata": {"annotations": "x"}})).is_err());
    }
}
