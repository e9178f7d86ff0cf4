//! The rules of `x-kubernetes-list-type`: the items of a set and the keys of a map are unique.

use super::{Additional, ListType, Schema};
use crate::errors::{self, ERRORS_MAX};
use crate::path::Path;
use coracle_schema::FieldError;
use serde_json::{Map, Value};
use std::collections::HashMap;

pub fn check_list_types(schema: Schema<'_>, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    check(schema, object, &Path::ROOT, &mut errors);
    errors
}

fn check(schema: Schema<'_>, value: &Value, at: &Path<'_>, errors: &mut Vec<FieldError>) {
    if errors.len() >= ERRORS_MAX {
        return;
    }
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let Some(of) = schema.property(name) {
                    check(of, value, &at.field(name), errors);
                } else if let Additional::Schema(of) = schema.additional() {
                    check(of, value, &at.key(name), errors);
                }
            }
        }
        Value::Array(items) => {
            match schema.list_type() {
                ListType::Atomic => {}
                ListType::Set => errors.extend(
                    repeated(items.iter())
                        .into_iter()
                        .take(ERRORS_MAX)
                        .map(|(index, item)| errors::duplicate(at.index(index), item)),
                ),
                ListType::Map(keys) => check_keys(keys, items, at, errors),
            }
            if let Some(of) = schema.items() {
                for (index, item) in items.iter().enumerate() {
                    check(of, item, &at.index(index), errors);
                }
            }
        }
        _ => {}
    }
}

fn check_keys(keys: &[Box<str>], items: &[Value], at: &Path<'_>, errors: &mut Vec<FieldError>) {
    let is_wrong = |item: &&Value| !item.is_object() && !item.is_null();
    if let Some((index, item)) = items.iter().enumerate().find(|(_, item)| is_wrong(item)) {
        let detail = "must be an object for an array of list-type map";
        errors.push(errors::invalid(at.index(index), item, detail));
        return;
    }
    // Absent keys are equal, too.
    let key_of = |item: &Value| -> Value {
        let given = keys.iter().filter_map(|key| {
            let value = item.get(&**key)?;
            Some((key.to_string(), value.clone()))
        });
        let given: Map<String, Value> = given.collect();
        given.into()
    };
    let found: Vec<Value> = items.iter().map(key_of).collect();
    for (index, key) in repeated(found.iter()).into_iter().take(ERRORS_MAX) {
        errors.push(errors::duplicate(at.index(index), key));
    }
}

/// The values of an item's key fields, by which it is found again after an update. Items of other lists have no identity.
pub fn item_key<'v>(list: Schema<'_>, item: &'v Value) -> Option<Vec<&'v Value>> {
    let ListType::Map(keys) = list.list_type() else {
        return None;
    };
    let is_plain = |value: &&Value| !value.is_object() && !value.is_array() && !value.is_null();
    let values = keys.iter().map(|key| item.get(&**key).filter(is_plain));
    values.collect()
}

/// The items of a list by their keys. Of several with the same key, the first counts.
pub fn items_by_key<'v>(list: Schema<'_>, value: &'v Value) -> HashMap<Vec<&'v Value>, &'v Value> {
    let mut items = HashMap::new();
    for item in value.as_array().into_iter().flatten() {
        if let Some(key) = item_key(list, item) {
            items.entry(key).or_insert(item);
        }
    }
    items
}

/// Where values appear for the second time.
fn repeated<'v>(values: impl Iterator<Item = &'v Value>) -> Vec<(usize, &'v Value)> {
    let mut times: HashMap<&Value, usize> = HashMap::new();
    let mut repeated = Vec::new();
    for (index, value) in values.enumerate() {
        let times = times.entry(value).or_default();
        *times += 1;
        if *times == 2 {
            repeated.push((index, value));
        }
    }
    repeated
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::structural::Builder;
    use serde_json::json;

    #[test]
    fn duplicates_are_reported_once() {
        let mut builder = Builder::default();
        let schema = json!({"type": "object", "properties": {
            "set": {"type": "array", "items": {}, "x-kubernetes-list-type": "set"},
            "map": {"type": "array", "items": {}, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a", "b"]},
        }});
        let id = builder.add(&schema).unwrap();
        let table = builder.finish();
        let schema = table.schema(id).unwrap();
        for (object, want) in [
            (
                json!({"set": [1, "1", 1, 1, {"b": 1}, {"b": 1}]}),
                vec![
                    "set[2]: Duplicate value: 1",
                    r#"set[5]: Duplicate value: map[string]interface {}{"b":1}"#,
                ],
            ),
            (
                json!({"map": [{"a": 1}, {"a": 1, "b": 1}, {"a": 1, "c": 1}, null, {}]}),
                vec![
                    r#"map[2]: Duplicate value: map[string]interface {}{"a":1}"#,
                    "map[4]: Duplicate value: map[string]interface {}{}",
                ],
            ),
            (
                json!({"map": [{"a": 1}, 5]}),
                vec!["map[1]: Invalid value: 5: must be an object for an array of list-type map"],
            ),
        ] {
            let errors = check_list_types(schema, &object);
            let found: Vec<String> = errors
                .iter()
                .map(|error| format!("{}: {}", error.field, error.message))
                .collect();
            assert_eq!(found, want, "{object}");
        }
    }
}
