//! NetworkPolicies that keep a Service's intended clients from its pods.
//!
//! A pod's traffic with its own node is always allowed. So no policy cuts off DNS, or an ingress on the same node.

use super::act_if;
use super::facts::Facts;
use super::index::Pod;
use super::service::{Labels, Port, Service, protocol_of};
use crate::cause::Cause;
use crate::cluster::node_reports::gateway;
use crate::cluster::objects::{is_ignored, name_of};
use crate::cluster::{Code, ObjectName, Problem};
use coracle_object::json_fields::{at, integer, list, present, text};
use coracle_object::selector::LabelSelector;
use coracle_records::annotations::ingress::{NAME_LABEL, NAMESPACE, SERVICE};
use ipnet::IpNet;
use serde_json::Value;
use std::net::IpAddr;

/// A policy that limits incoming connections.
pub struct Policy {
    name: ObjectName,
    pods: LabelSelector,
    rules: Vec<Value>,
    is_ignored: bool,
}

impl Policy {
    pub fn new(policy: &Value) -> Option<Policy> {
        list(policy, "/spec/policyTypes")
            .iter()
            .find(|kind| *kind == "Ingress")?;
        Some(Policy {
            name: name_of("NetworkPolicy", policy),
            pods: LabelSelector::from_json(at(policy, "/spec/podSelector").unwrap_or(&Value::Null))
                .ok()?,
            rules: list(policy, "/spec/ingress").to_vec(),
            is_ignored: is_ignored(policy),
        })
    }

    fn selects(&self, pod: &Pod) -> bool {
        self.name.namespace == pod.workload.namespace
            && !pod.is_on_host_network
            && self.pods.matches(&pod.labels)
    }
}

/// A pod that policies isolate.
struct Isolated<'a> {
    pod: &'a Pod,
    policies: Vec<&'a Policy>,
}

impl Isolated<'_> {
    /// Whether a rule for this port allows everybody, or has a peer that `is_client`.
    fn admits(&self, port: &Port, is_client: &dyn Fn(&Value) -> bool) -> bool {
        let Some(endpoint) = port
            .endpoints
            .iter()
            .find(|endpoint| self.pod.addresses.contains(&endpoint.ip()))
        else {
            return true;
        };
        let number = i64::from(endpoint.port());
        let is_port = |entry: &Value| {
            let first = integer(entry, "/port");
            protocol_of(entry) == port.protocol
                && match at(entry, "/port") {
                    None => true,
                    Some(Value::String(name)) => {
                        self.pod.port(name, &port.protocol) == Some(number)
                    }
                    Some(_) => (first..=integer(entry, "/endPort").max(first)).contains(&number),
                }
        };

        self.policies
            .iter()
            .flat_map(|policy| &policy.rules)
            .any(|rule| {
                let ports = list(rule, "/ports");
                let peers = list(rule, "/from");
                (ports.is_empty() || ports.iter().any(is_port))
                    && (peers.is_empty() || peers.iter().any(is_client))
            })
    }

    fn admits_ingress(&self, facts: &Facts, port: &Port, node: &Value) -> bool {
        // Its connections come from the node's address on the pod network, never from that on the LAN.
        let source = gateway(node).map(|(_, address)| IpAddr::from(address));
        self.pod.node == text(node, "/metadata/name")
            || self.admits(port, &|peer| {
                selects_ingress(facts, &self.pod.workload.namespace, peer)
                    || source.is_some_and(|address| has_address(peer, address))
            })
    }
}

/// Selectors see the built-in ingress as a pod.
fn selects_ingress(facts: &Facts, own_namespace: &str, peer: &Value) -> bool {
    let matches = |selector, labels: &Labels| {
        LabelSelector::from_json(selector).is_ok_and(|selector| selector.matches(labels))
    };
    let labels = Labels::from([(NAME_LABEL.to_owned(), SERVICE.to_owned())]);
    let namespace = facts.ingress_namespace.as_ref();
    let is_in_namespace = match at(peer, "/namespaceSelector") {
        Some(selector) => namespace.is_none_or(|labels| matches(selector, labels)),
        None => own_namespace == NAMESPACE && !present(peer, "/ipBlock"),
    };
    is_in_namespace && at(peer, "/podSelector").is_none_or(|selector| matches(selector, &labels))
}

fn has_address(peer: &Value, address: IpAddr) -> bool {
    let contains = |range: &str| {
        range
            .parse::<IpNet>()
            .is_ok_and(|range| range.contains(&address))
    };
    contains(text(peer, "/ipBlock/cidr"))
        && !list(peer, "/ipBlock/except")
            .iter()
            .filter_map(Value::as_str)
            .any(contains)
}

/// Whether a peer of a policy in `own_namespace` may match a client: an address, a pod or a workload's template.
fn has_members(facts: &Facts, own_namespace: &str, peer: &Value) -> bool {
    let selector =
        |pointer| at(peer, pointer).and_then(|selector| LabelSelector::from_json(selector).ok());
    let namespaces = selector("/namespaceSelector");
    let pods = selector("/podSelector");
    if present(peer, "/ipBlock") || namespaces.is_some() && facts.namespaces.is_empty() {
        return true;
    }

    facts.routing.labels.iter().any(|(namespace, all)| {
        let is_selected = match &namespaces {
            Some(selector) => facts
                .namespaces
                .get(namespace)
                .is_none_or(|labels| selector.matches(labels)),
            None => namespace == own_namespace,
        };
        is_selected
            && pods
                .as_ref()
                .is_none_or(|selector| all.iter().any(|labels| selector.matches(labels)))
    })
}

fn is_backend_of_built_in_ingress(facts: &Facts, service: &Service, port: &Port) -> bool {
    facts
        .ingresses
        .iter()
        .filter(|ingress| ingress.is_ours && ingress.name.namespace == service.name.namespace)
        .flat_map(|ingress| &ingress.routes)
        .any(|route| {
            route.backend.service == service.name.name && port.is_named_by(&route.backend.port)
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
            .map(|policy| policy.name.name.as_str())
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
    let admits = |is_client: &dyn Fn(&Value) -> bool| {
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

    if service.is_exposed && !admits(&|peer| present(peer, "/ipBlock")) {
        return problem("all outside clients", "no `from`, or an ipBlock", true);
    }
    if has_ingress || admits(&|peer| has_members(facts, &service.name.namespace, peer)) {
        return None;
    }
    // A Service that is not exposed may be locked on purpose.
    problem(
        "all clients",
        "the labels of the clients",
        service.ports.iter().any(|port| port.is_backend),
    )
}
