//! Finds the password and the sign-in that apply to a route.

use coracle_ingress_rules::annotations::translate;
use coracle_ingress_rules::route::Policy;
use coracle_object::json_fields::{list, map, text};
use serde_json::{Map, Value, json};
use std::sync::Arc;

const AUTH_PREFIX: &str = "nginx.ingress.kubernetes.io/auth-";
const AUTH_SECRET: &str = "nginx.ingress.kubernetes.io/auth-secret";

/// The annotations by which a Gateway or a class guards its routes.
#[derive(Clone, Default)]
pub struct Defaults {
    annotations: Map<String, Value>,
    /// That of the Gateway, if it names the password Secret.
    namespace: Option<String>,
}

impl Defaults {
    /// Adds those of an object that is nearer to the route.
    pub fn with(mut self, object: &Value) -> Defaults {
        let own = map(object, "/metadata/annotations");
        let guards = own.iter().filter(|(key, _)| key.starts_with(AUTH_PREFIX));
        (self.annotations).extend(guards.map(|(key, value)| (key.clone(), value.clone())));

        let namespace = text(object, "/metadata/namespace");
        if own.contains_key(AUTH_SECRET) && !namespace.is_empty() {
            self.namespace = Some(namespace.to_owned());
        }
        self
    }

    /// Reads the route's guards as those of an Ingress with the same hosts.
    pub fn policy(&self, route: &Value) -> Arc<Policy> {
        let own = map(route, "/metadata/annotations");
        let namespace = match &self.namespace {
            Some(namespace) if !own.contains_key(AUTH_SECRET) => namespace,
            _ => text(route, "/metadata/namespace"),
        };
        let hosts = list(route, "/spec/hostnames").iter();
        let rules: Vec<Value> = hosts.map(|host| json!({"host": host})).collect();

        let ingress = json!({"metadata": {"namespace": namespace, "annotations": own}, "spec": {"rules": rules}});
        let class = json!({"metadata": {"annotations": self.annotations}});
        translate(&ingress, &class).policy
    }
}
