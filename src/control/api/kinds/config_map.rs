//! ConfigMaps.

use super::errors::Errors;
use super::{FieldError, Strategy, metadata};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::{boolean, map};
use coracle_object::names;
use serde_json::Value;

/// Maximum total size of the values, 1 MiB (upstream's `MaxSecretSize`, which also applies to ConfigMaps).
pub const DATA_BYTES_MAX: usize = 1024 * 1024;

pub struct ConfigMap;

impl Strategy for ConfigMap {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let (data, binary) = (map(object, "/data"), map(object, "/binaryData"));
        let mut bytes = 0;
        for (key, value) in data {
            errors.check_rule(format!("data[{key}]"), key, names::check_data_key);
            if binary.contains_key(key) {
                let detail = "duplicate of key present in binaryData";
                errors.push(FieldError::invalid(
                    format!("data[{key}]"),
                    &key.as_str().into(),
                    detail,
                ));
            }
            bytes += value.as_str().unwrap_or_default().len();
        }
        bytes += validate_base64_map(object, "binaryData", &mut errors);
        if bytes > DATA_BYTES_MAX {
            errors.push(FieldError::too_long("", DATA_BYTES_MAX));
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        errors.extend(validate_immutable(old, object, &["data", "binaryData"]));
        errors
    }
}

/// Validates a map of base64 strings and returns the total size of its decoded values.
pub fn validate_base64_map(object: &Value, field: &str, errors: &mut Errors) -> usize {
    let mut bytes = 0;
    for (key, value) in map(object, &format!("/{field}")) {
        errors.check_rule(format!("{field}[{key}]"), key, names::check_data_key);
        match STANDARD.decode(value.as_str().unwrap_or_default()) {
            Ok(decoded) => bytes += decoded.len(),
            Err(problem) => {
                let detail = format!("must be base64: {problem}");
                // The value may be secret, so it is not in the message.
                errors.push(FieldError::invalid(
                    format!("{field}[{key}]"),
                    &"<omitted>".into(),
                    detail,
                ));
            }
        }
    }
    bytes
}

/// With `immutable: true`, neither `fields` nor `immutable` itself may change.
pub fn validate_immutable(old: &Value, object: &Value, fields: &[&str]) -> Vec<FieldError> {
    if !boolean(old, "/immutable") {
        return Vec::new();
    }
    let detail = "field is immutable when `immutable` is set";
    let mut errors = Vec::new();
    if !boolean(object, "/immutable") {
        errors.push(FieldError::forbidden("immutable", detail));
    }
    for field in fields {
        let pointer = format!("/{field}");
        if map(old, &pointer) != map(object, &pointer) {
            errors.push(FieldError::forbidden(*field, detail));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn data() {
        let errors = |more: Value| {
            let mut object = json!({"metadata": {"name": "a"}});
            json_patch::merge(&mut object, &more);
            ConfigMap
                .validate(&object)
                .into_iter()
                .map(|e| e.field)
                .collect::<Vec<_>>()
        };
        assert!(errors(json!({"data": {"a": "b"}, "binaryData": {"c": "AA=="}})).is_empty());
        assert_eq!(errors(json!({"data": {"a/b": ""}})), ["data[a/b]"]);
        assert_eq!(
            errors(json!({"data": {"a": ""}, "binaryData": {"a": ""}})),
            ["data[a]"]
        );
        assert_eq!(errors(json!({"binaryData": {"a": "?"}})), ["binaryData[a]"]);
        assert_eq!(
            errors(json!({"data": {"a": "x".repeat(DATA_BYTES_MAX + 1)}})),
            [""]
        );
    }

    #[test]
    fn immutable() {
        let old = json!({"metadata": {"name": "a"}, "immutable": true, "data": {"a": "b"}});
        assert_eq!(ConfigMap.validate_update(&old, &old), []);
        let errors = ConfigMap.validate_update(
            &old,
            &json!({"metadata": {"name": "a"}, "data": {"a": "c"}}),
        );
        assert_eq!(
            errors.iter().map(|e| e.field.as_str()).collect::<Vec<_>>(),
            ["immutable", "data"]
        );
    }
}
