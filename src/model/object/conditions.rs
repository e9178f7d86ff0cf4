//! Reads the conditions in the status of a JSON object.

use crate::json_fields::{list, text};
use serde_json::Value;

/// The object's condition of this type, or null.
pub fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    list(object, "/status/conditions")
        .iter()
        .find(|condition| text(condition, "/type") == kind)
        .unwrap_or(&Value::Null)
}

/// Whether the object has a condition of this type whose status is `True`.
pub fn has_condition(object: &Value, kind: &str) -> bool {
    list(object, "/status/conditions")
        .iter()
        .any(|condition| text(condition, "/type") == kind && text(condition, "/status") == "True")
}
