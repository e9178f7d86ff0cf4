//! Node selectors: one term must match, with all of its expressions.
//! <https://kubernetes.io/docs/reference/kubernetes-api/workload-resources/pod-v1/#NodeAffinity>

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use std::collections::BTreeMap;

/// The only field that upstream supports in `matchFields`.
const NAME_FIELD: &str = "metadata.name";

/// Whether the selector matches a node with this name and these labels.
pub fn matches(selector: &NodeSelector, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let mut terms = selector.node_selector_terms.iter();
    terms.any(|term| term_matches(term, name, labels))
}

/// Whether a term matches the node. A term without expressions matches nothing, as upstream.
pub fn term_matches(
    term: &NodeSelectorTerm,
    name: &str,
    labels: &BTreeMap<String, String>,
) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let empty = expressions.is_empty() && fields.is_empty();
    !empty
        && expressions
            .iter()
            .all(|e| requirement_matches(e, labels.get(&e.key).map(String::as_str)))
        && fields
            .iter()
            .all(|f| f.key == NAME_FIELD && requirement_matches(f, Some(name)))
}

fn requirement_matches(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let listed = |value: &str| values.iter().any(|v| v == value);
    let compare =
        || -> Option<(i64, i64)> { Some((value?.parse().ok()?, values.first()?.parse().ok()?)) };
    match requirement.operator.as_str() {
        "In" => value.is_some_and(listed),
        "NotIn" => !value.is_some_and(listed),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => compare().is_some_and(|(own, bound)| own > bound),
        "Lt" => compare().is_some_and(|(own, bound)| own < bound),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn terms_and_operators() {
        let labels = BTreeMap::from([
            ("disk".to_string(), "ssd".to_string()),
            ("cores".to_string(), "4".to_string()),
        ]);
        let one = |key: &str, operator: &str, values: &[&str]| json!({"key": key, "operator": operator, "values": values});
        for (terms, want) in [
            (json!([]), false),
            (json!([{}]), false),
            (
                json!([{"matchExpressions": [one("disk", "In", &["ssd"])]}]),
                true,
            ),
            (
                json!([{"matchExpressions": [one("disk", "In", &["hdd"])]}, {"matchExpressions": [one("cores", "Exists", &[])]}]),
                true,
            ),
            (
                json!([{"matchExpressions": [one("disk", "In", &["ssd"]), one("cores", "Gt", &["4"])]}]),
                false,
            ),
            (
                json!([{"matchExpressions": [one("cores", "Gt", &["3"]), one("cores", "Lt", &["5"])]}]),
                true,
            ),
            (
                json!([{"matchExpressions": [one("gpu", "NotIn", &["a"]), one("gpu", "DoesNotExist", &[])]}]),
                true,
            ),
            (
                json!([{"matchFields": [one("metadata.name", "In", &["n"])]}]),
                true,
            ),
            (
                json!([{"matchFields": [one("metadata.name", "In", &["m"])]}]),
                false,
            ),
            (
                json!([{"matchExpressions": [one("disk", "Odd", &[])]}]),
                false,
            ),
        ] {
            let selector: NodeSelector =
                serde_json::from_value(json!({"nodeSelectorTerms": terms})).unwrap();
            assert_eq!(matches(&selector, "n", &labels), want, "{terms}");
        }
    }
}
