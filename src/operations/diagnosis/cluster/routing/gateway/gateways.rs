//! Gateways that have no controller, or that their controller has not programmed.

use super::objects::{Class, Gateway};
use super::{describe_command, grace_seconds, listeners};
use crate::cause::Cause;
use crate::cluster::routing::facts::Facts;
use crate::cluster::routing::owner::Owner;
use crate::cluster::routing::{APPLY_SECONDS, Findings, ingress_controllers};
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_ingress_rules::gateway::{CLASS, Kind};
use std::collections::BTreeMap;

/// The problems of a Gateway that keep requests from its routes.
pub enum Outage {
    Whole(Box<Problem>),
    /// By name. Those that work are missing.
    Listeners(BTreeMap<String, Problem>),
}

/// `known` has the problems of the Services.
pub fn judge(
    facts: &Facts,
    gateway: &Gateway,
    known: &BTreeMap<ObjectName, Vec<Problem>>,
    found: &mut Findings,
) -> Outage {
    let certificates = listeners::certificate_problems(facts, gateway);
    found.shared.extend(certificates.values().cloned());

    // The Gateways of one class share a controller.
    if let Some(problem) = without_controller(facts, gateway) {
        let problem = problem.with_subject(&gateway.class);
        found.shared.push(problem.clone());
        return Outage::Whole(Box::new(problem));
    }

    let whole = unanswered(facts, gateway)
        .or_else(|| without_address(facts, gateway, known))
        .or_else(|| not_programmed(facts, gateway));
    if let Some(problem) = whole {
        found.own.push(problem.clone());
        return Outage::Whole(Box::new(problem));
    }

    found.own.extend(invalid_reference(facts, gateway));
    if shares_ports(facts, gateway) {
        let taken = ingress_controllers::taken_ports(facts, gateway.owner());
        found.shared.extend(taken);
    }
    Outage::Listeners(listeners::judge(facts, gateway, &certificates, found))
}

/// Whether it has a listener on the ports of the ingress, as without an address pool.
fn shares_ports(facts: &Facts, gateway: &Gateway) -> bool {
    gateway.listeners.iter().any(|listener| {
        matches!(listener.port, 80 | 443) && listeners::service(facts, gateway, listener).is_none()
    })
}

/// The problem of a class with Gateways is theirs.
pub fn unused_classes(facts: &Facts) -> Vec<Problem> {
    let api = &facts.gateway_api;
    let is_used = |class: &Class| (api.gateways.values()).any(|one| one.class == class.name.name);
    let classes = api.classes.iter().flat_map(BTreeMap::values);

    classes
        .filter(|class| !facts.is_one_namespace && !class.is_ignored && !is_used(class))
        .filter_map(|class| {
            let owner = class.owner();
            let cause = Cause::new(format!("{owner} cannot serve any Gateway"));
            let cause = unaccepted(class, cause)?;
            let problem = owner.problem(Code::GatewayNotServed, Severity::Watch, cause);
            Some(problem.early_if(facts.is_within(grace_seconds(owner.is_ours), class.edited)))
        })
        .collect()
}

fn without_controller(facts: &Facts, gateway: &Gateway) -> Option<Problem> {
    let api = &facts.gateway_api;
    let owner = gateway.owner();
    let cause = Cause::new(format!("no controller serves {owner}"));
    let problem = |cause| owner.problem(Code::GatewayNotServed, Severity::Act, cause);
    let is_new = facts.is_within(APPLY_SECONDS, gateway.edited);

    if gateway.is_ours && facts.lacks_ingress_server() {
        let problem = problem(ingress_controllers::without_server(cause));
        let problem = problem.depending_on(facts.ingress_node_names());
        return Some(problem.early_if(is_new));
    }

    let Some(class) = api.classes.as_ref()?.get(&gateway.class) else {
        let advice = if gateway.is_ours {
            "start a server with --ingress, which creates that class".to_owned()
        } else {
            format!("install its controller, or {}", use_own_class())
        };
        let cause = cause
            .because(format!("its class {:?} does not exist", gateway.class))
            .mend(advice)
            .command("coracle get gatewayclass");
        let class = ObjectName::new(Kind::GatewayClass.name(), "", &gateway.class);
        return Some(problem(cause).depending_on([class]).early_if(is_new));
    };

    // A controller that answers for the Gateway exists, even if it leaves the class alone.
    if gateway.conditions.has_answer() && !class.conditions.has_answer() {
        return None;
    }
    let edited = class.edited.max(gateway.edited);
    let problem = problem(unaccepted(class, cause)?);
    Some(problem.early_if(facts.is_within(grace_seconds(gateway.is_ours), edited)))
}

fn use_own_class() -> String {
    format!("set `gatewayClassName: {CLASS}` for the built-in ingress of servers with --ingress")
}

/// Completes `cause` unless the class is accepted.
fn unaccepted(class: &Class, cause: Cause) -> Option<Cause> {
    let name = &class.name.name;
    if class.conditions.has_answer() {
        let refusal = class.conditions.unmet("Accepted")?;
        let cause = cause.because(format!("the class {name} is not accepted"));
        return Some(
            refusal
                .explain(cause)
                .command(describe_command(&class.name)),
        );
    }

    let cause = cause.because(format!(
        "the controller {} has not accepted the class {name}",
        class.controller
    ));
    Some(if class.owner().is_ours {
        cause.mend(check_controller(class.owner()))
    } else {
        cause.mend(format!(
            "install or start that controller, or {}",
            use_own_class()
        ))
    })
}

/// The advice for an object whose controller is silent.
pub fn check_controller(owner: Owner) -> &'static str {
    if owner.is_ours {
        "check that a server of this version runs with --ingress, and read its log"
    } else {
        "check that the controller of the Gateway's class runs, and read its log"
    }
}

fn unanswered(facts: &Facts, gateway: &Gateway) -> Option<Problem> {
    let owner = gateway.owner();
    let cause = Cause::new(format!("{owner} waits for its controller"));
    let cause = gateway.conditions.silence(gateway.generation, cause)?;

    let cause = cause.mend(check_controller(owner));
    let problem = owner.problem(Code::GatewayNotServed, Severity::Act, cause);
    Some(problem.early_if(facts.is_within(grace_seconds(gateway.is_ours), gateway.edited)))
}

/// The consequence of a problem of its own Service, which knows the cause.
fn without_address(
    facts: &Facts,
    gateway: &Gateway,
    known: &BTreeMap<ObjectName, Vec<Problem>>,
) -> Option<Problem> {
    let service = facts.service_of_gateway(&gateway.name);
    let service = service.filter(|_| !shares_ports(facts, gateway))?;
    let mut problems = known.get(&service.name)?.iter();
    let root = problems.find(|problem| problem.severity == Severity::Act)?;

    let owner = gateway.owner();
    let cause = root.explain(Cause::new(format!("{owner} has no working address")));
    let problem = owner.problem(Code::GatewayNotProgrammed, Severity::Act, cause);
    Some(problem.following(&service.name, root))
}

fn not_programmed(facts: &Facts, gateway: &Gateway) -> Option<Problem> {
    let conditions = &gateway.conditions;
    let fault = (conditions.unmet("Accepted")).or_else(|| conditions.unmet("Programmed"))?;
    // The listeners say it better.
    if matches!(fault.reason.as_str(), "ListenersNotValid" | "Invalid")
        && gateway.listeners.iter().any(listeners::has_own_fault)
    {
        return None;
    }

    let owner = gateway.owner();
    let cause = Cause::new(format!("{owner} is not {}", fault.kind.to_lowercase()));
    let cause = fault.explain(cause).command(describe_command(owner.name));
    let problem = owner.problem(Code::GatewayNotProgrammed, Severity::Act, cause);
    Some(problem.early_if(fault.is_early(facts, owner)))
}

/// One of its own, such as its certificate for backends. The condition also repeats those of its listeners.
fn invalid_reference(facts: &Facts, gateway: &Gateway) -> Option<Problem> {
    let fault = gateway.conditions.unmet("ResolvedRefs");
    let fault = fault.filter(|fault| fault.reason != "ListenersNotValid")?;

    let owner = gateway.owner();
    let cause = Cause::new(format!("{owner} has an invalid reference"));
    let cause = fault.explain(cause).command(describe_command(owner.name));
    let problem = owner.problem(Code::GatewayNotProgrammed, Severity::Act, cause);
    Some(problem.early_if(fault.is_early(facts, owner)))
}
