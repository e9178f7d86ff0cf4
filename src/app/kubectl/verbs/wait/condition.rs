//! Parses `wait --for`, and checks whether an object meets the condition.

use coracle_object::json_fields::{at, integer, list, text};
use coracle_object::json_path::{Template, go_text};
use serde_json::Value;

#[derive(Debug, Clone, PartialEq)]
pub enum WaitCondition {
    /// The object exists.
    Create,
    /// The object is deleted, or was replaced by another one of the same name.
    Delete,
    /// A condition has a certain status.
    Condition { kind: String, status: String },
    /// A JSONPath yields `value`, or any value if there is none.
    Path {
        path: Template,
        value: Option<String>,
    },
}

impl WaitCondition {
    pub fn parse(typed: &str) -> Result<WaitCondition, String> {
        let lower = typed.to_lowercase();
        if lower == "delete" {
            return Ok(WaitCondition::Delete);
        }
        if lower == "create" {
            return Ok(WaitCondition::Create);
        }
        let after = |prefix: &str| {
            let (start, rest) = typed.split_at_checked(prefix.len())?;
            start.eq_ignore_ascii_case(prefix).then_some(rest)
        };
        if let Some(rest) = after("condition=") {
            let (kind, status) = rest.split_once('=').unwrap_or((rest, "true"));
            if kind.is_empty() || status.is_empty() {
                return Err(format!(
                    "{typed:?}: use condition=NAME or condition=NAME=STATUS"
                ));
            }
            return Ok(WaitCondition::Condition {
                kind: kind.to_owned(),
                status: status.to_owned(),
            });
        }
        if let Some(rest) = after("jsonpath=") {
            return path(rest);
        }
        Err(format!(
            "unrecognized condition: {typed:?}: use create, delete, condition=NAME[=STATUS] or jsonpath='{{.path}}'[=VALUE]"
        ))
    }

    /// Whether `object` (null if it does not exist) meets the condition. `uid`: that of the object at the start.
    pub fn is_met(&self, object: &Value, uid: &str) -> Result<bool, String> {
        Ok(match self {
            WaitCondition::Create => !object.is_null(),
            WaitCondition::Delete => {
                object.is_null() || (!uid.is_empty() && text(object, "/metadata/uid") != uid)
            }
            WaitCondition::Condition { kind, status } => has_condition(object, kind, status),
            WaitCondition::Path { path, value } => {
                let found = path.find(object)?;
                match (value, found.as_slice()) {
                    (_, []) => false,
                    (None, _) => true,
                    (Some(_), [Value::Array(_) | Value::Object(_)]) => {
                        return Err(
                            "jsonpath leads to a nested object or list which is not supported"
                                .to_owned(),
                        );
                    }
                    (Some(value), [single]) => go_text(single).trim() == value.trim(),
                    (Some(_), _) => {
                        return Err(
                            "given jsonpath expression matches more than one value".to_owned()
                        );
                    }
                }
            }
        })
    }
}

/// `{.status.phase}=Running`, `'{.status.phase}'`, `.status.phase=Running`
fn path(typed: &str) -> Result<WaitCondition, String> {
    let bare = typed.trim_matches(['\'', '"']);
    let end = bare.rfind('}').map(|at| at + 1).or_else(|| bare.find('='));
    let parts = end.and_then(|end| bare.split_at_checked(end));
    let (expression, value) = parts.unwrap_or((bare, ""));
    let value = value.trim_start_matches(['\'', '"']);
    let value = match value.strip_prefix('=') {
        Some("") => return Err(format!("{typed:?}: the value after = is missing")),
        Some(value) => Some(value.trim_matches(['\'', '"']).to_owned()),
        None if value.is_empty() => None,
        None => return Err(format!("{typed:?}: =VALUE is missing after the path")),
    };
    if expression.is_empty() {
        return Err("jsonpath expression cannot be empty".to_owned());
    }
    Ok(WaitCondition::Path {
        path: Template::parse_path(expression)?,
        value,
    })
}

fn has_condition(object: &Value, kind: &str, status: &str) -> bool {
    let generation = integer(object, "/metadata/generation");
    list(object, "/status/conditions")
        .iter()
        .find(|condition| text(condition, "/type").eq_ignore_ascii_case(kind))
        .is_some_and(|condition| {
            // Ignore a condition that was observed for an older spec.
            let own = condition["observedGeneration"].as_i64();
            let observed = own.or(at(object, "/status/observedGeneration").and_then(Value::as_i64));
            observed.is_none_or(|observed| observed >= generation)
                && text(condition, "/status").eq_ignore_ascii_case(status)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn conditions_are_met_or_not() {
        let object = json!({
            "metadata": {"uid": "u", "generation": 2},
            "status": {"phase": "Running", "observedGeneration": 2, "conditions": [
                {"type": "Ready", "status": "True"}, {"type": "Old", "status": "True", "observedGeneration": 1}]},
        });
        for (typed, now, expected) in [
            ("delete", false, true),
            ("create", true, false),
            ("condition=Ready", true, false),
            ("condition=ready=true", true, false),
            ("condition=Ready=False", false, false),
            ("condition=Old", false, false),
            ("condition=Other", false, false),
            ("jsonpath={.status.phase}=Running", true, false),
            ("jsonpath='{.status.phase}'=Pending", false, false),
            ("jsonpath='{.status.phase}'", true, false),
            ("jsonpath=.status.phase=Running", true, false),
            ("jsonpath={.status.nothing}", false, false),
            (
                "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}=True",
                true,
                false,
            ),
        ] {
            let awaited = WaitCondition::parse(typed).unwrap();
            assert_eq!(awaited.is_met(&object, "u"), Ok(now), "{typed}");
            assert_eq!(awaited.is_met(&Value::Null, "u"), Ok(expected), "{typed}");
        }
        // Another object took the name.
        assert_eq!(WaitCondition::Delete.is_met(&object, "older"), Ok(true));
        let several = WaitCondition::parse("jsonpath={.status.conditions[*].type}=x").unwrap();
        assert!(several.is_met(&object, "").is_err());
        let map = WaitCondition::parse("jsonpath={.status}=x").unwrap();
        assert!(map.is_met(&object, "").is_err());
    }

    #[test]
    fn rejects_invalid_conditions() {
        for typed in [
            "ready",
            "condition=",
            "condition=Ready=",
            "jsonpath=",
            "jsonpath={.a}x",
            "jsonpath={.a}=",
            "jsonpath={.a[}",
        ] {
            assert!(WaitCondition::parse(typed).is_err(), "{typed}");
        }
    }
}
