//! Validates and merges tolerations.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{integer, present, text};
use coracle_object::names;
use serde_json::Value;

/// Validates the tolerations of a pod or RuntimeClass (upstream's `ValidateTolerations`).
pub fn validate(tolerations: &[Value], at: &str, errors: &mut Errors) {
    for (index, toleration) in tolerations.iter().enumerate() {
        let at = format!("{at}[{index}]");
        let (key, effect) = (text(toleration, "/key"), text(toleration, "/effect"));
        let operator = text(toleration, "/operator");
        if key.is_empty() {
            if operator != "Exists" {
                let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
                errors.push(FieldError::invalid(
                    format!("{at}.operator"),
                    &operator.into(),
                    detail,
                ));
            }
        } else {
            errors.check_rule(format!("{at}.key"), key, names::check_qualified);
        }
        match operator {
            "" | "Equal" => errors.check_rule(
                format!("{at}.operator"),
                text(toleration, "/value"),
                names::check_label_value,
            ),
            "Exists" => {
                if !text(toleration, "/value").is_empty() {
                    let detail = "value must be empty when `operator` is 'Exists'";
                    errors.push(FieldError::invalid(
                        format!("{at}.operator"),
                        &toleration["value"],
                        detail,
                    ));
                }
            }
            other => errors.check_supported(format!("{at}.operator"), other, &["Equal", "Exists"]),
        }
        if !effect.is_empty() {
            let effects = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
            errors.check_supported(format!("{at}.effect"), effect, &effects);
        }
        if present(toleration, "/tolerationSeconds") && effect != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(FieldError::invalid(
                format!("{at}.effect"),
                &effect.into(),
                detail,
            ));
        }
    }
}

/// Merges both lists and drops tolerations that another one covers (upstream's `MergeTolerations`).
pub fn merge(own: &[Value], more: &[Value]) -> Vec<Value> {
    let all: Vec<&Value> = own.iter().chain(more).collect();
    let mut merged: Vec<Value> = Vec::new();
    for (index, toleration) in all.iter().enumerate() {
        let mut later = all.iter().skip(index + 1);
        let is_covered = merged.iter().any(|other| covers(other, toleration))
            || later.any(|other| other != toleration && covers(other, toleration));
        if !is_covered {
            merged.push((*toleration).clone());
        }
    }
    merged
}

/// Whether `wide` tolerates everything that `narrow` does.
fn covers(wide: &Value, narrow: &Value) -> bool {
    let same = |field: &str| text(wide, field) == text(narrow, field);
    let exists = text(wide, "/operator") == "Exists";
    if wide == narrow {
        return true;
    }
    let any_key = exists && text(wide, "/key").is_empty();
    if !same("/key") && !any_key {
        return false;
    }
    if !same("/effect") && !text(wide, "/effect").is_empty() {
        return false;
    }
    let seconds = "/tolerationSeconds";
    if text(wide, "/effect") == "NoExecute"
        && present(wide, seconds)
        && (!present(narrow, seconds) || integer(narrow, seconds) > integer(wide, seconds))
    {
        return false;
    }
    exists || (matches!(text(narrow, "/operator"), "" | "Equal") && same("/value"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules() {
        for (toleration, want) in [
            (json!({"value": "x"}), "t[0].operator"),
            (json!({"operator": "Exists"}), ""),
            (
                json!({"key": "a", "value": "b", "effect": "NoSchedule"}),
                "",
            ),
            (json!({"key": "a b", "operator": "Exists"}), "t[0].key"),
            (
                json!({"key": "a", "operator": "Exists", "value": "b"}),
                "t[0].operator",
            ),
            (
                json!({"key": "a", "operator": "Odd", "effect": "Never", "tolerationSeconds": 1}),
                "t[0].operator t[0].effect t[0].effect",
            ),
        ] {
            let mut errors = Errors::default();
            validate(std::slice::from_ref(&toleration), "t", &mut errors);
            let found: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{toleration}");
        }
    }

    #[test]
    fn merged_without_what_is_covered() {
        let all = json!({"operator": "Exists"});
        let gpu = json!({"key": "gpu", "operator": "Exists", "effect": "NoSchedule"});
        let one = json!({"key": "gpu", "value": "a", "effect": "NoSchedule"});
        let short = json!({"key": "x", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5});
        let long = json!({"key": "x", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 9});
        for (own, more, want) in [
            (vec![], vec![&gpu], vec![&gpu]),
            (vec![&gpu], vec![&gpu], vec![&gpu]),
            (vec![&one], vec![&gpu, &short], vec![&gpu, &short]),
            (vec![&short], vec![&long], vec![&long]),
            (vec![&gpu, &short], vec![&all], vec![&all]),
        ] {
            let values = |list: Vec<&Value>| list.into_iter().cloned().collect::<Vec<_>>();
            let (own, more) = (values(own), values(more));
            assert_eq!(merge(&own, &more), values(want), "{own:?} {more:?}");
        }
    }
}
