//! Strategic merge patch: a merge patch that merges lists by their items.

use super::PatchError;
use super::directives::{self, DELETE_FROM_PRIMITIVE_LIST, Directive, SET_ELEMENT_ORDER};
use super::fields::{MergeField, MergeFields};
use super::order::{positions, sort_merged};
use crate::model::Merge;
use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet};

/// Merges `patch` into `object`. serde_json's depth limit (128) bounds the recursion.
pub fn merge(object: Value, patch: Value) -> Result<Value, PatchError> {
    let fields = MergeFields::of(&object);
    match (object, patch) {
        (Value::Object(object), Value::Object(patch)) => {
            Ok(Value::Object(merge_map(object, patch, fields)?))
        }
        _ => Err(PatchError::Malformed(
            "error decoding patch: it must be a JSON object".into(),
        )),
    }
}

/// Merges the fields of `patch` into `object`.
fn merge_map(
    mut object: Map<String, Value>,
    mut patch: Map<String, Value>,
    fields: MergeFields,
) -> Result<Map<String, Value>, PatchError> {
    match directives::take_directive(&mut patch)? {
        Directive::Merge => {}
        Directive::Delete => return Ok(Map::new()),
        Directive::Replace => return Ok(stripped(patch)),
    }
    directives::retain_keys(&mut object, &mut patch)?;

    let names: Vec<String> = patch.keys().cloned().collect();
    for name in &names {
        if let Some(field) = name.strip_prefix(DELETE_FROM_PRIMITIVE_LIST) {
            let doomed = directives::take_list(&mut patch, name)?.unwrap_or_default();
            if let Some(Value::Array(items)) = object.get_mut(field) {
                let doomed: HashSet<&Value> = doomed.iter().collect();
                items.retain(|item| !doomed.contains(item));
            }
        }
    }
    for name in &names {
        if let Some(field) = name.strip_prefix(SET_ELEMENT_ORDER) {
            let order = directives::take_list(&mut patch, name)?.unwrap_or_default();
            let items = directives::take_list(&mut patch, field)?;
            merge_ordered_list(&mut object, field, items, &order, fields.field(field))?;
        }
    }
    for (name, value) in patch {
        let field = fields.field(&name);
        match (object.get_mut(&name), value) {
            (_, Value::Null) => {
                object.shift_remove(&name);
            }
            (Some(Value::Object(old)), Value::Object(new)) if field.merge != Merge::Replace => {
                *old = merge_map(std::mem::take(old), new, field.fields)?;
            }
            (Some(Value::Array(old)), Value::Array(new)) => {
                *old = merge_list(std::mem::take(old), new, field)?;
            }
            (_, Value::Object(new)) => {
                let new = merge_map(Map::new(), new, field.fields)?;
                object.insert(name, Value::Object(new));
            }
            (_, Value::Array(new)) => {
                let new = merge_list(Vec::new(), new, field)?;
                object.insert(name, Value::Array(new));
            }
            (_, new) => {
                object.insert(name, new);
            }
        }
    }
    Ok(object)
}

/// Merges `items` into the list `name` and orders the result by `$setElementOrder`.
fn merge_ordered_list(
    object: &mut Map<String, Value>,
    name: &str,
    items: Option<Vec<Value>>,
    order: &[Value],
    field: MergeField,
) -> Result<(), PatchError> {
    let before = match object.get(name) {
        Some(Value::Array(before)) => before.clone(),
        _ if items.is_none() => return Ok(()),
        _ => Vec::new(),
    };
    let merged = match items {
        Some(items) => merge_list(before.clone(), items, field)?,
        None => before.clone(),
    };
    let arranged = match field.merge {
        Merge::Default | Merge::Replace => merged,
        Merge::Items(key) => sort_merged(merged, order, &before, Some(key)),
        Merge::Set => sort_merged(merged, order, &before, None),
    };
    object.insert(name.into(), Value::Array(arranged));
    Ok(())
}

fn merge_list(
    old: Vec<Value>,
    new: Vec<Value>,
    field: MergeField,
) -> Result<Vec<Value>, PatchError> {
    match field.merge {
        Merge::Default | Merge::Replace => Ok(new
            .into_iter()
            .filter_map(directives::without_directives)
            .collect()),
        Merge::Set => {
            let mut merged = old.clone();
            let mut known: HashSet<&Value> = old.iter().collect();
            merged.extend(new.iter().filter(|item| known.insert(item)).cloned());
            Ok(sort_merged(merged, &new, &old, None))
        }
        Merge::Items(key) => merge_items(old, new, key, field.fields),
    }
}

/// Merges lists of objects that `key` identifies.
fn merge_items(
    old: Vec<Value>,
    new: Vec<Value>,
    key: &str,
    fields: MergeFields,
) -> Result<Vec<Value>, PatchError> {
    let mut replace = false;
    let mut doomed = Vec::new();
    let mut merges = Vec::new();
    for item in new {
        let Value::Object(mut item) = item else {
            return Err(PatchError::Malformed(format!(
                "the items of a list with the merge key {key} must be objects"
            )));
        };
        let directive = directives::take_directive(&mut item)?;
        match directive {
            Directive::Replace => {
                replace = true;
                if item.is_empty() {
                    continue;
                }
            }
            Directive::Delete | Directive::Merge => {}
        }
        if !item.contains_key(key) {
            return Err(PatchError::Malformed(format!(
                "map: {} does not contain declared merge key: {key}",
                Value::Object(item)
            )));
        }
        if directive == Directive::Delete {
            doomed.push(Value::Object(item));
        } else {
            merges.push(Value::Object(item));
        }
    }
    if replace {
        return Ok(merges
            .into_iter()
            .filter_map(directives::without_directives)
            .collect());
    }
    let doomed = positions(&doomed, Some(key));
    let kept = old
        .iter()
        .filter(|item| item.get(key).is_none_or(|id| !doomed.contains_key(id)));
    let mut merged: Vec<Value> = kept.cloned().collect();
    let known = positions(&merged, Some(key)).into_iter();
    let mut known: HashMap<Value, usize> = known.map(|(id, at)| (id.clone(), at)).collect();
    for patch in &merges {
        let changes = patch.as_object().cloned().unwrap_or_default();
        let at = *known.entry(patch[key].clone()).or_insert(merged.len());
        match merged.get_mut(at) {
            Some(Value::Object(item)) => {
                *item = merge_map(std::mem::take(item), changes, fields)?;
            }
            _ => merged.push(Value::Object(merge_map(Map::new(), changes, fields)?)),
        }
    }
    Ok(sort_merged(merged, &merges, &old, Some(key)))
}

fn stripped(patch: Map<String, Value>) -> Map<String, Value> {
    match directives::without_directives(Value::Object(patch)) {
        Some(Value::Object(fields)) => fields,
        _ => Map::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn containers(list: Value) -> Value {
        json!({"spec": {"containers": list}})
    }

    fn merge_pod(mut object: Value, patch: Value) -> Result<Value, PatchError> {
        object["apiVersion"] = "v1".into();
        object["kind"] = "Pod".into();
        let mut merged = merge(object, patch)?;
        let fields = merged.as_object_mut().unwrap();
        fields.shift_remove("apiVersion");
        fields.shift_remove("kind");
        Ok(merged)
    }

    #[test]
    fn a_budget_has_one_selector() {
        let budget = |selector: Value| json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": {"minAvailable": 1, "selector": selector}});
        let old = budget(json!({"matchLabels": {"app": "a", "tier": "web"}}));
        let patch = json!({"spec": {"selector": {"matchLabels": {"app": "b", "tier": null}}}});
        let new = budget(json!({"matchLabels": {"app": "b"}}));
        assert_eq!(merge(old, patch), Ok(new));
    }

    #[test]
    fn merges() {
        let two = || containers(json!([{"name": "a", "image": "1"}, {"name": "b", "image": "2"}]));
        for (object, patch, want) in [
            (
                two(),
                containers(json!([{"name": "b", "image": "3"}])),
                containers(json!([{"name": "a", "image": "1"}, {"name": "b", "image": "3"}])),
            ),
            (
                two(),
                containers(json!([{"name": "c"}])),
                containers(
                    json!([{"name": "c"}, {"name": "a", "image": "1"}, {"name": "b", "image": "2"}]),
                ),
            ),
            (
                two(),
                json!({"spec": {"$setElementOrder/containers": [{"name": "a"}, {"name": "b"}, {"name": "c"}], "containers": [{"name": "c"}]}}),
                containers(
                    json!([{"name": "a", "image": "1"}, {"name": "b", "image": "2"}, {"name": "c"}]),
                ),
            ),
            (
                two(),
                json!({"spec": {"$setElementOrder/containers": [{"name": "b"}, {"name": "a"}]}}),
                containers(json!([{"name": "b", "image": "2"}, {"name": "a", "image": "1"}])),
            ),
            (
                two(),
                containers(json!([{"name": "a", "$patch": "delete"}])),
                containers(json!([{"name": "b", "image": "2"}])),
            ),
            (
                two(),
                containers(json!([{"$patch": "replace"}, {"name": "c"}])),
                containers(json!([{"name": "c"}])),
            ),
            (
                two(),
                containers(json!([{"name": "a", "image": null}])),
                containers(json!([{"name": "a"}, {"name": "b", "image": "2"}])),
            ),
            (
                two(),
                json!({"spec": {"containers": null}}),
                json!({"spec": {}}),
            ),
            (
                two(),
                json!({"spec": {"$patch": "replace", "x": {"y": null}}}),
                json!({"spec": {"x": {}}}),
            ),
            (
                two(),
                json!({"spec": {"$patch": "delete"}}),
                json!({"spec": {}}),
            ),
            (
                containers(
                    json!([{"name": "a", "env": [{"name": "X", "value": "1"}], "ports": [{"containerPort": 80}], "args": ["x"]}]),
                ),
                containers(
                    json!([{"name": "a", "env": [{"name": "X", "value": "2"}], "ports": [{"containerPort": 80, "name": "web"}], "args": ["y"]}]),
                ),
                containers(
                    json!([{"name": "a", "env": [{"name": "X", "value": "2"}], "ports": [{"containerPort": 80, "name": "web"}], "args": ["y"]}]),
                ),
            ),
            (
                json!({"metadata": {"finalizers": ["a", "b"]}}),
                json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "finalizers": ["c"], "$setElementOrder/finalizers": ["b", "c"]}}),
                json!({"metadata": {"finalizers": ["b", "c"]}}),
            ),
            (
                json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}}),
                json!({"spec": {"volumes": [{"name": "v", "$retainKeys": ["name", "hostPath"], "hostPath": {"path": "/x"}}]}}),
                json!({"spec": {"volumes": [{"name": "v", "hostPath": {"path": "/x"}}]}}),
            ),
            (
                json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}}),
                json!({"status": {"$setElementOrder/conditions": [{"type": "Ready"}], "conditions": [{"type": "Ready", "status": "True"}]}}),
                json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
            ),
            (
                json!({}),
                json!({"a": {"b": {"c": null}, "$retainKeys": ["b"]}}),
                json!({"a": {"b": {}}}),
            ),
            (
                json!({"a": 1}),
                json!({"a": {"b": 2}}),
                json!({"a": {"b": 2}}),
            ),
            (
                json!({"a": {"b": 2}}),
                json!({"a": [1, null]}),
                json!({"a": [1]}),
            ),
        ] {
            assert_eq!(merge_pod(object, patch.clone()), Ok(want), "{patch}");
        }
    }

    #[test]
    fn refuses() {
        for patch in [
            containers(json!([{"image": "x"}])),
            containers(json!(["x"])),
            containers(json!([{"name": "a", "$patch": "grow"}])),
            json!({"spec": {"$setElementOrder/containers": 1}}),
            json!({"spec": {"$retainKeys": ["a"], "b": 1}}),
        ] {
            let merged = merge_pod(containers(json!([{"name": "a"}])), patch.clone());
            assert!(matches!(merged, Err(PatchError::Malformed(_))), "{patch}");
        }
    }

    fn json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<i8>().prop_map(Value::from),
            "[a-c]".prop_map(Value::from)
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            let key = prop_oneof![
                Just("spec"),
                Just("containers"),
                Just("name"),
                Just("finalizers"),
                Just("metadata"),
                Just("$patch"),
                Just("$retainKeys"),
                Just("$setElementOrder/containers"),
                Just("$deleteFromPrimitiveList/finalizers"),
            ];
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::vec((key, inner), 0..4).prop_map(|fields| Value::Object(
                    fields.into_iter().map(|(k, v)| (k.to_owned(), v)).collect()
                )),
            ]
        })
    }

    proptest! {
        #[test]
        fn never_panics(object in json(), patch in json()) {
            let _ = merge_pod(json!({"spec": object}), json!({"spec": patch}));
        }

        #[test]
        fn applying_twice_is_applying_once(names in proptest::collection::vec("[a-e]", 0..5), more in proptest::collection::btree_set("[a-h]", 0..5)) {
            let names: std::collections::BTreeSet<String> = names.into_iter().collect();
            let list = |names: Vec<&String>| names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>();
            let object = containers(list(names.iter().collect()).into());
            let patch = containers(list(more.iter().collect()).into());
            let once = merge_pod(object, patch.clone()).unwrap();
            let twice = merge_pod(once.clone(), patch).unwrap();
            prop_assert_eq!(&once, &twice);
            prop_assert_eq!(once["spec"]["containers"].as_array().unwrap().len(), names.union(&more).count());
        }
    }
}
