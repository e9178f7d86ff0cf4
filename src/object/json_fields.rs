//! Reads fields of JSON objects by pointer. A missing field, or one of another type, reads as empty.

use serde_json::{Map, Value};
use std::borrow::Cow;
use std::sync::LazyLock;

/// Maximum nesting depth of an object. The JSON decoder stops at 128, and lists and watch events put an object two
/// levels deeper, so servers and clients with that limit can read it back.
pub const DEPTH_MAX: usize = 120;

static EMPTY: LazyLock<Map<String, Value>> = LazyLock::new(Map::new);

/// Up to this many fields, comparing their names is faster than hashing one.
const SCANNED_FIELDS_MAX: usize = 24;

/// The value at `pointer`: like [`Value::pointer`], which allocates twice and hashes once for each level.
pub fn at<'a>(object: &'a Value, pointer: &str) -> Option<&'a Value> {
    if pointer.is_empty() {
        return Some(object);
    }
    if pointer.as_bytes().contains(&b'~') {
        return object.pointer(pointer);
    }
    let mut names = pointer
        .as_bytes()
        .strip_prefix(b"/")?
        .split(|byte| *byte == b'/');
    names.try_fold(object, |value, name| match value {
        Value::Object(fields) if fields.len() <= SCANNED_FIELDS_MAX => {
            let mut fields = fields.iter();
            fields.find_map(|(known, value)| (known.as_bytes() == name).then_some(value))
        }
        Value::Object(fields) => fields.get(std::str::from_utf8(name).ok()?),
        Value::Array(items) => items.get(std::str::from_utf8(name).ok()?.parse::<usize>().ok()?),
        _ => None,
    })
}

/// The name of a field from its form in a pointer (RFC 6901, section 4).
pub(crate) fn unescape(name: &str) -> Cow<'_, str> {
    if name.as_bytes().contains(&b'~') {
        name.replace("~1", "/").replace("~0", "~").into()
    } else {
        name.into()
    }
}

/// The string at `pointer`, or the empty string.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    at(object, pointer).and_then(Value::as_str).unwrap_or("")
}

/// The list at `pointer`, or the empty list.
pub fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    at(object, pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// The map at `pointer`, or the empty map.
pub fn map<'a>(object: &'a Value, pointer: &str) -> &'a Map<String, Value> {
    at(object, pointer)
        .and_then(Value::as_object)
        .unwrap_or(&EMPTY)
}

/// The integer at `pointer`, or 0.
pub fn integer(object: &Value, pointer: &str) -> i64 {
    at(object, pointer)
        .and_then(Value::as_i64)
        .unwrap_or_default()
}

/// The boolean at `pointer`, or false.
pub fn boolean(object: &Value, pointer: &str) -> bool {
    at(object, pointer)
        .and_then(Value::as_bool)
        .unwrap_or_default()
}

/// Whether there is a value other than null at `pointer`.
pub fn present(object: &Value, pointer: &str) -> bool {
    at(object, pointer).is_some_and(|value| !value.is_null())
}

/// Whether arrays and objects are nested more than `levels` deep. Stops at that depth.
pub fn exceeds_depth(value: &Value, levels: usize) -> bool {
    let inner = |left| move |value: &Value| exceeds_depth(value, left);
    match (value, levels.checked_sub(1)) {
        (Value::Array(_) | Value::Object(_), None) => true,
        (Value::Array(items), Some(left)) => items.iter().any(inner(left)),
        (Value::Object(fields), Some(left)) => fields.values().any(inner(left)),
        _ => false,
    }
}
