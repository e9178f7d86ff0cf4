//! Judges a Gateway as a whole, and makes its status.

use super::Kind;
use super::addresses::{WantedService, service_name};
use super::cluster::{Index, Network};
use super::listeners::{Listener, certificate};
use super::objects::{Gateway, GatewayClass, Name, Reference};
use super::routes::refuse_unknown;
use super::status::{Condition, Fault, ListenerStatus, Reason, Report, Status};
use std::net::IpAddr;
use std::sync::Arc;

pub struct OwnGateway<'a> {
    pub object: &'a Gateway,
    pub class: &'a GatewayClass,
    pub listeners: Vec<Listener<'a>>,
    pub service_name: Arc<str>,
    /// The error says why the Gateway is not accepted.
    pub service: Result<WantedService, Fault>,
    /// Why it is not served although it is accepted.
    unusable_address: Option<Fault>,
    /// The Secret with its certificate for backends.
    pub client_secret: Result<Option<Name>, Fault>,
}

/// Why a class or a Gateway with parameters is not accepted.
pub fn refuse_parameters(reference: Option<&Reference>) -> Option<Fault> {
    Some(Reason::InvalidParameters.because(format!(
        "the built-in ingress reads no parameters; remove the parametersRef to {}",
        reference?.describe()
    )))
}

/// The status of a Gateway that has a Service of ours, while its class does not exist. No other controller takes it.
pub fn without_class(index: &Index, gateway: &Gateway) -> Option<Status> {
    let name = &gateway.spec.gateway_class_name;
    let assignments = &index.cluster.network.assignments;
    if !assignments.contains_key(&service_name(&gateway.metadata.name()))
        || index
            .classes
            .iter()
            .any(|class| class.metadata.name == *name)
    {
        return None;
    }

    let fault = Reason::Pending.because(format!(
        "GatewayClass {name} does not exist; correct gatewayClassName"
    ));
    Some(Status {
        generation: gateway.metadata.generation,
        report: Report::Gateway {
            addresses: Vec::new(),
            conditions: vec![
                Condition::accepted(Some(&fault)),
                Condition::programmed(Some(&fault)),
            ],
            listeners: Vec::new(),
        },
    })
}

impl<'a> OwnGateway<'a> {
    /// `older` are the Gateways that win a conflict.
    pub fn new(
        index: &Index,
        object: &'a Gateway,
        class: &'a GatewayClass,
        older: &[OwnGateway],
    ) -> OwnGateway<'a> {
        let network = &index.cluster.network;
        let service_name: Arc<str> = service_name(&object.metadata.name()).into();
        let listener = |spec| Listener::new(index, object, &service_name, spec);
        let listeners: Vec<Listener> = object.spec.listeners.iter().map(listener).collect();

        let service = wanted_service(object, class, &listeners);
        let checked = service
            .as_ref()
            .map(|service| service.check_addresses(network));
        let mut gateway = OwnGateway {
            object,
            class,
            listeners,
            service_name,
            unusable_address: checked.ok().and_then(Result::err),
            service,
            client_secret: client_secret(index, object),
        };
        gateway.yield_to(older);
        gateway
    }

    fn yield_to(&mut self, older: &[OwnGateway]) {
        for listener in &mut self.listeners {
            let conflicts = |other: &&OwnGateway| {
                other.is_served()
                    && other
                        .listeners
                        .iter()
                        .any(|own| own.conflicts_with(listener))
            };
            if let Some(rival) = older.iter().find(conflicts) {
                listener.port = None;
                listener.refusal = Some(Reason::HostnameConflict.because(format!(
                    "Gateway {} has the same hostname on this port of the nodes; give the listeners different \
                     hostnames, or give the load balancer a pool, so that each Gateway gets an address of its own",
                    rival.object.metadata.name()
                )));
            }
        }
    }

    pub fn is_served(&self) -> bool {
        self.service.is_ok() && self.unusable_address.is_none()
    }

    pub fn status(&self, index: &Index) -> Status {
        let network = &index.cluster.network;
        let addresses = self.addresses(network);
        let obstacle = self.obstacle(&addresses);
        let listener = |listener| self.listener_status(listener, obstacle.as_ref(), network);
        let listeners: Vec<ListenerStatus> = self.listeners.iter().map(listener).collect();

        let unresolved = self.listeners.iter().find_map(|listener| {
            let fault = listener.unresolved.as_ref()?;
            Some(of_listener(listener, fault))
        });
        let unresolved = self.client_secret.clone().err().or(unresolved);
        let not_programmed = obstacle.or_else(|| self.lacks_listeners(network));
        let conditions = vec![
            self.accepted().with_warnings(&self.warnings(index)),
            Condition::programmed(not_programmed.as_ref()),
            Condition::resolved_refs(unresolved.as_ref()),
        ];
        Status {
            generation: self.object.metadata.generation,
            report: Report::Gateway {
                addresses,
                conditions,
                listeners,
            },
        }
    }

    fn accepted(&self) -> Condition {
        if let Err(fault) = &self.service {
            return Condition::accepted(Some(fault));
        }
        let refused = self.listeners.iter().find_map(|listener| {
            let fault = listener.refusal.as_ref()?;
            Some(of_listener(listener, fault))
        });
        Condition {
            is_true: self
                .listeners
                .iter()
                .any(|listener| listener.refusal.is_none()),
            ..Condition::accepted(refused.as_ref())
        }
    }

    fn warnings(&self, index: &Index) -> Vec<String> {
        let policies = index.foreign_policies.iter();
        let own =
            policies.filter(|policy| policy.targets(Kind::Gateway, &self.object.metadata, None));
        own.map(|policy| policy.refusal().unwrap_or_else(|| policy.warning()))
            .collect()
    }

    fn addresses(&self, network: &Network) -> Vec<IpAddr> {
        if !self.is_served() {
            return Vec::new();
        }
        if shares_ports(&self.listeners) {
            return network.shared_addresses.clone();
        }
        let assignment = network.assignments.get(&*self.service_name);
        assignment.map_or_default(|own| own.addresses.clone())
    }

    /// Why none of its listeners can be reached.
    fn obstacle(&self, addresses: &[IpAddr]) -> Option<Fault> {
        let service = match &self.service {
            Ok(service) => service,
            Err(fault) => return Some(Reason::Invalid.because(&fault.message)),
        };
        let is_reachable = self
            .listeners
            .iter()
            .any(|listener| listener.port.is_some());
        let has_addresses = !addresses.is_empty()
            && service
                .addresses
                .iter()
                .all(|wanted| addresses.contains(wanted));
        let unassigned = (is_reachable && !has_addresses).then(|| self.unassigned());
        self.unusable_address.clone().or(unassigned)
    }

    fn unassigned(&self) -> Fault {
        Reason::AddressNotAssigned.because(format!(
            "it waits for an address; `kubectl -n kube-system describe service {}` says why",
            self.service_name
        ))
    }

    fn lacks_listeners(&self, network: &Network) -> Option<Fault> {
        let faults = self.listeners.iter().map(|listener| {
            let fault = self.listener_obstacle(listener, network)?;
            Some(Fault {
                reason: fault.reason,
                ..of_listener(listener, &fault)
            })
        });
        faults.collect::<Option<Vec<Fault>>>()?.into_iter().next()
    }

    fn listener_obstacle(&self, listener: &Listener, network: &Network) -> Option<Fault> {
        if let Some(fault) = listener.obstacle() {
            return Some(Reason::Invalid.because(&fault.message));
        }

        let service = listener.port.as_ref()?.service.as_deref()?;
        let assignment = network.assignments.get(service);
        match assignment.filter(|own| !own.addresses.is_empty()) {
            None => Some(Reason::Pending.because(self.unassigned().message)),
            Some(own) if own.ready_ports.contains(&listener.spec.port) => None,
            Some(_) => Some(Reason::Pending.because("no server with --ingress listens for it yet")),
        }
    }

    fn listener_status(
        &self,
        listener: &Listener,
        obstacle: Option<&Fault>,
        network: &Network,
    ) -> ListenerStatus {
        let pending = obstacle.map(|fault| Reason::Pending.because(&fault.message));
        let not_programmed = self.listener_obstacle(listener, network).or(pending);
        let mut conditions = vec![
            Condition::accepted(listener.refusal.as_ref()),
            Condition::programmed(not_programmed.as_ref()),
            Condition::resolved_refs(listener.unresolved.as_ref()),
        ];

        let conflict = listener.refusal.as_ref().filter(|fault| {
            matches!(
                fault.reason,
                Reason::HostnameConflict | Reason::ProtocolConflict
            )
        });
        conditions.extend(conflict.map(Condition::conflicted));
        ListenerStatus {
            name: listener.spec.name.clone(),
            kinds: listener.kinds.clone(),
            attached_routes: listener.attached_routes,
            conditions,
        }
    }
}

fn of_listener(listener: &Listener, fault: &Fault) -> Fault {
    Reason::ListenersNotValid.because(format!(
        "listener {}: {}",
        listener.spec.name, fault.message
    ))
}

fn shares_ports(listeners: &[Listener]) -> bool {
    let mut ports = listeners
        .iter()
        .filter_map(|listener| listener.port.as_ref());
    ports.any(|port| port.service.is_none())
}

fn wanted_service(
    gateway: &Gateway,
    class: &GatewayClass,
    listeners: &[Listener],
) -> Result<WantedService, Fault> {
    let parameters = [
        &class.spec.parameters_ref,
        &gateway.spec.infrastructure.parameters_ref,
    ];
    if let Some(fault) = refuse_parameters(parameters.into_iter().flatten().next()) {
        return Err(fault);
    }

    // These only admit objects that we do not serve.
    let mut unknown = gateway.spec.unknown.clone();
    unknown.retain(|key, _| !matches!(key.as_str(), "allowedListeners" | "defaultScope"));
    refuse_unknown(&unknown).map_err(|error| Reason::Invalid.because(error.to_string()))?;

    let mut service = WantedService::of(gateway)?;
    if !service.source_ranges.is_empty() && shares_ports(listeners) {
        return Err(Reason::Invalid.because(
            "source ranges need an address of its own; give the load balancer a pool, or use the annotation \
             nginx.ingress.kubernetes.io/allowlist-source-range",
        ));
    }

    let ports = listeners
        .iter()
        .filter_map(|listener| listener.port.as_ref());
    service.ports = ports
        .filter(|port| port.service.is_some())
        .map(|port| port.number)
        .collect();
    Ok(service)
}

fn client_secret(index: &Index, gateway: &Gateway) -> Result<Option<Name>, Fault> {
    let Some(reference) = &gateway.spec.tls.backend.client_certificate_ref else {
        return Ok(None);
    };
    let namespace = &gateway.metadata.namespace;
    certificate(
        index,
        namespace,
        reference,
        Reason::InvalidClientCertificateRef,
    )?;
    Ok(Some(reference.target(namespace)))
}
