//! The policies of other controllers, such as Envoy Gateway's SecurityPolicy. We obey none of them.
//!
//! A policy closes its targets, unless all its settings are known to protect nothing.

use super::Kind;
use super::objects::{Metadata, Name};
use coracle_object::json_fields::{Fields, list, map, present, text};
use coracle_object::selector::LabelSelector;
use serde_json::{Value, json};

/// The fields with which a policy names its targets. A kind whose definition has none of them is no such policy.
pub const TARGET_FIELDS: [&str; 3] = ["targetRef", "targetRefs", "targetSelectors"];

/// Settings of Envoy Gateway and NGINX Gateway Fabric that tune connections and buffers, or only allow more. Their
/// counterparts are harmless on an Ingress too.
const HARMLESS: &[&str] = &[
    "body",
    "buffering",
    "circuitBreaker",
    "clientIPDetection",
    "compression",
    "compressor",
    "connection",
    "cors",
    "dns",
    "enableProxyProtocol",
    "healthCheck",
    "http1",
    "http2",
    "http3",
    "httpUpgrade",
    "keepAlive",
    "loadBalancer",
    "mergeType",
    "proxyProtocol",
    "requestBuffer",
    "responseOverride",
    "retry",
    "tcpKeepalive",
    "telemetry",
    "timeout",
    "tracing",
    "useClientProtocol",
];

/// Judges a CustomResourceDefinition by its name.
pub fn may_define_foreign_policies(definition: &str) -> bool {
    let plural = definition.split('.').next().unwrap_or_default();
    plural.ends_with("policies") && definition != Kind::BackendTlsPolicy.definition()
}

#[derive(Debug, PartialEq)]
pub struct ForeignPolicy {
    /// Such as `SecurityPolicy shop/sign-in`.
    description: String,
    namespace: String,
    targets: Vec<Target>,
    /// The settings that may protect.
    protections: Vec<String>,
}

#[derive(Debug, PartialEq)]
struct Target {
    kind: String,
    /// Empty for a selector.
    name: String,
    section: String,
    selector: Value,
}

impl ForeignPolicy {
    /// `None`: it has no targets.
    pub fn parse(kind: &str, policy: &Value) -> Option<ForeignPolicy> {
        let spec = policy.field("spec");
        let single = spec.get("targetRef").into_iter();
        let targets = single
            .chain(list(spec, "/targetRefs"))
            .chain(list(spec, "/targetSelectors"));
        let target = |target: &Value| Target {
            kind: text(target, "/kind").to_owned(),
            name: text(target, "/name").to_owned(),
            section: text(target, "/sectionName").to_owned(),
            selector: json!({
                "matchLabels": map(target, "/matchLabels"),
                "matchExpressions": list(target, "/matchExpressions"),
            }),
        };
        let targets: Vec<Target> = targets.map(target).collect();

        let may_protect = |(key, value): &(&String, &Value)| match key.as_str() {
            "tls" => present(value, "/clientValidation"),
            key => !HARMLESS.contains(&key) && !TARGET_FIELDS.contains(&key),
        };
        let protections = map(policy, "/spec").iter().filter(may_protect);

        let name = Name::of(policy);
        (!targets.is_empty()).then(|| ForeignPolicy {
            description: format!("{kind} {name}"),
            namespace: name.namespace,
            targets,
            protections: protections.map(|(key, _)| key.clone()).collect(),
        })
    }

    /// `section` is a listener's name. `None`: any section counts.
    pub(super) fn targets(&self, kind: Kind, object: &Metadata, section: Option<&str>) -> bool {
        let is_meant = |target: &Target| {
            let is_selected = || {
                let selector = LabelSelector::from_json(&target.selector);
                selector
                    .ok()
                    .is_none_or(|selector| selector.matches(&object.labels))
            };
            target.kind == kind.name()
                && (target.name == object.name || target.name.is_empty() && is_selected())
                && section.is_none_or(|section| ["", section].contains(&target.section.as_str()))
        };

        // A tenant's policy must not close the routes of other namespaces.
        ["", &object.namespace].contains(&self.namespace.as_str())
            && self.targets.iter().any(is_meant)
    }

    /// Why its targets are closed. `None`: they are not.
    pub(super) fn refusal(&self) -> Option<String> {
        (!self.protections.is_empty()).then(|| {
            format!(
                "{} asks for {}, which only its own controller gives; add the annotations for a password, an address \
                 list, a sign-in or a rate limit, and then delete that policy",
                self.description,
                self.protections.join(", ")
            )
        })
    }

    pub(super) fn warning(&self) -> String {
        format!("{} has no effect on the built-in ingress", self.description)
    }
}
