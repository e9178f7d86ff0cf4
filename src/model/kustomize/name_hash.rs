//! A name suffix that changes with the content of a ConfigMap or Secret, same as in kubectl and kustomize.

use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::yaml::sorted;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The hash of `kubectl create --append-hash`, which includes the name.
pub fn with_name(object: &Value) -> String {
    hash(object, object.field(["metadata", "name"]), &json!({}))
}

/// The hash of a kustomization's generators.
pub fn of_content(object: &Value) -> String {
    hash(object, &json!(""), &json!(""))
}

/// Ten characters. An object without data is hashed as if its data were `no_data`.
fn hash(object: &Value, name: &Value, no_data: &Value) -> String {
    let kind = object["kind"].as_str().unwrap_or_default();
    let or = |value: &Value, other: &Value| {
        if value.is_null() {
            other.clone()
        } else {
            value.clone()
        }
    };
    let data = or(&object["data"], no_data);
    let mut hashed = json!({"kind": kind, "name": name, "data": data});
    if kind == "Secret" {
        hashed.set("type", or(&object["type"], &json!("")));
    }
    for field in ["binaryData", "stringData"] {
        if !object[field].is_null() {
            hashed.set(field, object[field].clone());
        }
    }
    // Go's JSON encoder escapes these characters; the hash needs the same bytes.
    let text = sorted(&hashed)
        .to_string()
        .replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        .replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029");
    Sha256::digest(text.as_bytes())
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .take(10)
        .map(letter)
        .collect()
}

/// Replaces vowels and similar digits, so that the hash spells no words.
fn letter(digit: u8) -> char {
    match digit {
        0 => 'g',
        1 => 'h',
        3 => 'k',
        10 => 'm',
        14 => 't',
        other => char::from_digit(u32::from(other), 16).unwrap_or('x'),
    }
}
