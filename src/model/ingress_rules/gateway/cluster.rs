//! The inputs of [`resolve`](super::resolve).

use super::foreign_policies::ForeignPolicy;
use super::objects::{
    BackendTlsPolicy, Gateway, GatewayClass, Labels, Name, Object, ReferenceGrant, Route,
};
use super::{Kind, grants};
use crate::annotations::ServiceOptions;
use coracle_object::json_fields::{Fields, integer, list, text};
use coracle_object::names::{check_label, check_subdomain};
use serde::Deserialize;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// A copy of the whole object, which kubectl keeps.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[derive(Debug, PartialEq)]
pub enum Resource {
    Class(GatewayClass),
    Gateway(Box<Gateway>),
    Route(Kind, Route),
    Grant(ReferenceGrant),
    TlsPolicy(BackendTlsPolicy),
    ForeignPolicy(ForeignPolicy),
    /// It may have been a protection, so it closes the routes of its namespace.
    Unreadable {
        namespace: String,
        why: String,
    },
}

impl Resource {
    pub fn parse(kind: Kind, object: &Value) -> Resource {
        let parsed = match kind {
            Kind::GatewayClass => parse(object).map(Resource::Class),
            Kind::Gateway => parse(object).map(Box::new).map(Resource::Gateway),
            Kind::HttpRoute | Kind::GrpcRoute => {
                parse(object).map(|route| Resource::Route(kind, route))
            }
            Kind::ReferenceGrant => parse(object).map(Resource::Grant),
            Kind::BackendTlsPolicy => parse(object).map(Resource::TlsPolicy),
        };
        parsed.unwrap_or_else(|error| {
            let name = Name::of(object);
            Resource::Unreadable {
                why: format!(
                    "{} {name} cannot be read: {error}; correct or delete it",
                    kind.name()
                ),
                namespace: name.namespace,
            }
        })
    }
}

fn parse<'a, S: Default + Deserialize<'a>>(object: &'a Value) -> serde_json::Result<Object<S>> {
    let mut object = Object::deserialize(object)?;
    object.metadata.annotations.remove(LAST_APPLIED);
    Ok(object)
}

/// A Service as a backend.
#[derive(Debug, PartialEq, Eq)]
pub struct Service {
    pub(super) ports: Vec<ServicePort>,
    /// It need not list its ports.
    pub(super) is_external_name: bool,
    /// Why the routes to it are closed, as its Ingresses are.
    pub(super) refusal: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServicePort {
    pub number: i64,
    pub name: String,
    pub app_protocol: String,
}

impl Service {
    pub fn of(service: &Value) -> Service {
        let ports = list(service, "/spec/ports").iter();
        let ports = ports.filter(|port| matches!(text(port, "/protocol"), "" | "TCP"));
        let port = |port| ServicePort {
            number: integer(port, "/port"),
            name: text(port, "/name").to_owned(),
            app_protocol: text(port, "/appProtocol").to_owned(),
        };
        Service {
            ports: ports.map(port).collect(),
            refusal: ServiceOptions::of(service).refusal,
            is_external_name: service.field(["spec", "type"]) == "ExternalName",
        }
    }
}

/// What a Gateway's own Service has got.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignment {
    pub addresses: Vec<IpAddr>,
    /// The ports on which a server accepts connections.
    pub ready_ports: BTreeSet<u16>,
}

/// How Gateways are reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// The text of the load balancer's pool, if the cluster has one.
    pub pool: Option<String>,
    /// Those of the ingress.
    pub shared_addresses: Vec<IpAddr>,
    /// By the name of a Gateway's Service.
    pub assignments: BTreeMap<String, Assignment>,
}

#[derive(Debug, Clone, Default)]
pub struct Cluster {
    pub resources: Vec<Arc<Resource>>,
    /// The labels of each namespace.
    pub namespaces: BTreeMap<String, Arc<Labels>>,
    pub services: BTreeMap<Name, Arc<Service>>,
    /// At least those of the last resolution's [`Sources`] that exist.
    pub secrets: BTreeMap<Name, Arc<Value>>,
    pub config_maps: BTreeMap<Name, Arc<Value>>,
    /// The annotations of the IngressClass `coracle`.
    pub ingress_defaults: Labels,
    pub network: Network,
}

/// The Secrets and ConfigMaps that a resolution has asked for. It is only valid if the [`Cluster`] had those that exist.
#[derive(Debug, Default)]
pub struct Sources {
    pub secrets: BTreeSet<Name>,
    pub config_maps: BTreeSet<Name>,
}

/// The cluster's objects by kind. Gateways, routes and policies come oldest first.
pub(super) struct Index<'a> {
    pub cluster: &'a Cluster,
    pub classes: Vec<&'a GatewayClass>,
    pub gateways: Vec<&'a Gateway>,
    pub routes: Vec<(Kind, &'a Route)>,
    pub tls_policies: Vec<&'a BackendTlsPolicy>,
    pub foreign_policies: Vec<&'a ForeignPolicy>,
    /// By namespace.
    pub unreadable: BTreeMap<&'a str, &'a str>,
    grants: Vec<&'a ReferenceGrant>,
    pub sources: RefCell<Sources>,
}

impl<'a> Index<'a> {
    pub fn new(cluster: &'a Cluster) -> Index<'a> {
        let mut index = Index {
            cluster,
            classes: Vec::new(),
            gateways: Vec::new(),
            routes: Vec::new(),
            tls_policies: Vec::new(),
            foreign_policies: Vec::new(),
            unreadable: BTreeMap::new(),
            grants: Vec::new(),
            sources: RefCell::default(),
        };
        for resource in &cluster.resources {
            match &**resource {
                Resource::Class(class) => index.classes.push(class),
                Resource::Gateway(gateway) => index.gateways.push(gateway),
                Resource::Route(kind, route) => index.routes.push((*kind, route)),
                Resource::Grant(grant) => index.grants.push(grant),
                Resource::TlsPolicy(policy) => index.tls_policies.push(policy),
                Resource::ForeignPolicy(policy) => index.foreign_policies.push(policy),
                Resource::Unreadable { namespace, why } => {
                    index.unreadable.insert(namespace, why);
                }
            }
        }

        let Index {
            gateways,
            routes,
            tls_policies,
            ..
        } = &mut index;
        gateways.sort_by_cached_key(|gateway| gateway.metadata.seniority());
        routes.sort_by_cached_key(|(_, route)| route.metadata.seniority());
        tls_policies.sort_by_cached_key(|policy| policy.metadata.seniority());
        index
    }

    /// Whether a `kind` in `namespace` may refer to the target. The error says how to permit it.
    pub fn check_grant(
        &self,
        kind: Kind,
        namespace: &str,
        target_kind: &str,
        target: &Name,
    ) -> Result<(), super::Fault> {
        let all = self.grants.iter().copied();
        if grants::permits(all, kind, namespace, target_kind, target) {
            return Ok(());
        }
        Err(super::Reason::RefNotPermitted.because(format!(
            "{target_kind} {target} is in another namespace; create a ReferenceGrant there for the {}s of {namespace}",
            kind.name()
        )))
    }

    pub fn secret(&self, name: &Name) -> Option<&'a Value> {
        let name = possible(name)?;
        self.sources.borrow_mut().secrets.insert(name.clone());
        self.cluster.secrets.get(name).map(Arc::as_ref)
    }

    pub fn config_map(&self, name: &Name) -> Option<&'a Value> {
        let name = possible(name)?;
        self.sources.borrow_mut().config_maps.insert(name.clone());
        self.cluster.config_maps.get(name).map(Arc::as_ref)
    }
}

/// The definitions allow any text as a name. No object has such a one, and the API would refuse to watch for it.
fn possible(name: &Name) -> Option<&Name> {
    (check_label(&name.namespace).is_ok() && check_subdomain(&name.name).is_ok()).then_some(name)
}
