//! Attaches routes to listeners, and collects the results.

use super::addresses::WantedService;
use super::cluster::{Cluster, Index, Sources};
use super::gateways::{OwnGateway, refuse_parameters, without_class};
use super::listeners::Certificate;
use super::objects::{Name, Reference, Route};
use super::routes::{Attachment, Candidate, Context, Translation};
use super::rule::GatewayPort;
use super::status::{Condition, Fault, ParentStatus, Reason, Report, Status};
use super::tls_policies::TlsPolicies;
use super::{CONTROLLER, Kind, hostname};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Resolution {
    pub listeners: Vec<ServedListener>,
    pub reservations: Reservations,
    /// By Gateway. `None`: it is not accepted, and its Service stays as it is, so that a slip does not cost its address.
    pub services: BTreeMap<Name, Option<WantedService>>,
    pub statuses: BTreeMap<(Kind, Name), Status>,
    /// The routes that other controllers' policies close, each with the reason.
    pub closed_by_policies: BTreeMap<(Kind, Name), String>,
    pub sources: Sources,
}

/// For each port of the ingress, the closed matches of guarded routes whose listener is not served there. They follow
/// the routes of served listeners, so that a refused Gateway takes no request from another one.
pub type Reservations = BTreeMap<GatewayPort, Vec<Candidate>>;

#[derive(Debug)]
pub struct ServedListener {
    pub port: GatewayPort,
    /// Empty for all hosts.
    pub hostname: String,
    pub certificates: Vec<Certificate>,
    /// Within one host, the first that matches takes a request.
    pub candidates: Vec<Candidate>,
}

struct Resolver<'a> {
    index: &'a Index<'a>,
    tls_policies: TlsPolicies<'a>,
    gateways: Vec<OwnGateway<'a>>,
    positions: BTreeMap<Name, usize>,
    /// By the positions of Gateway and listener, the oldest route first.
    candidates: BTreeMap<(usize, usize), Vec<Candidate>>,
    reservations: Reservations,
    closed_by_policies: BTreeMap<(Kind, Name), String>,
    /// The Gateways with a route to each Service.
    users: BTreeMap<Name, BTreeSet<Name>>,
}

pub fn resolve(cluster: &Cluster) -> Resolution {
    let index = Index::new(cluster);
    let mut resolution = Resolution::default();
    let mut classes = BTreeMap::new();
    for class in index
        .classes
        .iter()
        .filter(|class| class.spec.controller_name == CONTROLLER)
    {
        let refusal = refuse_parameters(class.spec.parameters_ref.as_ref());
        let status = Status {
            generation: class.metadata.generation,
            report: Report::Class(Condition::accepted(refusal.as_ref())),
        };
        resolution
            .statuses
            .insert((Kind::GatewayClass, class.metadata.name()), status);
        classes.insert(&class.metadata.name, *class);
    }

    let mut gateways = Vec::new();
    for gateway in &index.gateways {
        if let Some(class) = classes.get(&gateway.spec.gateway_class_name) {
            gateways.push(OwnGateway::new(&index, gateway, class, &gateways));
        } else if let Some(status) = without_class(&index, gateway) {
            let name = gateway.metadata.name();
            resolution.services.insert(name.clone(), None);
            resolution.statuses.insert((Kind::Gateway, name), status);
        }
    }

    let names = gateways
        .iter()
        .map(|gateway| gateway.object.metadata.name());
    let mut resolver = Resolver {
        index: &index,
        tls_policies: TlsPolicies::new(&index),
        positions: names.zip(0..).collect(),
        gateways,
        candidates: BTreeMap::new(),
        reservations: BTreeMap::new(),
        closed_by_policies: BTreeMap::new(),
        users: BTreeMap::new(),
    };
    for (kind, route) in &index.routes {
        let status = resolver.attach(*kind, route);
        resolution
            .statuses
            .insert((*kind, route.metadata.name()), status);
    }

    resolver.finish(&mut resolution);
    resolution.sources = index.sources.take();
    resolution
}

impl<'a> Resolver<'a> {
    fn attach(&mut self, kind: Kind, route: &'a Route) -> Status {
        let mut by_gateway: BTreeMap<usize, Vec<&Reference>> = BTreeMap::new();
        for parent in route
            .spec
            .parent_refs
            .iter()
            .filter(|parent| parent.is_gateway())
        {
            if let Some(position) = self
                .positions
                .get(&parent.target(&route.metadata.namespace))
            {
                by_gateway.entry(*position).or_default().push(parent);
            }
        }

        let mut parents = Vec::new();
        for (position, references) in by_gateway {
            parents.extend(
                self.attach_to(position, &references, kind, route)
                    .unwrap_or_default(),
            );
        }
        Status {
            generation: route.metadata.generation,
            report: Report::Route(parents),
        }
    }

    /// Attaches the route once to each listener of one Gateway that any of the references names.
    fn attach_to(
        &mut self,
        position: usize,
        references: &[&Reference],
        kind: Kind,
        route: &'a Route,
    ) -> Option<Vec<ParentStatus>> {
        let gateway = self.gateways.get(position)?;
        let mut attachments = Vec::new();
        let mut refusals = Vec::new();
        for reference in references {
            let found = find_listeners(self.index, gateway, reference, kind, route);
            refusals.push(found.map(|found| attachments.extend(found)).err());
        }
        attachments.sort_by_key(|attachment| attachment.position);
        attachments.dedup_by_key(|attachment| attachment.position);

        let context = Context {
            index: self.index,
            tls_policies: &self.tls_policies,
            gateway,
            attachments: &attachments,
        };
        let translation = Translation::new(&context, kind, route);
        if let Some(why) = &translation.closing_policy {
            let key = (kind, route.metadata.name());
            self.closed_by_policies.insert(key, why.clone());
        }
        for service in translation
            .services
            .iter()
            .filter(|_| !attachments.is_empty())
        {
            let users = self.users.entry(service.clone()).or_default();
            users.insert(gateway.object.metadata.name());
        }

        for attachment in &attachments {
            let gateway = self.gateways.get_mut(position)?;
            let is_served = gateway.is_served();
            let listener = gateway.listeners.get_mut(attachment.position)?;
            listener.attached_routes += usize::from(translation.refusal.is_none());
            let Some(port) = listener.port.as_ref().filter(|_| is_served) else {
                if let Some(port) = &listener.shared_port {
                    let hosts = attachment.hosts.iter();
                    let closed = hosts.flat_map(|host| translation.reservations(port, host));
                    let all = self.reservations.entry(port.clone()).or_default();
                    all.extend(closed);
                }
                continue;
            };
            let all = self
                .candidates
                .entry((position, attachment.position))
                .or_default();
            for host in &attachment.hosts {
                all.extend(match listener.obstacle() {
                    None => translation.candidates(port, host),
                    Some(_) => translation.reservations(port, host),
                });
            }
        }

        let status = |(reference, refusal): (&&Reference, Option<Fault>)| ParentStatus {
            parent: (*reference).clone(),
            conditions: vec![
                Condition::accepted(refusal.as_ref().or(translation.refusal.as_ref()))
                    .with_warnings(&translation.warnings),
                Condition::resolved_refs(translation.unresolved.as_ref()),
            ],
        };
        Some(references.iter().zip(refusals).map(status).collect())
    }

    fn finish(mut self, resolution: &mut Resolution) {
        for (position, gateway) in self.gateways.iter().enumerate() {
            let name = gateway.object.metadata.name();
            resolution
                .statuses
                .insert((Kind::Gateway, name.clone()), gateway.status(self.index));

            let service = gateway.service.clone().ok();
            let has_own_ports = service.as_ref().map(|service| !service.ports.is_empty());
            let has_no_ports = gateway
                .listeners
                .iter()
                .all(|listener| listener.port.is_none());
            if has_own_ports != Some(false) || has_no_ports {
                resolution
                    .services
                    .insert(name, service.filter(|_| !has_no_ports));
            }

            for (own_position, listener) in gateway.listeners.iter().enumerate() {
                let Some(port) = listener.port.clone().filter(|_| gateway.is_served()) else {
                    continue;
                };
                let mut candidates = self
                    .candidates
                    .remove(&(position, own_position))
                    .unwrap_or_default();
                candidates.sort_by_key(|candidate| Reverse(candidate.precedence));
                resolution.listeners.push(ServedListener {
                    port,
                    hostname: listener.spec.hostname.clone(),
                    certificates: listener.certificates.clone(),
                    candidates,
                });
            }
        }

        for candidates in self.reservations.values_mut() {
            candidates.sort_by_key(|candidate| Reverse(candidate.precedence));
        }
        resolution.reservations = self.reservations;
        resolution.closed_by_policies = self.closed_by_policies;

        for (name, status) in self.tls_policies.statuses(&self.users) {
            resolution
                .statuses
                .insert((Kind::BackendTlsPolicy, name), status);
        }
    }
}

/// At least one.
fn find_listeners<'a>(
    index: &Index,
    gateway: &OwnGateway<'a>,
    parent: &Reference,
    kind: Kind,
    route: &'a Route,
) -> Result<Vec<Attachment<'a>>, Fault> {
    let name = gateway.object.metadata.name();
    let namespace = &route.metadata.namespace;
    let mut listeners: Vec<_> = gateway.listeners.iter().enumerate().collect();

    listeners.retain(|(_, listener)| listener.is_named_by(parent));
    if listeners.is_empty() {
        let names: Vec<&str> = gateway
            .listeners
            .iter()
            .map(|own| own.spec.name.as_str())
            .collect();
        return Err(Reason::NoMatchingParent.because(format!(
            "Gateway {name} has no listener with this sectionName and port; it has {}",
            names.join(", ")
        )));
    }

    listeners.retain(|(_, listener)| listener.admits(index, gateway.object, kind, namespace));
    if listeners.is_empty() {
        return Err(Reason::NotAllowedByListeners.because(format!(
            "Gateway {name} admits no {}s of the namespace {namespace}; change its listener's allowedRoutes",
            kind.name()
        )));
    }

    let attachments = listeners.iter().map(|(position, listener)| Attachment {
        position: *position,
        hosts: hostname::served(&listener.spec.hostname, &route.spec.hostnames),
    });
    let attachments: Vec<Attachment> = attachments.filter(|own| !own.hosts.is_empty()).collect();
    if attachments.is_empty() {
        let hosts: BTreeSet<&str> = listeners
            .iter()
            .map(|(_, own)| own.spec.hostname.as_str())
            .collect();
        return Err(Reason::NoMatchingListenerHostname.because(format!(
            "Gateway {name} serves only {}; change the route's hostnames, or add a listener",
            Vec::from_iter(hosts).join(", ")
        )));
    }
    Ok(attachments)
}
