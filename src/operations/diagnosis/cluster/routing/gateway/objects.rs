//! The fields of GatewayClasses, Gateways and routes that the checks need.

use super::conditions::Conditions;
use super::guards::Defaults;
use super::tls_policies::TlsPolicy;
use crate::cluster::objects::{is_ignored, name_of};
use crate::cluster::routing::ingress::Backend;
use crate::cluster::routing::last_edit;
use crate::cluster::routing::owner::{Owner, has_issuer};
use crate::problem::ObjectName;
use coracle_ingress_rules::gateway::objects::{ListenerSpec, Name, Reference};
use coracle_ingress_rules::gateway::{CLASS, CONTROLLER, Kind, hostname};
use coracle_ingress_rules::route::Policy;
use coracle_object::json_fields::{Fields, integer, list, text};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Empty without the definitions.
#[derive(Default)]
pub struct GatewayApi {
    /// By name. `None`: they could not be read.
    pub classes: Option<BTreeMap<String, Class>>,
    pub gateways: BTreeMap<ObjectName, Gateway>,
    pub known_gateways: KnownGateways,
    pub routes: Vec<Route>,
    pub tls_policies: Vec<TlsPolicy>,
    /// Those of the IngressClass `coracle`, which routes inherit too.
    pub ingress_defaults: Defaults,
    /// Present if only this namespace is judged.
    pub namespace: Option<String>,
}

/// Tells a Gateway that does not exist from one that could not be read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum KnownGateways {
    #[default]
    None,
    OfNamespace,
    All,
}

pub struct Class {
    pub name: ObjectName,
    pub controller: String,
    defaults: Defaults,
    pub conditions: Conditions,
    pub is_ignored: bool,
    pub edited: i64,
}

pub struct Gateway {
    pub name: ObjectName,
    pub class: String,
    pub is_ours: bool,
    pub listeners: Vec<Listener>,
    pub conditions: Conditions,
    defaults: Defaults,
    pub has_issuer: bool,
    pub is_ignored: bool,
    pub generation: i64,
    pub edited: i64,
}

pub struct Listener {
    pub name: String,
    /// Empty for all hosts.
    pub hostname: String,
    pub port: u16,
    /// Without those that it has no grant for.
    pub secrets: Vec<ObjectName>,
    pub conditions: Conditions,
}

pub struct Route {
    pub name: ObjectName,
    pub hostnames: Vec<String>,
    pub parents: Vec<Parent>,
    /// The Services that get requests.
    pub backends: BTreeSet<Backend>,
    pub is_ignored: bool,
    pub generation: i64,
    pub edited: i64,
}

pub struct Parent {
    /// A Gateway, or an object of a kind that is not read, such as a mesh's Service.
    pub name: ObjectName,
    pub reference: Reference,
    pub conditions: Conditions,
    /// Present if the built-in ingress serves it. It has the guards of the route and of the Gateway.
    pub policy: Option<Arc<Policy>>,
}

impl GatewayApi {
    /// Takes the classes first, and then the Gateways.
    pub fn add(&mut self, kind: Kind, object: &Value) {
        match kind {
            Kind::GatewayClass => {
                let class = Class::new(self, object);
                let classes = self.classes.get_or_insert_default();
                classes.insert(class.name.name.clone(), class);
            }
            Kind::Gateway => {
                let gateway = Gateway::new(self, object);
                self.gateways.insert(gateway.name.clone(), gateway);
            }
            Kind::HttpRoute | Kind::GrpcRoute => self.routes.push(Route::new(self, kind, object)),
            Kind::BackendTlsPolicy => self.tls_policies.push(TlsPolicy::new(self, object)),
            Kind::ReferenceGrant => {}
        }
    }

    pub fn class(&self, name: &str) -> Option<&Class> {
        self.classes.as_ref()?.get(name)
    }

    /// False if no Gateway has this controller, so that its entries in a status are left over.
    pub fn may_use(&self, controller: &str) -> bool {
        let has_it = |gateway: &Gateway| {
            (self.class(&gateway.class)).is_none_or(|class| class.controller == controller)
        };
        self.known_gateways != KnownGateways::All || self.gateways.values().any(has_it)
    }

    pub fn is_in_scope(&self, object: &ObjectName) -> bool {
        (self.namespace.as_ref()).is_none_or(|namespace| *namespace == object.namespace)
    }

    pub fn gateway_of(&self, parent: &Parent) -> Option<&Gateway> {
        let gateway = self.gateways.get(&parent.name);
        gateway.filter(|_| parent.reference.is_gateway())
    }

    /// Whether the parent is a Gateway that certainly does not exist.
    pub fn lacks(&self, parent: &Parent) -> bool {
        let is_known = match self.known_gateways {
            KnownGateways::None => false,
            KnownGateways::OfNamespace => self.is_in_scope(&parent.name),
            KnownGateways::All => true,
        };
        is_known && parent.reference.is_gateway() && self.gateway_of(parent).is_none()
    }

    /// The certificates of the Gateways that are judged, each with its Gateway.
    pub fn secrets(&self) -> impl Iterator<Item = (&ObjectName, &ObjectName)> {
        let gateways = self.gateways.values();
        let judged = gateways.filter(|gateway| self.is_in_scope(&gateway.name));
        judged.flat_map(|gateway| {
            let secrets = gateway.listeners.iter().flat_map(|one| &one.secrets);
            secrets.map(|secret| (secret, &gateway.name))
        })
    }
}

impl Class {
    fn new(api: &GatewayApi, class: &Value) -> Class {
        Class {
            name: name_of(Kind::GatewayClass.name(), class),
            controller: text(class, "/spec/controllerName").to_owned(),
            defaults: api.ingress_defaults.with_class(class),
            conditions: Conditions::of(class.field("status")),
            is_ignored: is_ignored(class),
            edited: last_edit(class),
        }
    }

    pub fn owner(&self) -> Owner<'_> {
        Owner {
            name: &self.name,
            is_ours: self.controller == CONTROLLER,
            edited: self.edited,
        }
    }
}

impl Gateway {
    fn new(api: &GatewayApi, gateway: &Value) -> Gateway {
        let class = text(gateway, "/spec/gatewayClassName");
        let controller = api.class(class).map(|class| class.controller.as_str());
        let defaults = api
            .class(class)
            .map_or(&api.ingress_defaults, |class| &class.defaults);

        Gateway {
            name: name_of(Kind::Gateway.name(), gateway),
            class: class.to_owned(),
            is_ours: controller.map_or(class == CLASS, |controller| controller == CONTROLLER),
            listeners: listeners(gateway),
            conditions: Conditions::of(gateway.field("status")),
            defaults: defaults.with_gateway(gateway),
            has_issuer: has_issuer(gateway),
            is_ignored: is_ignored(gateway),
            generation: integer(gateway, "/metadata/generation"),
            edited: last_edit(gateway),
        }
    }

    pub fn owner(&self) -> Owner<'_> {
        Owner {
            name: &self.name,
            is_ours: self.is_ours,
            edited: self.edited,
        }
    }
}

/// The Secrets that a Gateway's listeners use.
pub fn certificate_secrets(gateway: &Value) -> BTreeSet<ObjectName> {
    let listeners = listeners(gateway).into_iter();
    listeners.flat_map(|listener| listener.secrets).collect()
}

fn listeners(gateway: &Value) -> Vec<Listener> {
    let namespace = text(gateway, "/metadata/namespace");
    let listener = |spec: ListenerSpec| {
        let mut statuses = list(gateway, "/status/listeners").iter();
        let status = statuses.find(|status| text(status, "/name") == spec.name);
        let conditions = status.map_or_default(Conditions::of);

        let lacks_grant = (conditions.unmet("ResolvedRefs"))
            .is_some_and(|condition| condition.reason == "RefNotPermitted");
        let references = spec.tls.certificate_refs.iter();
        let secrets = references
            .filter(|reference| reference.is_core("Secret"))
            .map(|reference| object_name("Secret", reference, namespace))
            .filter(|secret| secret.namespace == namespace || !lacks_grant);

        Listener {
            secrets: secrets.collect(),
            name: spec.name,
            hostname: spec.hostname,
            port: spec.port,
            conditions,
        }
    };
    parsed(gateway, "/spec/listeners").map(listener).collect()
}

impl Listener {
    /// The names under which it serves a route. None of them: the route is not for this listener.
    pub fn hosts<'a>(&'a self, route: &'a Route, parent: &Parent) -> Vec<&'a str> {
        let Reference {
            section_name, port, ..
        } = &parent.reference;
        if section_name.as_ref().is_some_and(|name| *name != self.name)
            || port.is_some_and(|port| port != self.port)
        {
            return Vec::new();
        }
        hostname::served(&self.hostname, &route.hostnames)
    }
}

impl Route {
    fn new(api: &GatewayApi, kind: Kind, route: &Value) -> Route {
        let mut references: Vec<Reference> = parsed(route, "/spec/parentRefs").collect();
        // Only the status names default Gateways.
        if references.is_empty() && text(route, "/spec/useDefaultGateways") == "All" {
            references.extend(list(route, "/status/parents").iter().filter_map(parent_of));
        }
        let parents = references.into_iter();

        Route {
            name: name_of(kind.name(), route),
            hostnames: parsed(route, "/spec/hostnames").collect(),
            parents: parents
                .map(|reference| Parent::new(api, route, reference))
                .collect(),
            backends: backends(route),
            is_ignored: is_ignored(route),
            generation: integer(route, "/metadata/generation"),
            edited: last_edit(route),
        }
    }

    pub fn owner(&self) -> Owner<'_> {
        Owner {
            name: &self.name,
            is_ours: self.policies().next().is_some(),
            edited: self.edited,
        }
    }

    /// One for each parent that the built-in ingress serves.
    pub fn policies(&self) -> impl Iterator<Item = &Policy> {
        let parents = self.parents.iter();
        parents.filter_map(|parent| parent.policy.as_deref())
    }
}

fn backends(route: &Value) -> BTreeSet<Backend> {
    let namespace = text(route, "/metadata/namespace");
    let rules = list(route, "/spec/rules").iter();
    rules
        .flat_map(|rule| list(rule, "/backendRefs"))
        .filter(|backend| backend.field("weight") != 0)
        .filter_map(|backend| Reference::deserialize(backend).ok())
        .filter(|reference| reference.is_core("Service"))
        .map(|reference| {
            let Name { namespace, name } = reference.target(namespace);
            Backend {
                namespace,
                service: name,
                port: reference.port.unwrap_or(0).to_string(),
            }
        })
        .collect()
}

impl Parent {
    fn new(api: &GatewayApi, route: &Value, reference: Reference) -> Parent {
        let namespace = text(route, "/metadata/namespace");
        let name = object_name(Kind::Gateway.name(), &reference, namespace);
        let gateway = api.gateways.get(&name).filter(|_| reference.is_gateway());
        let class = gateway.and_then(|gateway| api.class(&gateway.class));

        // A controller that was replaced or removed leaves its entries behind.
        let is_same = |other: Reference| {
            object_name(Kind::Gateway.name(), &other, namespace) == name
                && other.section_name == reference.section_name
                && other.port == reference.port
        };
        let (controller, conditions) = list(route, "/status/parents")
            .iter()
            .filter(|entry| parent_of(entry).is_some_and(is_same))
            .map(|entry| (text(entry, "/controllerName"), Conditions::of(entry)))
            .filter(|(controller, _)| class.is_none_or(|class| class.controller == *controller))
            .max_by_key(|(_, conditions)| {
                let is_accepted = conditions.met("Accepted").is_some();
                (conditions.observed_generation(), is_accepted)
            })
            .unwrap_or_default();

        let is_ours = gateway.map_or(controller == CONTROLLER, |gateway| gateway.is_ours);
        let defaults = gateway.map_or(&api.ingress_defaults, |gateway| &gateway.defaults);
        Parent {
            policy: is_ours.then(|| defaults.policy(route)),
            name,
            reference,
            conditions,
        }
    }
}

fn parent_of(entry: &Value) -> Option<Reference> {
    Reference::deserialize(entry.field("parentRef")).ok()
}

/// `kind` and `namespace` are the reference's defaults.
fn object_name(kind: &str, reference: &Reference, namespace: &str) -> ObjectName {
    let target = reference.target(namespace);
    let kind = reference.kind.as_deref().unwrap_or(kind);
    ObjectName::new(kind, &target.namespace, &target.name)
}

/// The entries of a list, which the API has validated.
fn parsed<'a, T: Deserialize<'a>>(object: &'a Value, pointer: &str) -> impl Iterator<Item = T> {
    let entries = list(object, pointer).iter();
    entries.filter_map(|entry| T::deserialize(entry).ok())
}
