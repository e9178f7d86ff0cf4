//! HTTPRoutes and GRPCRoutes that attach to nothing, are closed, or cannot reach their backends.

use super::gateways::{Outage, check_controller};
use super::objects::{Parent, Route};
use super::{describe_command, grace_seconds};
use crate::cause::Cause;
use crate::cluster::routing::facts::Facts;
use crate::cluster::routing::owner::Owner;
use crate::cluster::routing::{APPLY_SECONDS, Findings, act_if, backends, guards};
use crate::problem::{Code, ObjectName, Problem, Severity};
use std::collections::BTreeMap;

/// A route and one of its parents.
struct Attachment<'a> {
    facts: &'a Facts<'a>,
    route: &'a Route,
    parent: &'a Parent,
    /// The route, as far as this parent is concerned.
    owner: Owner<'a>,
}

/// `outages` has those of the Gateways, and `known` the problems of the Services.
pub fn judge(
    facts: &Facts,
    route: &Route,
    outages: &BTreeMap<&ObjectName, Outage>,
    known: &BTreeMap<ObjectName, Vec<Problem>>,
    found: &mut Findings,
) {
    let mut own = backends::problems(facts, route.owner(), &route.backends, known);
    own.extend(without_parents(facts, route));

    let mut shared = Vec::new();
    for parent in &route.parents {
        let attachment = Attachment::new(facts, route, parent);
        if let Some(problem) = attachment.missing_parent().or_else(|| attachment.closed()) {
            shared.push(problem);
            continue;
        }

        if let Some(policy) = &parent.policy {
            let host = route.hostnames.first().map(String::as_str);
            shared.extend(guards::problems(facts, attachment.owner, policy, host));
        }
        let has_code = |code: Code| {
            own.iter()
                .chain(&shared)
                .any(|problem| problem.code == code)
        };
        let is_named = |reason: &str| match reason {
            "BackendNotFound" => has_code(Code::IngressBackendMissing),
            "Invalid" => has_code(Code::IngressPasswordsInvalid),
            _ => false,
        };
        let problem = (attachment.outage(outages))
            .or_else(|| attachment.unanswered())
            .or_else(|| attachment.refused())
            .or_else(|| attachment.unserved_rule(is_named));
        own.extend(problem);
    }

    // Several parents often say the same.
    own.dedup_by(|one, other| one.title == other.title && one.subject == other.subject);
    shared.dedup();
    found.own.extend(own);
    found.shared.extend(shared);
}

fn without_parents(facts: &Facts, route: &Route) -> Option<Problem> {
    let owner = route.owner();
    route.parents.is_empty().then(|| {
        let cause = Cause::new(format!("{owner} is attached to nothing"))
            .because("it names no Gateway")
            .mend("name one in its `parentRefs`")
            .command("coracle get gateways -A");
        let problem = owner.problem(Code::RouteNotAttached, Severity::Act, cause);
        problem.early_if(facts.is_within(APPLY_SECONDS, route.edited))
    })
}

impl<'a> Attachment<'a> {
    fn new(facts: &'a Facts<'a>, route: &'a Route, parent: &'a Parent) -> Attachment<'a> {
        let owner = Owner {
            is_ours: parent.policy.is_some(),
            ..route.owner()
        };
        Attachment {
            facts,
            route,
            parent,
            owner,
        }
    }

    /// Such as `edge/front`, or `edge/front/https` with a listener.
    fn subject(&self) -> String {
        let Parent {
            name, reference, ..
        } = self.parent;
        let port = reference.port.map(|port| port.to_string());
        let listener = reference.section_name.clone().or(port);
        let listener = listener.map_or_default(|listener| format!("/{listener}"));
        format!("{}/{}{listener}", name.namespace, name.name)
    }

    fn cause(&self, relation: &str) -> Cause {
        let ObjectName {
            kind,
            namespace,
            name,
        } = &self.parent.name;
        Cause::new(format!(
            "{} {relation} {kind} {namespace}/{name}",
            self.owner
        ))
    }

    fn not_attached(&self, severity: Severity, cause: Cause) -> Problem {
        let problem = self.owner.problem(Code::RouteNotAttached, severity, cause);
        problem.with_subject(self.subject())
    }

    /// No controller writes a status for it.
    fn missing_parent(&self) -> Option<Problem> {
        if !self.facts.gateway_api.lacks(self.parent) {
            return None;
        }

        let name = &self.parent.name;
        let cause = self
            .cause("is not attached to")
            .because("that Gateway does not exist")
            .mend("create it, or correct the name and namespace in `parentRefs`")
            .command("coracle get gateways -A");
        Some(
            self.not_attached(Severity::Act, cause)
                .with_subject(format!("{}/{}", name.namespace, name.name))
                .depending_on([name.clone()])
                .early_if(self.facts.is_within(APPLY_SECONDS, self.route.edited)),
        )
    }

    /// Routes that are closed for the same reason share the problem.
    fn closed(&self) -> Option<Problem> {
        let conditions = &self.parent.conditions;
        let fault = conditions.unmet("Accepted")?;
        if !self.owner.is_ours
            || fault.reason != "UnsupportedValue"
            || conditions.observed_generation() < self.route.generation
        {
            return None;
        }

        let cause = fault.explain(Cause::new(format!(
            "{} is closed, and answers 403",
            self.owner
        )));
        let why = cause.message.clone();
        let cause = cause.command(describe_command(self.owner.name));
        let problem = self
            .owner
            .problem(Code::IngressClosed, Severity::Act, cause);
        Some(problem.with_subject(why))
    }

    /// The consequence of a problem of the Gateway, or of all listeners that the route is for.
    fn outage(&self, outages: &BTreeMap<&ObjectName, Outage>) -> Option<Problem> {
        let gateway = self.facts.gateway_api.gateway_of(self.parent)?;
        let root = match outages.get(&gateway.name)? {
            Outage::Whole(problem) => problem,
            Outage::Listeners(problems) => {
                let roots: Option<Vec<&Problem>> = (gateway.listeners.iter())
                    .filter(|listener| !listener.hosts(self.route, self.parent).is_empty())
                    .map(|listener| problems.get(&listener.name))
                    .collect();
                *roots?.first()?
            }
        };
        // An edit of a Gateway does not stop its routes.
        if root.is_early && self.parent.conditions.met("Accepted").is_some() {
            return None;
        }

        let cause = root.explain(self.cause("is not served by"));
        let problem = self.not_attached(root.severity, cause);
        Some(problem.following(&gateway.name, root))
    }

    fn unanswered(&self) -> Option<Problem> {
        let cause = self.cause("waits for");
        let cause = (self.parent.conditions).silence(self.route.generation, cause)?;

        // A mesh may serve a route without a status.
        let is_gateway = self.parent.reference.is_gateway();
        let gateway = self.facts.gateway_api.gateway_of(self.parent);
        let cause = match gateway {
            Some(_) => cause.mend(check_controller(self.owner)),
            None if is_gateway => cause.mend("check that this Gateway exists and has a controller"),
            None => cause.mend("install a controller for that kind of parent, or name a Gateway"),
        };

        let edited = gateway.map_or(0, |gateway| gateway.edited);
        let edited = edited.max(self.route.edited);
        let is_early = (self.facts).is_within(grace_seconds(self.owner.is_ours), edited);
        Some(
            self.not_attached(act_if(is_gateway), cause)
                .early_if(is_early),
        )
    }

    fn refused(&self) -> Option<Problem> {
        let fault = self.parent.conditions.unmet("Accepted")?;
        let cause = fault.explain(self.cause("is not attached to"));
        let cause = cause.command(describe_command(self.owner.name));

        let problem = self.not_attached(Severity::Act, cause);
        Some(problem.early_if(fault.is_early(self.facts, self.owner)))
    }

    /// `is_named` tells whether another problem explains an unresolved reference with this reason.
    fn unserved_rule(&self, is_named: impl Fn(&str) -> bool) -> Option<Problem> {
        let conditions = &self.parent.conditions;
        let unresolved =
            (conditions.unmet("ResolvedRefs")).filter(|fault| !is_named(&fault.reason));
        let fault = unresolved.or_else(|| conditions.met("PartiallyInvalid"))?;

        let cause = Cause::new(format!("{} has a rule that is not served", self.owner));
        let cause = fault
            .explain(cause)
            .command(describe_command(self.owner.name));
        let problem = (self.owner).problem(Code::RouteRuleNotServed, Severity::Act, cause);
        Some(problem.early_if(fault.is_early(self.facts, self.owner)))
    }
}
