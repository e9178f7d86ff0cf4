//! `x-kubernetes-map-type`, `x-kubernetes-list-type` and `x-kubernetes-list-map-keys`.

use super::structural::text;
use crate::path::Path;
use crate::{errors, go_format};
use coracle_object::json_fields::Fields;
use coracle_schema::FieldError;
use serde_json::Value;

const MAP_TYPE: &str = "x-kubernetes-map-type";
const LIST_TYPE: &str = "x-kubernetes-list-type";
const KEYS: &str = "x-kubernetes-list-map-keys";

pub fn check_list_and_map_types(schema: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let types: [(&str, &str, &[&str]); 2] = [
        (MAP_TYPE, "object", &["atomic", "granular"]),
        (LIST_TYPE, "array", &["atomic", "set", "map"]),
    ];
    for (name, expected, supported) in types {
        let Some(found) = schema[name].as_str() else {
            continue;
        };
        let given = text(schema, "type");
        if given != expected {
            let detail = format!("must be {expected} if {name} is specified");
            errors.push(match given {
                "" => errors::required(at.field("type"), &detail),
                _ => errors::invalid_text(at.field("type"), given, detail),
            });
        } else if found == "set" {
            check_set_items(&schema["items"], &at.field("items"), errors);
        }
        if !supported.contains(&found) {
            let supported: Vec<String> = supported.iter().map(ToString::to_string).collect();
            errors.push(errors::not_supported(
                at.field(name),
                &found.into(),
                &supported,
            ));
        }
    }
    let keys = schema[KEYS].as_array().into_iter().flatten();
    let keys: Vec<&str> = keys.filter_map(Value::as_str).collect();
    let list_type = schema[LIST_TYPE].as_str();
    if !keys.is_empty() && list_type != Some("map") {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(match list_type {
            None => errors::required(at.field(LIST_TYPE), detail),
            Some(other) => errors::invalid_text(at.field(LIST_TYPE), other, detail),
        });
    }
    if list_type == Some("map") {
        check_map(schema, &keys, at, errors);
    }
    if let Some(list_type @ ("map" | "set")) = list_type {
        check_nulls(schema, list_type, &keys, at, errors);
    }
}

/// The items of a set merge as one value each.
fn check_set_items(items: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let (name, is_atomic) = match text(items, "type") {
        "array" => (LIST_TYPE, matches!(text(items, LIST_TYPE), "" | "atomic")),
        "object" => (MAP_TYPE, text(items, MAP_TYPE) == "atomic"),
        _ => return,
    };
    if !is_atomic {
        // Upstream shows the list type in both cases.
        let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
        errors.push(errors::invalid(at.field(name), &items[LIST_TYPE], detail));
    }
}

fn check_map(schema: &Value, keys: &[&str], at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let keys_at = at.field(KEYS);
    if keys.is_empty() {
        let detail = "must not be empty if x-kubernetes-list-type is map";
        errors.push(errors::required(keys_at, detail));
    }
    let items = &schema["items"];
    let items_at = at.field("items");
    if items.is_null() {
        let detail = "must have a schema if x-kubernetes-list-type is map";
        errors.push(errors::required(items_at, detail));
        return;
    }
    if !items.is_object() {
        let detail = "must only have a single schema if x-kubernetes-list-type is map";
        errors.push(errors::invalid(items_at, items, detail));
        return;
    }
    let of_items = text(items, "type");
    if of_items != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(errors::invalid_text(
            items_at.field("type"),
            of_items,
            detail,
        ));
        return;
    }
    let shown = go_format::strings(keys);
    for (index, key) in keys.iter().enumerate() {
        let property = items.field(["properties", *key]);
        if !property.is_object() {
            let detail = "entries must all be names of item properties";
            errors.push(errors::invalid_shown(keys_at, &shown, detail));
        } else if matches!(text(property, "type"), "array" | "object") {
            let at = items_at.field("properties");
            let at = at.key(key);
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.push(errors::invalid_text(at.field("type"), of_items, detail));
        }
        if keys.iter().take(index).any(|other| other == key) {
            let detail = "must not contain duplicate entries";
            errors.push(errors::invalid_shown(keys_at, &shown, detail));
        }
    }
}

/// Keys and items that may be null or absent would have no identity.
fn check_nulls(
    schema: &Value,
    list_type: &str,
    keys: &[&str],
    at: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let items = &schema["items"];
    let at = at.field("items");
    if items["nullable"] == true {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.push(errors::forbidden(at.field("nullable"), detail));
    }
    if list_type == "set" {
        return;
    }
    let required = items["required"].as_array().map_or(&[][..], Vec::as_slice);
    for key in keys {
        let property = items.field(["properties", *key]);
        if !property.is_object() {
            continue;
        }
        let at = at.field("properties");
        let at = at.key(key);
        if !required.iter().any(|name| name == key) && property["default"].is_null() {
            let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            errors.push(errors::required(at.field("default"), detail));
        }
        if property["nullable"] == true {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(errors::forbidden(at.field("nullable"), detail));
        }
    }
}
