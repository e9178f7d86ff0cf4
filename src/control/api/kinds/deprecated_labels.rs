//! Warnings about deprecated node labels in selectors (upstream's `pkg/api/node`).

use coracle_object::json_fields::{list, map, text};
use coracle_object::names;
use serde_json::Value;

const LABELS: [(&str, &str); 8] = [
    (
        "beta.kubernetes.io/arch",
        r#"deprecated since v1.14; use "kubernetes.io/arch" instead"#,
    ),
    (
        "beta.kubernetes.io/os",
        r#"deprecated since v1.14; use "kubernetes.io/os" instead"#,
    ),
    (
        "failure-domain.beta.kubernetes.io/region",
        r#"deprecated since v1.17; use "topology.kubernetes.io/region" instead"#,
    ),
    (
        "failure-domain.beta.kubernetes.io/zone",
        r#"deprecated since v1.17; use "topology.kubernetes.io/zone" instead"#,
    ),
    (
        "beta.kubernetes.io/instance-type",
        r#"deprecated since v1.17; use "node.kubernetes.io/instance-type" instead"#,
    ),
    ("app.kubernetes.io/created-by", "deprecated since v1.9"),
    (
        "scheduler.alpha.kubernetes.io/preferAvoidPods",
        "deprecated since v1.22; use Taints and Tolerations instead",
    ),
    (
        "node-role.kubernetes.io/master",
        r#"use "node-role.kubernetes.io/control-plane" instead"#,
    ),
];

/// The warning for a label, if it is deprecated.
pub fn deprecation(label: &str) -> Option<&'static str> {
    let found = LABELS.iter().find(|(old, _)| *old == label);
    found.map(|(_, advice)| *advice)
}

/// Warnings for the label selector at `at`.
pub fn in_selector(selector: &Value, at: &str) -> Vec<String> {
    let mut warnings = in_expressions(selector, at, false);
    for label in map(selector, "/matchLabels").keys() {
        if let Some(advice) = deprecation(label) {
            warnings.push(format!("{at}.matchLabels.{label}: {advice}"));
        }
    }
    warnings
}

/// Warnings for the expressions of a node selector term or label selector at `at`. With `values`, also for invalid
/// label values; upstream only reports them for preferred terms.
pub fn in_expressions(term: &Value, at: &str, values: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, expression) in list(term, "/matchExpressions").iter().enumerate() {
        let key = text(expression, "/key");
        if let Some(advice) = deprecation(key) {
            let at = format!("{at}.matchExpressions[{index}].key");
            warnings.push(format!("{at}: {key} is {advice}"));
        }
        let given = list(expression, "/values").iter().filter(|_| values);
        for (number, value) in given.enumerate() {
            let value = value.as_str().unwrap_or_default();
            if let Err(rule) = names::check_label_value(value) {
                let at = format!("{at}.matchExpressions[{index}].values[{number}]");
                warnings.push(format!("{at}: {value} is invalid, {rule}"));
            }
        }
    }
    warnings
}
