//! Prints objects as YAML or JSON, with sorted keys like kubectl.

use coracle_object::json_fields;
pub use coracle_object::yaml::sorted;
use serde_json::Value;
use std::fmt::Write;

/// Formats `value` as YAML, with a final newline.
pub fn yaml(value: &Value) -> Result<String, anyhow::Error> {
    Ok(coracle_object::yaml::write(value)?)
}

/// Formats `value` as indented JSON, with a final newline.
pub fn json(value: &Value) -> Result<String, anyhow::Error> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    serde::Serialize::serialize(&sorted(value), &mut serializer)?;
    bytes.push(b'\n');
    let text = String::from_utf8(bytes)?;
    // JSON allows these control characters in strings, but a terminal would interpret them.
    if !text.contains(is_c1_control) {
        return Ok(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for one in text.chars() {
        if is_c1_control(one) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(one));
        } else {
            escaped.push(one);
        }
    }
    Ok(escaped)
}

fn is_c1_control(one: char) -> bool {
    matches!(one, '\u{7f}'..='\u{9f}')
}

/// Drops `metadata.managedFields` of an object, or of the items of a `List`.
pub fn without_managed_fields(mut object: Value) -> Value {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    if json_fields::text(&object, "/kind") == "List"
        && let Some(items) = object.get_mut("items").and_then(Value::as_array_mut)
    {
        for item in items {
            *item = without_managed_fields(item.take());
        }
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn yaml_reads_back_and_is_sorted() {
        let long = "word ".repeat(40);
        let object = json!({
            "kind": "ConfigMap", "apiVersion": "v1",
            "data": {"script": "a\nb\n", "yes": "yes", "number": "010", "long": long, "empty": ""},
            "items": [{"b": 1, "a": [true, null, 1.5]}, {}], "none": {}
        });
        let text = yaml(&object).unwrap();
        assert!(text.starts_with("apiVersion: v1\ndata:\n"), "{text}");
        assert!(text.contains("script: |"), "{text}");
        let back: Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(back, object);
    }

    #[test]
    fn documents_escape_themselves() {
        let object = json!({"a": "\u{1b}[31m\r\n\u{7f}\u{9b}b\r\n", "b": "x\ry"});
        for text in [yaml(&object).unwrap(), json(&object).unwrap()] {
            assert_eq!(crate::print::escape::escape(&text), text);
            let back: Value = serde_saphyr::from_str(&text).unwrap();
            assert_eq!(back, object, "{text}");
        }
    }

    #[test]
    fn managed_fields_are_dropped_from_objects_and_lists() {
        let object = json!({"metadata": {"name": "a", "managedFields": []}});
        let bare = json!({"metadata": {"name": "a"}});
        assert_eq!(without_managed_fields(object.clone()), bare);
        let list = json!({"kind": "List", "items": [object]});
        assert_eq!(without_managed_fields(list)["items"], json!([bare]));
    }

    #[test]
    fn json_is_sorted() {
        assert_eq!(
            json(&json!({"b": 1, "a": {}})).unwrap(),
            "{\n    \"a\": {},\n    \"b\": 1\n}\n"
        );
    }
}
