//! Ingresses whose requests never reach their rules: no controller, a port that is taken, or another Ingress in front.

use super::claims::Claims;
use super::facts::{Facts, node_addresses};
use super::ingress::Ingress;
use super::owner::Owner;
use super::service::Service;
use super::{APPLY_SECONDS, act_if, certificates};
use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_ingress_rules::classes::{
    CLASS, CONTROLLER, OTHER_CLASSES, can_take_over, other_classes,
};
use coracle_node_health::path_checks::Observation;
use coracle_object::json_fields::text;
use coracle_object_status::STEP_SECONDS;
use serde_json::Value;

fn problem(code: Code, ingress: &Ingress, cause: Cause) -> Problem {
    Problem::new(code, Severity::Act, ingress.name.clone(), cause)
}

/// Problems that other Ingresses may share.
pub fn problems(facts: &Facts, ingress: &Ingress) -> Vec<Problem> {
    if let Some(problem) = missing_class(facts, ingress).or_else(|| not_served(facts, ingress)) {
        return vec![problem.with_subject(ingress.class.clone().unwrap_or_default())];
    }
    taken_ports(facts, ingress.owner())
}

/// For an Ingress, or a Gateway on the same ports.
pub fn taken_ports(facts: &Facts, owner: Owner) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in facts.ingress_nodes().filter(|_| owner.is_ours) {
        let name = text(node, "/metadata/name");
        for observation in facts.observations.get(name).into_iter().flatten() {
            if let Observation::IngressPort { port, error } = observation {
                let cause = Cause::new(format!(
                    "{owner} gets no requests on port {port} of node {name}"
                ));
                let cause = taken_port(facts, node, i64::from(*port), error.as_deref(), cause);
                problems.extend(cause.map(|cause| {
                    owner
                        .problem(Code::IngressPortTaken, Severity::Act, cause)
                        .with_subject(port.to_string())
                }));
            }
        }
    }
    problems
}

/// The built-in ingress leaves its addresses in the status when the class changes, so these prove nothing, unless
/// a load balancer has port 80 there.
fn has_other_controller(facts: &Facts, ingress: &Ingress) -> bool {
    ingress.addresses.iter().any(|address| {
        let Ok(address) = address.parse() else {
            return true;
        };
        let is_ours =
            |service: &Service| service.is_ingress && service.balancer_addresses.contains(&address);
        if facts.routing.services.values().any(is_ours) {
            return false;
        }

        let is_web_balancer = |service: &Service| {
            service.balancer_addresses.contains(&address)
                && service.ports.iter().any(|port| port.number == 80)
        };
        facts.routing.services.values().any(is_web_balancer)
            || !facts
                .ingress_nodes()
                .any(|node| node_addresses(node).contains(&address))
    })
}

fn missing_class(facts: &Facts, ingress: &Ingress) -> Option<Problem> {
    let class = ingress.class.as_ref()?;
    let exists = facts
        .classes
        .as_ref()?
        .iter()
        .any(|known| text(known, "/metadata/name") == class);
    // A controller can follow the older annotation without an IngressClass.
    if exists || ingress.is_ours || !ingress.has_class_field && has_other_controller(facts, ingress)
    {
        return None;
    }

    let cause = Cause::new(format!(
        "Ingress {} has the class {class:?}, which does not exist",
        ingress.name.name
    ));
    let cause = advise_other_class(facts, class, cause);
    let is_early = !ingress.has_class_field && facts.is_within(APPLY_SECONDS, ingress.edited);
    Some(
        problem(Code::IngressClassMissing, ingress, cause)
            .depending_on([ObjectName::new("IngressClass", "", class)])
            .early_if(is_early),
    )
}

fn advise_other_class(facts: &Facts, class: &str, cause: Cause) -> Cause {
    // The older annotation may hold any text, which must not get into a command.
    if coracle_object::names::check_subdomain(class).is_err() {
        return cause
            .mend("name another class")
            .command("coracle get ingressclass");
    }
    if class == CLASS {
        return cause.mend(
            "start or restart a server with --ingress, which creates that class. If a deleted one had guards as \
             defaults, create it with those first, or its sites come back unprotected",
        );
    }

    if !can_take_over(class) {
        return cause.mend(format!(
            "install its controller, or create IngressClass {class} with the controller {CONTROLLER}. All classes of the \
             built-in ingress share one address, so give a private class the annotation \
             nginx.ingress.kubernetes.io/allowlist-source-range"
        ));
    }

    let own = facts
        .classes
        .iter()
        .flatten()
        .find(|known| text(known, "/metadata/name") == CLASS);
    let served = own
        .into_iter()
        .flat_map(other_classes)
        .filter(|served| *served != class);
    let names = served.chain([class]).collect::<Vec<_>>().join(",");
    let cause = cause.mend(format!(
        "install its controller, name another class, or let the built-in ingress serve it with --ingress --ingress-classes {names}. \
         First copy the old controller's global redirects, address lists and sign-in to annotations of IngressClass {CLASS}"
    ));
    match own {
        Some(_) => cause.command(format!(
            "coracle annotate --overwrite ingressclass {CLASS} {OTHER_CLASSES}={names}"
        )),
        None => cause.command("coracle get ingressclass"),
    }
}

pub fn without_server(cause: Cause) -> Cause {
    cause
        .because("no ready server runs the built-in ingress")
        .mend("start a server with --ingress, or install another controller")
}

fn not_served(facts: &Facts, ingress: &Ingress) -> Option<Problem> {
    let is_unclaimed =
        ingress.class.is_none() && !ingress.is_ours && !has_other_controller(facts, ingress);
    let cause = Cause::new(format!(
        "no controller serves Ingress {}",
        ingress.name.name
    ));
    let problem = |cause| problem(Code::IngressNotServed, ingress, cause);
    let is_new = facts.is_within(APPLY_SECONDS, ingress.edited);

    if facts.lacks_ingress_server() && (ingress.is_ours || is_unclaimed) {
        return Some(
            problem(without_server(cause))
                .depending_on(facts.ingress_node_names())
                .early_if(is_new),
        );
    }
    if is_unclaimed {
        let cause = cause
            .because("it names no class")
            .mend("set `ingressClassName`")
            .command("coracle get ingressclass");
        return Some(problem(cause).early_if(is_new));
    }

    let cause = cause
        .because("its controller has given it no address")
        .mend("check that the controller of its class runs, and publishes its address; if it was removed, \
             delete its IngressClass, so that --ingress-classes can serve the class");
    if !ingress.is_ours && !ingress.addresses.is_empty() && !has_other_controller(facts, ingress) {
        return Some(problem(cause).early_if(facts.is_within(STEP_SECONDS, ingress.edited)));
    }
    ingress
        .addresses
        .is_empty()
        .then(|| problem(cause).early_if(!ingress.is_overdue))
}

/// Completes `cause` if something else gets the connections to this port.
fn taken_port(
    facts: &Facts,
    node: &Value,
    port: i64,
    error: Option<&str>,
    cause: Cause,
) -> Option<Cause> {
    let addresses = node_addresses(node);
    let service = facts.routing.services.values().find(|service| {
        let mut own = service
            .balancer_addresses
            .iter()
            .chain(&service.external_addresses);
        own.any(|address| addresses.contains(address))
            && service
                .ports
                .iter()
                .any(|own| own.number == port && own.protocol == "tcp")
    });
    if let Some(service) = service {
        let cause = cause.because(format!("the port belongs to {}", service.name));
        return Some(cause.mend(
            "give that Service another port, or its own address with --load-balancer-addresses",
        ));
    }

    // On the host's network, whoever binds the port first has it.
    let name = text(node, "/metadata/name");
    let pod = facts.routing.pods.iter().find(|pod| {
        pod.node == name
            && (!pod.is_on_host_network || error.is_some())
            && pod
                .ports
                .iter()
                .any(|own| own.host_port == port && own.protocol == "tcp")
    });
    if let Some(pod) = pod {
        let cause = cause.because(format!("the port is a hostPort of {}", pod.workload));
        return Some(cause.mend("give that pod another hostPort, or another node"));
    }

    let cause = cause
        .because("the ingress cannot listen there")
        .said(error?);
    Some(
        cause
            .mend("stop the program that has the port")
            .command(format!("sudo ss -ltnp 'sport = :{port}'")),
    )
}

/// Ingresses that are closed for the same reason share the problem.
pub fn closed(ingress: &Ingress) -> Option<Problem> {
    let why = ingress.refusal.as_ref().filter(|_| ingress.is_ours)?;
    let cause = Cause::new(format!("Ingress {} is not served", ingress.name.name))
        .because(format!("its routes are closed, as {why}"))
        .mend(ingress.advice.clone());
    Some(problem(Code::IngressClosed, ingress, cause).with_subject(why.clone()))
}

/// Problems of this Ingress's own rules.
pub fn rule_problems(facts: &Facts, claims: &Claims, ingress: &Ingress) -> Vec<Problem> {
    if !ingress.is_ours || ingress.policy.is_closed {
        return Vec::new();
    }

    let shadowed = ingress
        .routes
        .iter()
        .find_map(|route| claims.shadowed(ingress, route));
    let shadowed = shadowed.map(|cause| problem(Code::IngressShadowed, ingress, cause));
    let unrouted = unrouted(claims, ingress).map(|cause| {
        let severity = act_if(!certificates::match_only_rules(facts, ingress));
        Problem::new(
            Code::IngressRuleMissing,
            severity,
            ingress.name.clone(),
            cause,
        )
    });
    let is_new = facts.is_within(APPLY_SECONDS, ingress.edited);
    shadowed
        .into_iter()
        .chain(unrouted)
        .map(|problem| problem.early_if(is_new))
        .collect()
}

/// A certificate may list spare names. But if none of them has a rule, a host is misspelled.
fn unrouted(claims: &Claims, ingress: &Ingress) -> Option<Cause> {
    let name = &ingress.name.name;
    if ingress.routes.is_empty() && ingress.tls.is_empty() {
        return Some(
            Cause::new(format!(
                "Ingress {name} has no path that leads to a Service"
            ))
            .mend("add `http.paths` to its rule"),
        );
    }

    let has_rule = |host: &String| {
        claims.has_host(host) || ingress.routes.iter().any(|route| route.host.is_empty())
    };
    let mut hosts = ingress.tls.iter().flat_map(|tls| &tls.hosts);
    let first = hosts.clone().next()?;
    // An Ingress may exist only to provide a wildcard certificate.
    let is_provider = ingress.routes.is_empty() && first.starts_with('*');
    (!is_provider && !hosts.any(has_rule)).then(|| {
        Cause::new(format!(
            "Ingress {name} has a certificate for {first}, but no rule for that host"
        ))
        .mend("name the same hosts under `tls` and `rules`")
    })
}
