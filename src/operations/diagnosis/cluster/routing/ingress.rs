//! The fields of an Ingress that the checks need.

use super::owner::{Owner, has_issuer};
use super::{last_edit, time_at};
use crate::cluster::objects::{is_ignored, name_of};
use crate::problem::ObjectName;
use coracle_ingress_rules::annotations::translate;
use coracle_ingress_rules::classes::{CLASS, class_of, is_ours, serving_class};
use coracle_ingress_rules::route::Policy;
use coracle_object::json_fields::{at, integer, list, present, text};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Ingress {
    pub name: ObjectName,
    pub class: Option<String>,
    pub has_class_field: bool,
    /// It is for the built-in ingress.
    pub is_ours: bool,
    /// Why the built-in ingress would not serve it.
    pub refusal: Option<String>,
    pub advice: String,
    pub policy: Arc<Policy>,
    pub routes: Vec<Route>,
    pub tls: Vec<Tls>,
    /// IP addresses and host names from its status.
    pub addresses: Vec<String>,
    /// It has waited too long for an address.
    pub is_overdue: bool,
    /// cert-manager is to create its Secrets.
    pub has_issuer: bool,
    pub is_ignored: bool,
    pub created: i64,
    pub edited: i64,
}

pub struct Route {
    /// Empty: any.
    pub host: String,
    pub path: Path,
    pub backend: Backend,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Path {
    Exact(String),
    /// Without a trailing slash.
    Prefix(String),
    Default,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    pub namespace: String,
    /// Empty if it is another resource.
    pub service: String,
    /// Its number or name.
    pub port: String,
}

pub struct Tls {
    pub hosts: Vec<String>,
    pub secret: ObjectName,
}

impl Ingress {
    /// `classes`: all IngressClasses, if they are known.
    pub fn new(ingress: &Value, classes: Option<&[Value]>, now: i64) -> Ingress {
        let name = name_of("Ingress", ingress);
        let class = class_of(ingress);
        let serving = serving_class(ingress, classes.into_iter().flatten());
        let translation = translate(ingress, serving.unwrap_or(&Value::Null));
        let tls = list(ingress, "/spec/tls").iter().map(|tls| Tls {
            hosts: list(tls, "/hosts")
                .iter()
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            secret: ObjectName::new("Secret", &name.namespace, text(tls, "/secretName")),
        });
        let addresses = list(ingress, "/status/loadBalancer/ingress").iter();

        Ingress {
            class: class.map(str::to_owned),
            has_class_field: present(ingress, "/spec/ingressClassName"),
            is_ours: classes.map_or(class == Some(CLASS), |classes| {
                is_ours(ingress, classes.iter())
            }),
            refusal: translation.findings.refusal(),
            advice: translation.findings.advice(),
            policy: translation.policy,
            routes: routes(ingress),
            tls: tls.collect(),
            addresses: addresses
                .map(|entry| [text(entry, "/ip"), text(entry, "/hostname")].concat())
                .collect(),
            is_overdue: coracle_object_status::assess("Ingress", ingress, now).has_failed(),
            has_issuer: has_issuer(ingress),
            is_ignored: is_ignored(ingress),
            created: time_at(ingress, "/metadata/creationTimestamp"),
            edited: last_edit(ingress),
            name,
        }
    }

    pub fn owner(&self) -> Owner<'_> {
        Owner {
            name: &self.name,
            is_ours: self.is_ours,
            edited: self.edited,
        }
    }

    /// Those that get requests.
    pub fn backends(&self) -> BTreeSet<&Backend> {
        if self.policy.redirect.is_some() {
            return BTreeSet::new();
        }
        self.routes.iter().map(|route| &route.backend).collect()
    }
}

fn routes(ingress: &Value) -> Vec<Route> {
    let route = |host: &str, path, backend: &Value| Route {
        host: host.to_owned(),
        path,
        backend: Backend {
            namespace: text(ingress, "/metadata/namespace").to_owned(),
            service: text(backend, "/service/name").to_owned(),
            port: match text(backend, "/service/port/name") {
                "" => integer(backend, "/service/port/number").to_string(),
                name => name.to_owned(),
            },
        },
    };

    let mut routes = Vec::new();
    let default = at(ingress, "/spec/defaultBackend");
    for rule in list(ingress, "/spec/rules") {
        let host = text(rule, "/host");
        for entry in list(rule, "/http/paths") {
            let path = match text(entry, "/pathType") {
                "Exact" => Path::Exact(text(entry, "/path").to_owned()),
                _ => Path::Prefix(text(entry, "/path").trim_end_matches('/').to_owned()),
            };
            routes.extend(at(entry, "/backend").map(|backend| route(host, path, backend)));
        }
        routes.extend(default.map(|backend| route(host, Path::Default, backend)));
    }
    routes.extend(default.map(|backend| route("", Path::Default, backend)));
    routes
}
