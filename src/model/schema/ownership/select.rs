//! The fields of an object, and an object without some of its fields.

use super::compare::{array, is_empty};
use super::field_set::FieldSet;
use super::items::element;
use super::path::PathElement;
use crate::model::{ListKind, Shape, Type};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// All fields that an object sets.
pub fn fields_of(kind: Type<'_>, object: &Value) -> FieldSet {
    collect(kind, object).1
}

/// Whether the value itself is a field, and the fields inside of it.
fn collect(of: Type<'_>, value: &Value) -> (bool, FieldSet) {
    let mut inner = FieldSet::default();
    let of = of.of_value(value);
    if of.is_atomic() {
        return (true, inner);
    }
    match (of.shape(), value) {
        (Shape::List(item, kind), Value::Array(items)) => {
            collect_items(item, kind, items, &mut inner);
            (false, inner)
        }
        (shape, Value::Object(fields)) if !fields.is_empty() => {
            for (name, value) in fields {
                let (part, is_entry) = match shape {
                    Shape::Struct(known) => match known.type_of(name) {
                        Some(of) => (of, known.field(name).is_none()),
                        None => continue,
                    },
                    Shape::Map(value) => (value, true),
                    _ => continue,
                };
                let (is_member, fields) = collect(part, value);
                inner.add(PathElement::field(name), is_member || is_entry, fields);
            }
            (false, inner)
        }
        _ => (true, inner),
    }
}

fn collect_items(item: Type<'_>, kind: ListKind<'_>, items: &[Value], into: &mut FieldSet) {
    let (mut seen, mut repeated) = (BTreeSet::new(), BTreeSet::new());
    let keys: Vec<_> = items
        .iter()
        .map(|value| element(item, kind, value).ok())
        .collect();
    for key in keys.iter().flatten() {
        if !seen.insert(key) {
            repeated.insert(key);
        }
    }
    for (key, value) in keys.iter().zip(items) {
        let Some(key) = key else { continue };
        let fields = if repeated.contains(key) {
            FieldSet::default()
        } else {
            collect(item, value).1
        };
        into.add(key.clone(), true, fields);
    }
}

/// The object without `fields`. Objects and lists that become empty vanish.
pub fn remove(kind: Type<'_>, object: &Value, fields: &FieldSet) -> Value {
    let kind = kind.of_value(object);
    if is_empty(Some(object)) || of_atomic(kind) {
        return Value::Null;
    }
    match (kind.shape(), object) {
        (Shape::List(item, list), _) => {
            let kept = array(Some(object)).iter().filter_map(|value| {
                let node = element(item, list, value)
                    .ok()
                    .and_then(|key| fields.get(&key));
                match node {
                    None => Some(value.clone()),
                    Some(node) if node.is_member => None,
                    Some(node) => Some(remove(item, value, &node.inner)),
                }
            });
            let kept: Vec<Value> = kept.collect();
            if kept.is_empty() {
                Value::Null
            } else {
                kept.into()
            }
        }
        (shape, Value::Object(entries)) => {
            let mut kept = Map::new();
            for (name, value) in entries {
                let part = match shape {
                    Shape::Struct(known) => known.type_of(name),
                    Shape::Map(inner) => Some(inner),
                    _ => None,
                };
                let value = match (part, fields.get(&PathElement::field(name))) {
                    (_, Some(node)) if node.is_member => continue,
                    (Some(part), Some(node)) => remove(part, value, &node.inner),
                    _ => value.clone(),
                };
                kept.insert(name.clone(), value);
            }
            if kept.is_empty() {
                Value::Null
            } else {
                kept.into()
            }
        }
        _ => object.clone(),
    }
}

/// Whether parts of a value cannot be removed from it.
fn of_atomic(of: Type<'_>) -> bool {
    of.is_atomic() && !matches!(of.shape(), Shape::Scalar(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in;
    use serde_json::json;

    #[test]
    fn fields_are_leaves_entries_and_items() {
        let kind = built_in::kind("apps/v1", "Deployment").unwrap();
        let object = json!({
            "metadata": {"labels": {"a": "1"}, "annotations": {}},
            "spec": {"selector": {"matchLabels": {"a": "1"}}, "template": {"spec": {"containers": [{"name": "c"}], "volumes": []}}},
        });
        let fields = fields_of(kind, &object);
        let want = json!({
            "f:metadata": {"f:annotations": {}, "f:labels": {"f:a": {}}},
            "f:spec": {"f:selector": {}, "f:template": {"f:spec": {"f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:name": {}}}}}},
        });
        assert_eq!(fields.to_json(), want);
        assert_eq!(
            remove(kind, &object, &fields)["spec"],
            json!({"template": {"spec": {"containers": null, "volumes": []}}})
        );
    }

    #[test]
    fn items_of_sets_and_lists_are_removed_by_key() {
        let kind = built_in::kind("v1", "Pod").unwrap();
        let pod = |finalizers: Value, env: Value| json!({"metadata": {"finalizers": finalizers}, "spec": {"containers": [{"name": "c", "env": env}]}});
        let both = pod(json!(["a", "b"]), json!([{"name": "A"}, {"name": "B"}]));
        let one = pod(json!(["a"]), json!([{"name": "A"}]));
        let left = remove(
            kind,
            &both,
            &fields_of(kind, &pod(json!(["b"]), json!([{"name": "B"}])))
                .without(&FieldSet::of(&[])),
        );
        assert_eq!(left["metadata"], one["metadata"]);
    }
}
