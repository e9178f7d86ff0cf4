//! Finds what keeps an object from being applied, in upstream's words.

use super::items::element;
use crate::model::{Scalar, Shape, Type};
use coracle_object::excerpt::excerpt;
use serde_json::Value;
use std::collections::BTreeSet;

/// Maximum number of problems reported, to keep the message readable.
const PROBLEMS_MAX: usize = 16;
/// Longest path in a problem. Each field repeats the path of its parent.
const PATH_CHARS_MAX: usize = 512;

/// Checks fields, types and the keys of lists. Fails with all problems in one text.
pub fn check(kind: Type<'_>, object: &Value) -> Result<(), String> {
    let mut problems = Vec::new();
    find(kind, object, "", &mut problems);
    match problems.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        many => Err(format!("errors:\n  {}", many.join("\n  "))),
    }
}

fn find(of: Type<'_>, value: &Value, at: &str, problems: &mut Vec<String>) {
    if value.is_null() || problems.len() >= PROBLEMS_MAX {
        return;
    }
    let at = &*excerpt(at, PATH_CHARS_MAX);
    let mut report = |problem: String| {
        let colon = if at.is_empty() { "" } else { ": " };
        problems.push(format!("{at}{colon}{problem}"));
    };
    match (of.of_value(value).shape(), value) {
        (Shape::Scalar(scalar), _) => {
            let (fits, expected) = match scalar {
                Scalar::Bool => (value.is_boolean(), "boolean"),
                Scalar::Int32 | Scalar::Int64 | Scalar::Float64 => {
                    (value.is_number(), "numeric (int or float)")
                }
                Scalar::String | Scalar::Bytes => (value.is_string(), "string"),
                Scalar::Time | Scalar::MicroTime | Scalar::Quantity | Scalar::IntOrString => {
                    (!value.is_array() && !value.is_object(), "any scalar")
                }
                Scalar::Strings | Scalar::Any => (true, ""),
            };
            if !fits {
                report(format!("expected {expected}, got {value}"));
            }
        }
        (Shape::Struct(known), Value::Object(fields)) => {
            for (name, value) in fields {
                let here = format!("{at}.{name}");
                match known.type_of(name) {
                    Some(of) => find(of, value, &here, problems),
                    None if problems.len() >= PROBLEMS_MAX => return,
                    None => problems.push(format!("{here}: field not declared in schema")),
                }
            }
        }
        (Shape::Map(inner), Value::Object(entries)) => {
            for (name, value) in entries {
                find(inner, value, &format!("{at}.{name}"), problems);
            }
        }
        (Shape::List(item, kind), Value::Array(items)) => {
            let mut seen = BTreeSet::new();
            for (index, value) in items.iter().enumerate() {
                let mut here = format!("{at}[{index}]");
                if !of.is_atomic() {
                    let key = match element(item, kind, value) {
                        Ok(key) => key,
                        Err(problem) => {
                            problems.push(format!("{at}: element {index}: {problem}"));
                            return;
                        }
                    };
                    here = format!("{at}{key}");
                    if let Some(key) = seen.replace(key)
                        && problems.len() < PROBLEMS_MAX
                    {
                        problems.push(format!("{at}: duplicate entries for key {key}"));
                    }
                }
                find(item, value, &here, problems);
            }
        }
        (Shape::List(..), _) => report(format!("expected list, got {value}")),
        (Shape::Struct(_) | Shape::Map(_), _) => report(format!("expected map, got {value}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in;
    use serde_json::json;

    #[test]
    fn problems_are_told_with_their_path() {
        let kind = built_in::kind("v1", "Pod").unwrap();
        let containers = |containers: Value| json!({"spec": {"containers": containers}});
        for (object, want) in [
            (containers(json!([{"name": "a", "ports": null}])), None),
            (
                json!({"extra": 1}),
                Some(".extra: field not declared in schema"),
            ),
            (
                containers(json!([{"name": "a"}, {"name": "a"}])),
                Some(".spec.containers: duplicate entries for key [name=\"a\"]"),
            ),
            (
                containers(json!([{"name": "a", "imag": 1}])),
                Some(".spec.containers[name=\"a\"].imag: field not declared in schema"),
            ),
            (
                containers(json!([1])),
                Some(
                    ".spec.containers: element 0: associative list with keys may not have non-map elements",
                ),
            ),
            (
                containers(json!({})),
                Some(".spec.containers: expected list, got {}"),
            ),
            (
                json!({"spec": {"hostNetwork": "yes", "priority": "1"}}),
                Some(
                    "errors:\n  .spec.hostNetwork: expected boolean, got \"yes\"\n  .spec.priority: expected numeric (int or float), got \"1\"",
                ),
            ),
        ] {
            assert_eq!(check(kind, &object).err().as_deref(), want, "{object}");
        }
    }
}
