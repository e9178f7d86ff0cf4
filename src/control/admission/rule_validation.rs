//! Validates the rules of webhooks and policies, with upstream's messages.
//! Source: `pkg/apis/admissionregistration/validation` in kubernetes/kubernetes.

use coracle_object::json_fields::{list, text};
use coracle_schema::FieldError;
use coracle_schema::field_error::Errors;
use serde_json::Value;
use std::collections::HashSet;

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: &[&str] = &["*", "Cluster", "Namespaced"];

/// Validates a list of `RuleWithOperations`, whose path is `at` (`webhooks[0].rules`).
pub fn validate(rules: &[Value], at: &str, errors: &mut Errors) {
    for (index, rule) in rules.iter().enumerate() {
        validate_rule(rule, &format!("{at}[{index}]"), errors);
    }
}

fn validate_rule(rule: &Value, at: &str, errors: &mut Errors) {
    for (field, others) in [
        ("operations", "operations"),
        ("apiGroups", "API groups"),
        ("apiVersions", "API versions"),
    ] {
        let (at, values) = (format!("{at}.{field}"), &rule[field]);
        let items = list(values, "");
        if items.is_empty() {
            errors.push(FieldError::required(&at, ""));
        }
        if items.len() > 1 && items.iter().any(|item| item == "*") {
            let detail = format!("if '*' is present, must not specify other {others}");
            errors.push(FieldError::invalid(&at, values, detail));
        }
        for (index, item) in items.iter().enumerate() {
            let (at, item) = (format!("{at}[{index}]"), text(item, ""));
            match field {
                "operations" => errors.check_supported(at, item, OPERATIONS),
                "apiVersions" if item.is_empty() => errors.push(FieldError::required(at, "")),
                _ => {}
            }
        }
    }
    validate_resources(&rule["resources"], &format!("{at}.resources"), errors);
    if let Some(scope) = rule["scope"].as_str() {
        errors.check_supported(format!("{at}.scope"), scope, SCOPES);
    }
}

/// Rejects resources that another one of the list includes.
fn validate_resources(resources: &Value, at: &str, errors: &mut Errors) {
    let names: Vec<&str> = list(resources, "")
        .iter()
        .map(|name| text(name, ""))
        .collect();
    if names.is_empty() {
        errors.push(FieldError::required(at, ""));
    }
    let mut wildcards = HashSet::new();
    for (index, name) in names.iter().enumerate() {
        let at = format!("{at}[{index}]");
        if name.is_empty() {
            errors.push(FieldError::required(&at, ""));
        }
        let Some((resource, part)) = name.split_once('/') else {
            continue;
        };
        for wider in [format!("{resource}/*"), format!("*/{part}")] {
            if wildcards.contains(wider.as_str()) {
                let detail = format!("if '{wider}' is present, must not specify {name}");
                errors.push(FieldError::invalid(&at, &(*name).into(), detail));
            }
        }
        wildcards.insert(*name);
    }
    if names.len() > 1 && names.contains(&"*/*") {
        let detail = "if '*/*' is present, must not specify other resources";
        errors.push(FieldError::invalid(at, resources, detail));
    }
    // Upstream only looks at the last name without a subresource.
    let mut plain = names
        .iter()
        .rev()
        .filter(|name| !name.is_empty() && !name.contains('/'));
    let last = plain.next().is_some_and(|name| *name != "*");
    if last && names.contains(&"*") {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.push(FieldError::invalid(at, resources, detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules_are_complete_and_not_redundant() {
        for (change, expected) in [
            (json!({}), ""),
            (json!({"resources": ["pods", "pods/*", "*/scale"]}), ""),
            (
                json!({"resources": ["*", "*/*"]}),
                "r[0].resources: Invalid value: [\"*\",\"*/*\"]: if '*/*' is present, must not specify other resources",
            ),
            (
                json!({"resources": ["*", "pods"]}),
                "r[0].resources: Invalid value: [\"*\",\"pods\"]: if '*' is present, must not specify other resources without subresources",
            ),
            (
                json!({"resources": ["pods/*", "pods/exec"]}),
                "r[0].resources[1]: Invalid value: \"pods/exec\": if 'pods/*' is present, must not specify pods/exec",
            ),
            (
                json!({"resources": ["*/exec", "pods/exec"]}),
                "r[0].resources[1]: Invalid value: \"pods/exec\": if '*/exec' is present, must not specify pods/exec",
            ),
            (json!({"resources": []}), "r[0].resources: Required value"),
            (
                json!({"operations": null}),
                "r[0].operations: Required value",
            ),
            (
                json!({"operations": ["*", "CREATE"]}),
                "r[0].operations: Invalid value: [\"*\",\"CREATE\"]: if '*' is present, must not specify other operations",
            ),
            (
                json!({"operations": ["create"]}),
                "r[0].operations[0]: Unsupported value: \"create\": supported values: \"*\", \"CONNECT\", \"CREATE\", \"DELETE\", \"UPDATE\"",
            ),
            (json!({"apiGroups": []}), "r[0].apiGroups: Required value"),
            (
                json!({"apiGroups": ["", "*"]}),
                "r[0].apiGroups: Invalid value: [\"\",\"*\"]: if '*' is present, must not specify other API groups",
            ),
            (
                json!({"apiVersions": [""]}),
                "r[0].apiVersions[0]: Required value",
            ),
            (
                json!({"scope": "Local"}),
                "r[0].scope: Unsupported value: \"Local\": supported values: \"*\", \"Cluster\", \"Namespaced\"",
            ),
        ] {
            let mut rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
            for (field, value) in change.as_object().into_iter().flatten() {
                rule[field] = value.clone();
            }
            let mut errors = Errors::default();
            validate(&[rule], "r", &mut errors);
            let found = errors.list.iter();
            let found: Vec<String> = found
                .map(|error| format!("{}: {}", error.field, error.message))
                .collect();
            assert_eq!(found.join("\n"), expected, "{change}");
        }
    }
}
