//! Which requests a webhook or policy is for: rules, selectors and `matchPolicy`.
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/#matching-requests-rules>

use crate::attributes::{
    Attributes, GroupVersionKind, GroupVersionResource, Operation, ResourceVersion,
};
use coracle_object::json_fields::{list, text};
use coracle_object::selector::LabelSelector;
use serde_json::Value;

const NAMESPACES: GroupVersionResource = GroupVersionResource {
    group: "",
    version: "v1",
    resource: "namespaces",
};

/// Webhook configurations and policies decide about no object of these kinds, so that a broken one can always be mended.
const EXEMPT: &[&str] = &[
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
];

/// Whether objects of this kind configure admission themselves.
pub fn is_exempt(kind: &GroupVersionKind) -> bool {
    kind.group == "admissionregistration.k8s.io" && EXEMPT.contains(&kind.kind)
}

/// A `RuleWithOperations`, or a `NamedRuleWithOperations` of a policy.
#[derive(Debug)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    /// Resource and subresource; the latter is empty for the resource itself.
    resources: Vec<(String, String)>,
    scope: Scope,
    /// Empty: all names.
    names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Cluster,
    Namespaced,
}

impl Rule {
    fn from_json(rule: &Value) -> Rule {
        let texts = |field: &str| -> Vec<String> {
            let texts = list(rule, field).iter().filter_map(Value::as_str);
            texts.map(str::to_owned).collect()
        };
        let resources = texts("/resources").into_iter().map(|resource| {
            let parts = resource.split_once('/');
            parts.map_or((resource.clone(), String::new()), |(of, part)| {
                (of.to_owned(), part.to_owned())
            })
        });
        Rule {
            operations: texts("/operations"),
            groups: texts("/apiGroups"),
            versions: texts("/apiVersions"),
            resources: resources.collect(),
            scope: match text(rule, "/scope") {
                "Cluster" => Scope::Cluster,
                "Namespaced" => Scope::Namespaced,
                _ => Scope::All,
            },
            names: texts("/resourceNames"),
        }
    }

    /// `resource`: the requested one or another version of it.
    fn matches(&self, request: &Attributes<'_>, resource: &GroupVersionResource) -> bool {
        let is_cluster_wide = *resource == NAMESPACES || request.namespace.is_empty();
        let in_scope = match self.scope {
            Scope::All => true,
            Scope::Cluster => is_cluster_wide,
            Scope::Namespaced => !is_cluster_wide,
        };
        in_scope
            && contains(&self.operations, request.operation.as_str())
            && contains(&self.groups, resource.group)
            && contains(&self.versions, resource.version)
            && self.resources.iter().any(|(name, part)| {
                (name == "*" || name == resource.resource)
                    && (part == "*" || part == request.subresource)
            })
            && (self.names.is_empty() || self.names.iter().any(|name| name == request.name))
    }
}

/// Whether the list has this text or `*`.
fn contains(allowed: &[String], text: &str) -> bool {
    allowed.iter().any(|entry| entry == "*" || entry == text)
}

/// Selects the requests that a webhook or policy is for.
#[derive(Debug)]
pub struct Matcher {
    /// `None`: all resources.
    rules: Option<Vec<Rule>>,
    excluded: Vec<Rule>,
    /// Whether rules for one version of a resource also select requests to the others.
    matches_equivalent: bool,
    namespaces: LabelSelector,
    objects: LabelSelector,
}

impl Matcher {
    /// Reads the `rules`, `matchPolicy` and selectors of a webhook.
    pub fn of_webhook(webhook: &Value) -> Result<Matcher, String> {
        Matcher::new(webhook, Some(rules(webhook, "/rules")), Vec::new())
    }

    /// Reads the `MatchResources` of a policy or binding. Without any `resourceRules` it selects all resources.
    pub fn of_policy(resources: &Value) -> Result<Matcher, String> {
        let included = Some(rules(resources, "/resourceRules")).filter(|rules| !rules.is_empty());
        let excluded = rules(resources, "/excludeResourceRules");
        Matcher::new(resources, included, excluded)
    }

    fn new(
        fields: &Value,
        rules: Option<Vec<Rule>>,
        excluded: Vec<Rule>,
    ) -> Result<Matcher, String> {
        Ok(Matcher {
            rules,
            excluded,
            matches_equivalent: text(fields, "/matchPolicy") != "Exact",
            namespaces: LabelSelector::from_json(&fields["namespaceSelector"])?,
            objects: LabelSelector::from_json(&fields["objectSelector"])?,
        })
    }

    /// Returns the version of the resource that the rules ask for, or `None` if the request is none of theirs.
    ///
    /// `equivalents`: the other versions of the requested resource. `namespace` reads the request's Namespace, which is
    /// only done for rules that select by it.
    pub fn matches<E>(
        &self,
        request: &Attributes<'_>,
        equivalents: &[ResourceVersion],
        namespace: impl FnOnce() -> Result<Value, E>,
    ) -> Result<Option<ResourceVersion>, E> {
        let matched = self.find(request, equivalents);
        let Some(matched) = matched.filter(|_| self.selects_object(request)) else {
            return Ok(None);
        };
        Ok(self
            .selects_namespace(request, namespace)?
            .then_some(matched))
    }

    /// Like [`Matcher::matches`], but looks only at the rules, not at labels.
    pub fn find(
        &self,
        request: &Attributes<'_>,
        equivalents: &[ResourceVersion],
    ) -> Option<ResourceVersion> {
        if self
            .first_match(&self.excluded, request, equivalents)
            .is_some()
        {
            return None;
        }
        match &self.rules {
            None => Some(request.requested),
            Some(rules) => self.first_match(rules, request, equivalents),
        }
    }

    /// The version that the first matching rule asks for. Rules that name the requested version itself go first.
    fn first_match(
        &self,
        rules: &[Rule],
        request: &Attributes<'_>,
        equivalents: &[ResourceVersion],
    ) -> Option<ResourceVersion> {
        let requested = &request.requested;
        if rules
            .iter()
            .any(|rule| rule.matches(request, &requested.resource))
        {
            return Some(*requested);
        }
        if !self.matches_equivalent {
            return None;
        }
        rules.iter().find_map(|rule| {
            let mut others = equivalents.iter();
            let found = others.find(|other| rule.matches(request, &other.resource));
            found.copied()
        })
    }

    /// An update is selected by the labels before or after it.
    fn selects_object(&self, request: &Attributes<'_>) -> bool {
        let objects = [request.object, request.old_object];
        self.objects.is_empty()
            || objects
                .into_iter()
                .flatten()
                .any(|object| self.objects.matches_object(object))
    }

    /// Cluster-wide resources except Namespaces have no labels to select by, and are always selected.
    fn selects_namespace<E>(
        &self,
        request: &Attributes<'_>,
        namespace: impl FnOnce() -> Result<Value, E>,
    ) -> Result<bool, E> {
        let is_namespace = request.requested.resource.resource == NAMESPACES.resource;
        if self.namespaces.is_empty() || request.namespace.is_empty() && !is_namespace {
            return Ok(true);
        }
        // The stored Namespace lacks the labels that this request gives it.
        let is_written = matches!(request.operation, Operation::Create | Operation::Update);
        if let Some(object) = request.object
            && is_namespace
            && is_written
            && request.subresource.is_empty()
        {
            return Ok(self.namespaces.matches_object(object));
        }
        Ok(self.namespaces.matches_object(&namespace()?))
    }
}

fn rules(fields: &Value, pointer: &str) -> Vec<Rule> {
    list(fields, pointer).iter().map(Rule::from_json).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UserInfo;
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    static NO_EXTRA: BTreeMap<String, Vec<String>> = BTreeMap::new();

    fn version(
        group: &'static str,
        version: &'static str,
        resource: &'static str,
    ) -> ResourceVersion {
        ResourceVersion {
            resource: GroupVersionResource {
                group,
                version,
                resource,
            },
            kind: GroupVersionKind {
                group,
                version,
                kind: "Any",
            },
        }
    }

    fn request(requested: ResourceVersion, namespace: &'static str) -> Attributes<'static> {
        Attributes {
            operation: Operation::Create,
            requested,
            stored: requested,
            subresource: "",
            namespace,
            name: "web",
            user: UserInfo {
                name: "jo",
                uid: "",
                groups: &[],
                extra: &NO_EXTRA,
            },
            object: None,
            old_object: None,
            options: None,
            dry_run: false,
        }
    }

    fn unread() -> Result<Value, Infallible> {
        panic!("the Namespace is not needed")
    }

    fn rule(operations: &[&str], groups: &[&str], versions: &[&str], resources: &[&str]) -> Value {
        json!({"operations": operations, "apiGroups": groups, "apiVersions": versions, "resources": resources})
    }

    #[test]
    fn rules_select_by_operation_resource_and_scope() {
        let any = &["*"][..];
        let (core, v1) = (&[""][..], &["v1"][..]);
        for (mut rule, scope, part, expected) in [
            (rule(any, any, any, &["*"]), "*", "", true),
            (rule(any, any, any, &["*"]), "*", "status", false),
            (rule(any, any, any, &["*/*"]), "*", "status", true),
            (rule(any, any, any, &["*/*"]), "*", "", true),
            (rule(any, any, any, &["pods/*"]), "*", "", true),
            (rule(any, any, any, &["pods/*"]), "*", "exec", true),
            (rule(any, any, any, &["*/scale"]), "*", "", false),
            (rule(any, any, any, &["*/scale"]), "*", "scale", true),
            (rule(any, any, any, &["services/*"]), "*", "status", false),
            (rule(any, core, v1, &["pods"]), "*", "", true),
            (rule(any, core, v1, &["pods"]), "Namespaced", "", true),
            (rule(any, core, v1, &["pods"]), "Cluster", "", false),
            (
                rule(&["UPDATE", "CREATE"], core, v1, &["pods"]),
                "*",
                "",
                true,
            ),
            (rule(&["DELETE"], core, v1, &["pods"]), "*", "", false),
            (rule(any, &["apps"], v1, &["pods"]), "*", "", false),
            (rule(any, core, &["v2"], &["pods"]), "*", "", false),
        ] {
            rule["scope"] = scope.into();
            let matcher = Matcher::of_webhook(&json!({"rules": [rule]})).unwrap();
            let request = Attributes {
                subresource: part,
                ..request(version("", "v1", "pods"), "a")
            };
            let found = matcher.matches(&request, &[], unread).unwrap();
            assert_eq!(found.is_some(), expected, "{rule} {part}");
        }
    }

    #[test]
    fn a_namespace_is_a_cluster_wide_object_with_labels() {
        for (scope, expected) in [("Cluster", true), ("Namespaced", false), ("*", true)] {
            let mut rule = rule(&["*"], &["*"], &["*"], &["*"]);
            rule["scope"] = scope.into();
            let fields = json!({"rules": [rule], "namespaceSelector": {"matchLabels": {"a": "b"}}});
            let matcher = Matcher::of_webhook(&fields).unwrap();
            let object = json!({"metadata": {"labels": {"a": "b"}}});
            let created = Attributes {
                object: Some(&object),
                ..request(version("", "v1", "namespaces"), "web")
            };
            let found = matcher.matches(&created, &[], unread).unwrap();
            assert_eq!(found.is_some(), expected, "{scope}");
            let deleted = Attributes {
                operation: Operation::Delete,
                object: None,
                ..created
            };
            let unlabelled = || Ok::<_, Infallible>(json!({}));
            assert_eq!(matcher.matches(&deleted, &[], unlabelled).unwrap(), None);
        }
    }

    #[test]
    fn selectors_compare_labels_of_namespace_and_object() {
        let fields = json!({
            "rules": [rule(&["*"], &["*"], &["*"], &["*"])],
            "namespaceSelector": {"matchExpressions": [{"key": "exempt", "operator": "DoesNotExist"}]},
            "objectSelector": {"matchLabels": {"app": "web"}},
        });
        let matcher = Matcher::of_webhook(&fields).unwrap();
        let web = json!({"metadata": {"labels": {"app": "web"}}});
        let other = json!({"metadata": {"labels": {"app": "other"}}});
        let exempt = json!({"metadata": {"labels": {"exempt": ""}}});
        for (object, old, namespace, expected) in [
            (Some(&web), None, &other, true),
            (Some(&other), Some(&web), &other, true),
            (Some(&other), None, &other, false),
            (None, None, &other, false),
            (Some(&web), None, &exempt, false),
        ] {
            let request = Attributes {
                object,
                old_object: old,
                ..request(version("", "v1", "pods"), "a")
            };
            let found = matcher.matches(&request, &[], || Ok::<_, Infallible>(namespace.clone()));
            assert_eq!(found.unwrap().is_some(), expected, "{object:?} {old:?}");
        }
        // Cluster-wide objects are in no Namespace that could be exempt.
        let request = Attributes {
            object: Some(&web),
            ..request(version("", "v1", "nodes"), "")
        };
        assert!(matcher.matches(&request, &[], unread).unwrap().is_some());
        // A Namespace that cannot be read is only an error if everything else matches.
        let missing = || Err::<Value, _>("not found");
        let in_namespace = |object| Attributes {
            object: Some(object),
            ..super::tests::request(version("", "v1", "pods"), "a")
        };
        assert_eq!(
            matcher.matches(&in_namespace(&other), &[], missing),
            Ok(None)
        );
        assert!(matcher.matches(&in_namespace(&web), &[], missing).is_err());
    }

    #[test]
    fn equivalent_versions_match_unless_exact_ones_are_asked_for() {
        let (old, new) = (version("a.b", "v1", "wares"), version("a.b", "v2", "wares"));
        let of = |versions: &[&str], policy: &str| {
            let rules = [rule(&["*"], &["a.b"], versions, &["wares"])];
            Matcher::of_webhook(&json!({"rules": rules, "matchPolicy": policy})).unwrap()
        };
        for (matcher, expected) in [
            (of(&["v1"], "Equivalent"), Some(old)),
            (of(&["v1"], "Exact"), None),
            (of(&["v1", "v2"], "Equivalent"), Some(new)),
            (of(&["v3"], "Equivalent"), None),
        ] {
            let found = matcher.matches(&request(new, "a"), &[old], unread);
            assert_eq!(found.unwrap(), expected);
        }
    }

    #[test]
    fn policies_select_by_name_and_may_exclude() {
        let mut named = rule(&["*"], &["*"], &["*"], &["*"]);
        named["resourceNames"] = json!(["web"]);
        for (fields, expected) in [
            (json!({}), true),
            (json!({"resourceRules": [named]}), true),
            (json!({"excludeResourceRules": [named]}), false),
            (
                json!({"resourceRules": [named], "excludeResourceRules": [named]}),
                false,
            ),
        ] {
            let matcher = Matcher::of_policy(&fields).unwrap();
            let web = request(version("", "v1", "pods"), "a");
            let found = matcher.matches(&web, &[], unread).unwrap();
            assert_eq!(found.is_some(), expected, "{fields}");
        }
        let matcher = Matcher::of_policy(&json!({"resourceRules": [named]})).unwrap();
        let other = Attributes {
            name: "other",
            ..request(version("", "v1", "pods"), "a")
        };
        assert_eq!(matcher.matches(&other, &[], unread).unwrap(), None);
    }
}
