//! Finds the password and the sign-in that apply to a route.

use coracle_ingress_rules::annotations::RouteAnnotations;
use coracle_ingress_rules::gateway::objects::{Labels, Metadata};
use coracle_ingress_rules::route::Policy;
use coracle_object::json_fields::{list, map, text};
use serde_json::Value;
use std::sync::Arc;

/// The annotations by which classes and a Gateway guard its routes.
#[derive(Clone, Default)]
pub struct Defaults {
    ingress_class: Labels,
    class: Labels,
    gateway: Metadata,
}

impl Defaults {
    pub fn of_ingress_class(class: &Value) -> Defaults {
        Defaults {
            ingress_class: metadata(class).annotations,
            ..Defaults::default()
        }
    }

    pub fn with_class(&self, class: &Value) -> Defaults {
        Defaults {
            class: metadata(class).annotations,
            ..self.clone()
        }
    }

    pub fn with_gateway(&self, gateway: &Value) -> Defaults {
        Defaults {
            gateway: metadata(gateway),
            ..self.clone()
        }
    }

    pub fn policy(&self, route: &Value) -> Arc<Policy> {
        let hosts = list(route, "/spec/hostnames").iter();
        let hosts: Vec<Box<str>> = hosts.map(|host| text(host, "").into()).collect();
        let annotations = RouteAnnotations {
            route: &metadata(route),
            gateway: &self.gateway,
            class: &self.class,
            ingress_class: &self.ingress_class,
            hosts: &hosts,
            has_tls: false,
        };
        Arc::new(annotations.translate().policy)
    }
}

fn metadata(object: &Value) -> Metadata {
    let annotations = map(object, "/metadata/annotations").iter();
    Metadata {
        namespace: text(object, "/metadata/namespace").to_owned(),
        annotations: annotations
            .map(|(key, value)| (key.clone(), text(value, "").to_owned()))
            .collect(),
        ..Metadata::default()
    }
}
