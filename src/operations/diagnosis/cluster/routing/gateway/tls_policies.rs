//! BackendTLSPolicies that cannot be obeyed, and the routes that fail for them.

use super::conditions::Conditions;
use super::describe_command;
use super::objects::GatewayApi;
use crate::cause::Cause;
use crate::cluster::objects::{is_ignored, name_of};
use crate::cluster::routing::facts::Facts;
use crate::cluster::routing::ingress::Backend;
use crate::cluster::routing::last_edit;
use crate::cluster::routing::owner::Owner;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_ingress_rules::gateway::{CONTROLLER, Kind};
use coracle_object::json_fields::{list, text};
use serde_json::Value;

pub struct TlsPolicy {
    name: ObjectName,
    /// The names of its Services.
    targets: Vec<String>,
    /// What each controller says about it.
    verdicts: Vec<(String, Conditions)>,
    is_ignored: bool,
    edited: i64,
}

impl TlsPolicy {
    pub fn new(api: &GatewayApi, policy: &Value) -> TlsPolicy {
        let targets = list(policy, "/spec/targetRefs").iter();
        let ancestors = list(policy, "/status/ancestors").iter();
        let verdicts = ancestors
            .map(|entry| (text(entry, "/controllerName"), Conditions::of(entry)))
            .filter(|(controller, _)| api.may_use(controller))
            .map(|(controller, conditions)| (controller.to_owned(), conditions));

        TlsPolicy {
            name: name_of(Kind::BackendTlsPolicy.name(), policy),
            targets: targets.map(|one| text(one, "/name").to_owned()).collect(),
            verdicts: verdicts.collect(),
            is_ignored: is_ignored(policy),
            edited: last_edit(policy),
        }
    }

    pub fn problem(&self, facts: &Facts) -> Option<Problem> {
        if self.is_ignored && !facts.is_thorough {
            return None;
        }
        let (controller, fault) = self.verdicts.iter().find_map(|(controller, conditions)| {
            let fault = (conditions.unmet("ResolvedRefs")).or_else(|| conditions.unmet("Accepted"));
            Some((controller, fault?))
        })?;

        let owner = Owner {
            name: &self.name,
            is_ours: controller == CONTROLLER,
            edited: self.edited,
        };
        let cause = Cause::new(format!("{owner} cannot set up TLS to its Service"));
        let cause = fault.explain(cause).command(describe_command(&self.name));
        let mut problem = owner.problem(Code::IngressBackendTlsInvalid, Severity::Act, cause);

        // The policy that wins a conflict still serves the routes.
        let is_hit = |backend: &Backend| {
            backend.namespace == self.name.namespace
                && self.targets.contains(&backend.service)
                && fault.reason != "Conflicted"
        };
        let routes = facts.gateway_api.routes.iter();
        let routes = routes.filter(|route| route.backends.iter().any(is_hit));
        problem.affected = routes.map(|route| route.name.clone()).collect();
        Some(problem.early_if(fault.is_early(facts, owner)))
    }
}
