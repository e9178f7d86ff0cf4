//! The fields of Gateway API's objects. The API has validated them, and filled in most defaults.
//!
//! A field named `unknown` collects what this version does not know, which may be a protection.

use super::{GROUP, Kind};
use coracle_object::json_fields::text;
use coracle_object::selector::LabelSelector;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;

pub type Labels = BTreeMap<String, String>;
pub type UnknownFields = Map<String, Value>;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub namespace: String,
    pub name: String,
}

impl Name {
    pub fn of(object: &Value) -> Name {
        Name::new(
            text(object, "/metadata/namespace"),
            text(object, "/metadata/name"),
        )
    }

    pub fn new(namespace: &str, name: &str) -> Name {
        Name {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

/// Without its status and version, so that two are equal unless a user has changed something.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Object<S> {
    pub metadata: Metadata,
    pub spec: S,
}

pub type GatewayClass = Object<ClassSpec>;
pub type Gateway = Object<GatewaySpec>;
/// An HTTPRoute or a GRPCRoute.
pub type Route = Object<RouteSpec>;
pub type ReferenceGrant = Object<GrantSpec>;
pub type BackendTlsPolicy = Object<TlsPolicySpec>;

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub namespace: String,
    pub name: String,
    pub generation: i64,
    pub creation_timestamp: String,
    pub labels: Labels,
    pub annotations: Labels,
}

impl Metadata {
    pub fn name(&self) -> Name {
        Name::new(&self.namespace, &self.name)
    }

    /// Sorts the oldest first, which wins a conflict.
    pub fn seniority(&self) -> impl Ord + use<> {
        (self.creation_timestamp.clone(), self.name().to_string())
    }
}

/// Names a parent, a Secret, a backend or a policy's target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Reference {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl Reference {
    pub fn to_gateway(gateway: &Name) -> Reference {
        Reference {
            group: Some(GROUP.to_owned()),
            kind: Some("Gateway".to_owned()),
            namespace: Some(gateway.namespace.clone()),
            name: gateway.name.clone(),
            ..Reference::default()
        }
    }

    /// `namespace` is that of the object with the reference.
    pub fn target(&self, namespace: &str) -> Name {
        Name::new(self.namespace.as_deref().unwrap_or(namespace), &self.name)
    }

    /// Whether it names this kind of the core group, or leaves both out.
    pub fn is_core(&self, kind: &str) -> bool {
        self.is("", kind)
    }

    pub fn is_gateway(&self) -> bool {
        self.is(GROUP, "Gateway")
    }

    pub fn is_route(&self, kind: Kind) -> bool {
        self.kind.is_some() && self.is(GROUP, kind.name())
    }

    fn is(&self, group: &str, kind: &str) -> bool {
        self.group.as_deref().is_none_or(|own| own == group)
            && self.kind.as_deref().is_none_or(|own| own == kind)
    }

    /// Such as `Middleware.traefik.io auth`.
    pub fn describe(&self) -> String {
        let kind = self.kind.as_deref().unwrap_or("object");
        match self.group.as_deref().filter(|group| !group.is_empty()) {
            Some(group) => format!("{kind}.{group} {}", self.name),
            None => format!("{kind} {}", self.name),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<Reference>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewaySpec {
    pub gateway_class_name: String,
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<Address>,
    pub infrastructure: Infrastructure,
    pub tls: GatewayTls,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Address {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Empty for any address.
    pub value: String,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Infrastructure {
    pub labels: Labels,
    pub annotations: Labels,
    pub parameters_ref: Option<Reference>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GatewayTls {
    pub backend: GatewayBackendTls,
    /// Has `frontend`, which asks for clients' certificates.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayBackendTls {
    pub client_certificate_ref: Option<Reference>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerSpec {
    pub name: String,
    /// Empty for all hosts.
    pub hostname: String,
    pub port: u16,
    pub protocol: String,
    pub tls: ListenerTls,
    pub allowed_routes: AllowedRoutes,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerTls {
    pub mode: Option<String>,
    pub certificate_refs: Vec<Reference>,
    pub options: Labels,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct AllowedRoutes {
    pub namespaces: AllowedNamespaces,
    pub kinds: Vec<Reference>,
}

impl AllowedRoutes {
    /// `is_own`: the route is in the Gateway's namespace. `matches` applies a selector to the route's namespace.
    pub fn admits(
        &self,
        kind: Kind,
        is_own: bool,
        matches: impl Fn(&LabelSelector) -> bool,
    ) -> bool {
        let selector = || LabelSelector::from_json(self.namespaces.selector.as_ref()?).ok();
        (self.kinds.is_empty() || self.kinds.iter().any(|own| own.is_route(kind)))
            && match self.namespaces.from.as_deref() {
                None | Some("Same") => is_own,
                Some("All") => true,
                Some("Selector") => selector().is_some_and(|selector| matches(&selector)),
                Some(_) => false,
            }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct AllowedNamespaces {
    /// `Same`, `All` or `Selector`.
    pub from: Option<String>,
    pub selector: Option<Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteSpec {
    pub parent_refs: Vec<Reference>,
    pub hostnames: Vec<String>,
    pub rules: Vec<RuleSpec>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RuleSpec {
    pub name: Option<String>,
    pub matches: Vec<MatchSpec>,
    pub filters: Vec<FilterSpec>,
    pub backend_refs: Vec<BackendRef>,
    pub timeouts: Timeouts,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MatchSpec {
    pub path: Option<ValueMatch>,
    pub method: Option<MethodMatch>,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ValueMatch {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Empty for a path.
    pub name: String,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum MethodMatch {
    Http(String),
    Grpc {
        #[serde(rename = "type")]
        kind: Option<String>,
        service: Option<String>,
        method: Option<String>,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Timeouts {
    pub request: Option<String>,
    pub backend_request: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct BackendRef {
    pub weight: Option<u32>,
    pub filters: Vec<FilterSpec>,
    #[serde(flatten)]
    pub reference: Reference,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FilterSpec {
    #[serde(rename = "type")]
    pub kind: String,
    pub request_header_modifier: Option<Box<HeaderModifier>>,
    pub response_header_modifier: Option<Box<HeaderModifier>>,
    pub request_redirect: Option<Box<UrlChange>>,
    pub url_rewrite: Option<Box<UrlChange>>,
    pub cors: Option<Box<CorsSpec>>,
    pub extension_ref: Option<Box<Reference>>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct HeaderModifier {
    pub set: Vec<ValueMatch>,
    pub add: Vec<ValueMatch>,
    pub remove: Vec<String>,
}

/// A redirect, or a rewrite, which has only a hostname and a path.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UrlChange {
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathModifier>,
    pub status_code: Option<u16>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathModifier {
    pub replace_full_path: Option<String>,
    pub replace_prefix_match: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CorsSpec {
    pub allow_origins: Vec<String>,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub allow_credentials: bool,
    pub max_age: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GrantSpec {
    pub from: Vec<Reference>,
    /// One without a name stands for all objects of its kind.
    pub to: Vec<Reference>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TlsPolicySpec {
    pub target_refs: Vec<Reference>,
    pub validation: TlsValidation,
    pub options: Labels,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TlsValidation {
    pub hostname: String,
    pub ca_certificate_refs: Vec<Reference>,
    #[serde(rename = "wellKnownCACertificates")]
    pub well_known_authorities: Option<String>,
    pub subject_alt_names: Vec<SubjectAltName>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
pub struct SubjectAltName {
    pub hostname: Option<String>,
    pub uri: Option<String>,
}
