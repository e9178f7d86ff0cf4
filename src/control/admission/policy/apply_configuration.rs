//! Merges what an `applyConfiguration` returns into an object, like server-side apply but without owners.

use coracle_object::json_fields::FieldsMut;
use coracle_schema::{Shape, Type, ownership};
use serde_json::Value;

/// Keeps the object's version and kind. Fails for values that merge as a whole, because a patch that names some of their fields would remove the others.
pub fn merge(kind: Type<'_>, object: &Value, mut patch: Value) -> Result<Value, String> {
    for name in ["apiVersion", "kind"] {
        patch.set(name, object[name].clone());
    }
    ownership::check(kind, &patch)
        .map_err(|problem| format!("failed to convert patch object to typed object: {problem}"))?;
    let mut atomic = Vec::new();
    find_atomic(kind, &patch, String::new(), &mut atomic);
    if !atomic.is_empty() {
        return Err(format!(
            "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}",
            atomic.join(", ")
        ));
    }
    Ok(ownership::merge(kind, object, &patch))
}

/// Adds the paths of values that merge as a whole.
fn find_atomic(of: Type<'_>, value: &Value, at: String, found: &mut Vec<String>) {
    let of = of.of_value(value);
    if of.is_atomic() && (value.is_object() || value.is_array()) {
        found.push(at.clone());
    }
    match (of.shape(), value) {
        (Shape::Struct(known), Value::Object(fields)) => {
            for (name, value) in fields {
                if let Some(of) = known.type_of(name) {
                    find_atomic(of, value, format!("{at}.{name}"), found);
                }
            }
        }
        (Shape::List(item, _), Value::Array(items)) => {
            for (index, value) in items.iter().enumerate() {
                find_atomic(item, value, format!("{at}[{index}]"), found);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn patches_merge_into_objects() {
        let kind = coracle_schema::kind("v1", "Pod").unwrap();
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "a", "image": "x"}], "nodeSelector": {"a": "b"}}});
        let patch = json!({"spec": {"containers": [{"name": "a", "tty": true}, {"name": "b", "image": "y"}]}});
        let merged = json!({"apiVersion": "v1", "kind": "Pod", "spec": {
            "containers": [{"name": "a", "image": "x", "tty": true}, {"name": "b", "image": "y"}],
            "nodeSelector": {"a": "b"},
        }});
        assert_eq!(merge(kind, &pod, patch), Ok(merged));
        for (patch, problem) in [
            (
                json!({"spec": {"other": 1}}),
                "failed to convert patch object to typed object: .spec.other: field not declared in schema",
            ),
            (
                json!({"spec": {"nodeSelector": {"c": "d"}, "tolerations": [{"key": "x"}]}}),
                "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.nodeSelector, .spec.tolerations",
            ),
        ] {
            assert_eq!(merge(kind, &pod, patch), Err(problem.into()));
        }
    }
}
