//! The two versions of an object as YAML, with the values of Secrets masked.

use crate::print::document;
use coracle_object::json_fields::{self, FieldsMut};
use serde_json::{Map, Value};

/// YAML of both versions; empty if the object does not exist.
pub fn texts(
    live: &Value,
    merged: &Value,
    managed_fields: bool,
) -> Result<(String, String), anyhow::Error> {
    let (mut live, mut merged) = (live.clone(), merged.clone());
    if json_fields::text(&live, "/kind") == "Secret"
        || json_fields::text(&merged, "/kind") == "Secret"
    {
        for field in ["data", "stringData"] {
            mask(&mut live, &mut merged, field);
        }
    }
    for object in [&mut live, &mut merged] {
        remove_last_applied(object);
    }
    let text = |object: Value| {
        if object.is_null() {
            return Ok(String::new());
        }
        document::yaml(&if managed_fields {
            object
        } else {
            document::without_managed_fields(object)
        })
    };
    Ok((text(live)?, text(merged)?))
}

/// An apply always changes this annotation, and it repeats all values, those of Secrets too.
fn remove_last_applied(object: &mut Value) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
        return;
    };
    if let Some(annotations) = metadata
        .get_mut("annotations")
        .and_then(Value::as_object_mut)
    {
        annotations.shift_remove("kubectl.kubernetes.io/last-applied-configuration");
        if annotations.is_empty() {
            metadata.shift_remove("annotations");
        }
    }
}

/// Replaces values by stars, with a different mask if they differ; same as kubectl.
fn mask(live: &mut Value, merged: &mut Value, field: &str) {
    let map = |object: &Value| object[field].as_object().cloned().unwrap_or_default();
    let (before, after) = (map(live), map(merged));
    let hidden = |own: &Map<String, Value>, other: &Map<String, Value>, note: &str| {
        let pairs = own.iter().map(|(key, value)| {
            let changed = other.get(key).is_some_and(|other| other != value);
            let stars = if changed {
                format!("*** ({note})")
            } else {
                "***".to_owned()
            };
            (key.clone(), Value::String(stars))
        });
        Value::Object(pairs.collect())
    };
    if !before.is_empty() {
        live.set(field, hidden(&before, &after, "before"));
    }
    if !after.is_empty() {
        merged.set(field, hidden(&after, &before, "after"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_last_applied_annotation_is_no_difference() {
        let annotation = json!({"kubectl.kubernetes.io/last-applied-configuration": "{}"});
        let live = json!({"kind": "Service", "metadata": {"name": "a"}});
        let merged =
            json!({"kind": "Service", "metadata": {"name": "a", "annotations": annotation}});
        let (before, after) = texts(&live, &merged, false).unwrap();
        assert_eq!(before, after);
    }

    #[test]
    fn secret_values_are_masked() {
        let live = json!({"kind": "Secret", "data": {"a": "b25l", "b": "c2FtZQ=="}});
        let merged = json!({"kind": "Secret", "data": {"a": "dHdv", "b": "c2FtZQ==", "c": "bmV3"}});
        let (before, after) = texts(&live, &merged, false).unwrap();
        for secret in ["b25l", "dHdv", "c2FtZQ", "bmV3"] {
            assert!(!before.contains(secret) && !after.contains(secret));
        }
        assert!(before.contains("*** (before)") && after.contains("*** (after)"));
        let (before, after) = texts(&Value::Null, &merged, false).unwrap();
        assert!(before.is_empty() && !after.contains("dHdv"));
    }

    #[test]
    fn other_objects_are_shown_in_full() {
        let object =
            json!({"kind": "ConfigMap", "metadata": {"managedFields": []}, "data": {"a": "b"}});
        let (text, _) = texts(&object, &object, false).unwrap();
        assert_eq!(text, "data:\n  a: b\nkind: ConfigMap\nmetadata: {}\n");
    }
}
