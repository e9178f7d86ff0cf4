//! Listeners that are not served, and their certificates.

use super::conditions::Condition;
use super::describe_command;
use super::objects::{Gateway, Listener};
use crate::cause::Cause;
use crate::cluster::routing::certificates::{self, Secret, Usage};
use crate::cluster::routing::facts::Facts;
use crate::cluster::routing::service::Service;
use crate::cluster::routing::{Findings, act_if};
use crate::problem::{Code, ObjectName, Problem};
use std::collections::BTreeMap;

/// By Secret.
pub type CertificateProblems<'a> = BTreeMap<&'a ObjectName, Problem>;

/// Returns the problems of the listeners that serve nothing, by their names.
pub fn judge(
    facts: &Facts,
    gateway: &Gateway,
    certificates: &CertificateProblems,
    found: &mut Findings,
) -> BTreeMap<String, Problem> {
    let owner = gateway.owner();
    let mut outages = BTreeMap::new();
    for listener in &gateway.listeners {
        let conditions = &listener.conditions;
        let Some(fault) = own_fault(listener).or_else(|| conditions.unmet("Programmed")) else {
            continue;
        };
        // One of several references may be invalid.
        let is_down = fault.kind != "ResolvedRefs" || conditions.met("Programmed").is_none();

        // The check of the Secret knows more, such as an order that is on its way.
        let of_secret = (listener.secrets.iter())
            .filter(|secret| facts.secrets.get(*secret).and_then(Secret::leaf).is_none())
            .find_map(|secret| certificates.get(secret))
            .filter(|_| fault.reason == "InvalidCertificateRef");
        let problem = of_secret.cloned().unwrap_or_else(|| {
            let verdict = if is_down { "not" } else { "only partly" };
            let name = &listener.name;
            let balancer = service(facts, gateway, listener).filter(|_| !has_own_fault(listener));
            let cause = Cause::new(format!("listener {name} of {owner} is {verdict} served"));
            let cause = fault.explain(cause).command(describe_command(owner.name));
            owner
                .problem(Code::GatewayListenerNotServed, act_if(is_down), cause)
                .with_subject(name)
                .depending_on(balancer.map(|service| service.name.clone()))
                .early_if(fault.is_early(facts, owner))
        });

        if of_secret.is_none() {
            found.own.push(problem.clone());
        }
        if is_down {
            outages.insert(listener.name.clone(), problem);
        }
    }
    outages
}

/// The Gateway's own Service, if the listener gets its connections through that.
pub fn service<'a>(
    facts: &'a Facts,
    gateway: &Gateway,
    listener: &Listener,
) -> Option<&'a Service> {
    let service = facts.service_of_gateway(&gateway.name)?;
    let mut ports = service.ports.iter();
    ports
        .any(|port| port.number == i64::from(listener.port))
        .then_some(service)
}

/// A listener is also not programmed while its Gateway is not, so that condition is left out.
fn own_fault(listener: &Listener) -> Option<&Condition> {
    let conditions = &listener.conditions;
    (conditions.met("Conflicted"))
        .or_else(|| conditions.unmet("Accepted"))
        .or_else(|| conditions.unmet("ResolvedRefs"))
}

pub fn has_own_fault(listener: &Listener) -> bool {
    own_fault(listener).is_some()
}

pub fn certificate_problems<'a>(facts: &Facts, gateway: &'a Gateway) -> CertificateProblems<'a> {
    let mut problems = CertificateProblems::new();
    for listener in gateway
        .listeners
        .iter()
        .filter(|one| !one.secrets.is_empty())
    {
        let hosts = hosts(facts, gateway, listener);
        for secret in &listener.secrets {
            let has_other_certificate = |host: &str| {
                let others = listener.secrets.iter().filter(|other| *other != secret);
                let mut leaves = others.filter_map(|other| facts.secrets.get(other)?.leaf());
                leaves.any(|leaf| leaf.is_for(host))
            };
            let mut own_hosts = hosts.clone();
            own_hosts.retain(|host| !has_other_certificate(host));

            let usage = Usage {
                owner: gateway.owner(),
                secret,
                is_needed: hosts.is_empty() || !own_hosts.is_empty(),
                hosts: own_hosts,
                has_issuer: gateway.has_issuer,
            };
            // Of several listeners with one Secret, the worst off speaks for it.
            if let Some(problem) = certificates::judge(facts, &usage)
                && (problems.get(secret)).is_none_or(|known| problem.severity < known.severity)
            {
                problems.insert(secret, problem);
            }
        }
    }
    problems
}

/// The names that clients ask a listener for, as far as they are known.
fn hosts<'a>(facts: &'a Facts, gateway: &Gateway, listener: &'a Listener) -> Vec<&'a str> {
    let mut hosts = vec![listener.hostname.as_str()];
    for route in &facts.gateway_api.routes {
        for parent in &route.parents {
            if parent.name == gateway.name && parent.conditions.met("Accepted").is_some() {
                hosts.extend(listener.hosts(route, parent));
            }
        }
    }

    hosts.retain(|host| !host.is_empty() && !host.starts_with('*'));
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}
