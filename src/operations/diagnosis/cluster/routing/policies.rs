//! NetworkPolicies that keep a Service's intended clients from its pods.
//!
//! A pod's traffic with its own node is always allowed. So no policy cuts off DNS, or an ingress on the same node.

use super::act_if;
use super::facts::Facts;
use super::index::Pod;
use super::service::{Labels, Port, Service};
use crate::cause::Cause;
use crate::cluster::node_reports::gateway;
use crate::cluster::objects::is_ignored;
use crate::problem::{Code, Problem};
use coracle_object::json_fields::text;
use coracle_object::network_policy::fields::Protocol;
use coracle_object::network_policy::ranges::Ranges;
use coracle_object::network_policy::{self, NamespaceMatch, Peer, PodSelector};
use coracle_records::annotations::ingress::{NAME_LABEL, NAMESPACE, SERVICE};
use serde_json::Value;
use std::net::IpAddr;

/// A policy that limits incoming connections.
pub struct Policy {
    parsed: network_policy::Policy,
    is_ignored: bool,
}

impl Policy {
    pub fn new(policy: &Value) -> Option<Policy> {
        let parsed = network_policy::Policy::parse(policy);
        parsed.ingress.is_some().then(|| Policy {
            parsed,
            is_ignored: is_ignored(policy),
        })
    }

    fn selects(&self, pod: &Pod) -> bool {
        self.parsed.namespace == pod.workload.namespace
            && !pod.is_on_host_network
            && self.parsed.selects.matches(&pod.labels)
    }
}

/// A pod that policies isolate.
struct Isolated<'a> {
    pod: &'a Pod,
    policies: Vec<&'a Policy>,
}

impl Isolated<'_> {
    /// Whether a rule for this port allows everybody, or has a peer that `is_client`.
    fn admits(&self, port: &Port, is_client: &dyn Fn(&Peer) -> bool) -> bool {
        let Some(endpoint) = port
            .endpoints
            .iter()
            .find(|endpoint| self.pod.addresses.contains(&endpoint.ip()))
        else {
            return true;
        };
        let Some(protocol) = Protocol::parse(&port.protocol.to_uppercase()) else {
            return true;
        };
        let number = endpoint.port();
        let has_name = |name: &str| self.pod.port(name, &port.protocol) == Some(number.into());

        self.policies
            .iter()
            .flat_map(|policy| policy.parsed.ingress.iter().flatten())
            .filter(|rule| rule.allows_port(protocol, number, has_name))
            .any(|rule| {
                rule.peers
                    .as_ref()
                    .is_none_or(|peers| peers.iter().any(is_client))
            })
    }

    fn admits_ingress(&self, facts: &Facts, port: &Port, node: &Value) -> bool {
        // Its connections come from the node's address on the pod network, never from that on the LAN.
        let source = gateway(node).map(|(_, address)| IpAddr::from(address));
        self.pod.node == text(node, "/metadata/name")
            || self.admits(port, &|peer| match peer {
                Peer::Pods(selector) => selects_ingress(facts, selector),
                Peer::Block { whole, except } => {
                    source.is_some_and(|address| Ranges::without(*whole, except).contains(address))
                }
            })
    }
}

/// Selectors see the built-in ingress as a pod.
fn selects_ingress(facts: &Facts, PodSelector { home, pods }: &PodSelector) -> bool {
    let labels = Labels::from([(NAME_LABEL.to_owned(), SERVICE.to_owned())]);
    home.matches(NAMESPACE, facts.ingress_namespace.as_ref()) != Some(false)
        && pods.matches(&labels)
}

/// Whether a peer may match a client: an address, a pod or a workload's template.
fn has_members(facts: &Facts, peer: &Peer) -> bool {
    let Peer::Pods(PodSelector { home, pods }) = peer else {
        return true;
    };
    if matches!(home, NamespaceMatch::Labelled(_)) && facts.namespaces.is_empty() {
        return true;
    }

    facts.routing.labels.iter().any(|(namespace, all)| {
        home.matches(namespace, facts.namespaces.get(namespace)) != Some(false)
            && (pods.is_empty() || all.iter().any(|labels| pods.matches(labels)))
    })
}

fn is_backend_of_built_in_ingress(facts: &Facts, service: &Service, port: &Port) -> bool {
    let ingresses = facts.ingresses.iter().filter(|ingress| ingress.is_ours);
    let of_ingresses =
        ingresses.flat_map(|ingress| ingress.routes.iter().map(|route| &route.backend));
    let routes = facts.gateway_api.routes.iter();
    let of_routes = routes
        .filter(|route| route.owner().is_ours)
        .flat_map(|route| &route.backends);

    of_ingresses.chain(of_routes).any(|backend| {
        backend.namespace == service.name.namespace
            && backend.service == service.name.name
            && port.is_named_by(&backend.port)
    })
}

pub fn problem(facts: &Facts, service: &Service) -> Option<Problem> {
    service.ready_pods().find_map(|pod| {
        let policies: Vec<&Policy> = facts
            .policies
            .iter()
            .filter(|policy| policy.selects(pod))
            .collect();
        let is_intended = policies.iter().any(|policy| policy.is_ignored) && !facts.is_thorough;
        if policies.is_empty() || is_intended || service.ports.is_empty() {
            return None;
        }
        pod_problem(facts, service, &Isolated { pod, policies })
    })
}

fn pod_problem(facts: &Facts, service: &Service, isolated: &Isolated) -> Option<Problem> {
    let problem = |clients: &str, peer: &str, is_urgent| {
        let names: Vec<&str> = isolated
            .policies
            .iter()
            .map(|policy| policy.parsed.name.as_str())
            .collect();
        let cause = Cause::new(format!(
            "a NetworkPolicy keeps {clients} from Service {}",
            service.name.name
        ))
        .because(format!(
            "no rule of {} allows their connections to pod {}",
            names.join(", "),
            isolated.pod.name
        ))
        .mend(format!("add a rule with the pod's own port and {peer}"))
        .command(service.command(&format!("describe networkpolicy {}", names.join(" "))));
        Some(Problem::new(
            Code::ServiceBlockedByPolicy,
            act_if(is_urgent),
            service.name.clone(),
            cause,
        ))
    };
    let admits = |is_client: &dyn Fn(&Peer) -> bool| {
        service
            .ports
            .iter()
            .any(|port| isolated.admits(port, is_client))
    };
    let mut has_ingress = false;
    for port in service
        .ports
        .iter()
        .filter(|port| is_backend_of_built_in_ingress(facts, service, port))
    {
        has_ingress = true;
        if let Some(node) = facts
            .ingress_nodes()
            .find(|node| !isolated.admits_ingress(facts, port, node))
        {
            let clients = format!(
                "the clients of the ingress on {}",
                text(node, "/metadata/name")
            );
            return problem(
                &clients,
                &format!(
                    "a peer with the namespaceSelector kubernetes.io/metadata.name={NAMESPACE} \
                     and the podSelector {NAME_LABEL}={SERVICE}"
                ),
                true,
            );
        }
    }

    if service.is_exposed && !admits(&|peer| matches!(peer, Peer::Block { .. })) {
        return problem("all outside clients", "no `from`, or an ipBlock", true);
    }
    if has_ingress || admits(&|peer| has_members(facts, peer)) {
        return None;
    }
    // A Service that is not exposed may be locked on purpose.
    problem(
        "all clients",
        "the labels of the clients",
        service.ports.iter().any(|port| port.is_backend),
    )
}
