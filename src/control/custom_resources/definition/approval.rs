//! The groups of the Kubernetes project itself are protected: their definitions must say who approved them.
//! <https://github.com/kubernetes/enhancements/pull/1111>

use coracle_object::json_fields::Fields;
use serde_json::Value;

/// The annotation with the approval: a URL, or `unapproved, …`.
pub const ANNOTATION: &str = "api-approved.kubernetes.io";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Approval {
    Invalid,
    Missing,
    Bypassed,
    Approved,
}

/// `None`: the group is not protected. Otherwise also an explanation.
pub fn approval(definition: &Value) -> Option<(Approval, String)> {
    let group = definition.field(["spec", "group"]).as_str()?;
    let is_protected = ["k8s.io", "kubernetes.io"].iter().any(|domain| {
        let parent = group.strip_suffix(domain);
        parent.is_some_and(|parent| parent.is_empty() || parent.ends_with('.'))
    });
    if !is_protected {
        return None;
    }
    let annotation = definition
        .field(["metadata", "annotations", ANNOTATION])
        .as_str();
    let annotation = annotation.unwrap_or_default();
    let has_host = |url: &str| {
        let address = url.split_once("://").map(|(_, address)| address);
        address.is_some_and(|address| !address.is_empty() && !address.starts_with('/'))
    };
    Some(if annotation.is_empty() {
        let problem = format!(
            "protected groups must have approval annotation {ANNOTATION:?}, see https://github.com/kubernetes/enhancements/pull/1111"
        );
        (Approval::Missing, problem)
    } else if annotation.starts_with("unapproved") {
        (Approval::Bypassed, format!("not approved: {annotation:?}"))
    } else if crate::formats::is_valid("uri", annotation) && has_host(annotation) {
        (Approval::Approved, format!("approved in {annotation}"))
    } else {
        let problem = format!(
            "protected groups must have approval annotation {ANNOTATION:?} with either a URL or a reason starting with \"unapproved\", see https://github.com/kubernetes/enhancements/pull/1111"
        );
        (Approval::Invalid, problem)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn protected_groups_need_an_approval() {
        for (group, annotation, want) in [
            ("example.com", "", None),
            ("notk8s.io", "", None),
            ("k8s.io", "", Some(Approval::Missing)),
            (
                "x.kubernetes.io",
                "https://example.com/1",
                Some(Approval::Approved),
            ),
            ("x.k8s.io", "unapproved, a test", Some(Approval::Bypassed)),
            ("x.k8s.io", "yes", Some(Approval::Invalid)),
            ("x.k8s.io", "/path", Some(Approval::Invalid)),
        ] {
            let definition = json!({"spec": {"group": group}, "metadata": {"annotations": {ANNOTATION: annotation}}});
            let found = approval(&definition).map(|(approval, _)| approval);
            assert_eq!(found, want, "{group} {annotation}");
        }
    }
}
