//! What the checks of backends, guards and certificates know of an Ingress, a route or a Gateway.

use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_ingress_rules::gateway::Kind;
use coracle_object::json_fields::map;
use serde_json::Value;

#[derive(Clone, Copy)]
pub struct Owner<'a> {
    pub name: &'a ObjectName,
    /// It is for the built-in ingress.
    pub is_ours: bool,
    pub edited: i64,
}

impl Owner<'_> {
    pub fn problem(self, code: Code, severity: Severity, cause: Cause) -> Problem {
        Problem::new(code, severity, self.name.clone(), cause)
    }

    /// Whether a node's observation with these fields is about it.
    pub fn is_observed(self, namespace: &str, name: &str) -> bool {
        self.name.namespace == namespace && observed_name(self.name) == name
    }

    pub fn is_ingress(self) -> bool {
        self.name.kind == "Ingress"
    }
}

/// As a title names it: `HTTPRoute web`.
impl std::fmt::Display for Owner<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.name.kind, self.name.name)
    }
}

/// The name of an Ingress or a route in nodes' observations.
pub fn observed_name(object: &ObjectName) -> String {
    let route = Kind::ROUTES.iter().find(|kind| kind.name() == object.kind);
    route.map_or_else(|| object.name.clone(), |kind| kind.owner(&object.name))
}

/// Whether cert-manager is to create the object's Secrets.
pub fn has_issuer(object: &Value) -> bool {
    let mut keys = map(object, "/metadata/annotations").keys();
    keys.any(|key| key.starts_with("cert-manager.io/") || key == "kubernetes.io/tls-acme")
}
