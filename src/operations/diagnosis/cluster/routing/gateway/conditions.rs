//! The conditions of a class, a Gateway, a listener, a route or a policy, and what their standard reasons mean.

use super::grace_seconds;
use crate::cause::Cause;
use crate::cluster::routing::facts::Facts;
use crate::cluster::routing::owner::Owner;
use crate::cluster::routing::time_at;
use coracle_object::json_fields::{integer, list, text};
use coracle_object_status::LONG_STEP_SECONDS;
use serde_json::Value;

/// A reason, what it means, and the next step.
#[rustfmt::skip]
const REASONS: &[[&str; 3]] = &[
    ["AddressNotAssigned", "it has no address", "check that the address pool has a free address"],
    ["AddressNotUsable", "it cannot have the address that it asks for", "correct or remove `spec.addresses`"],
    ["BackendNotFound", "a backend does not exist", "create the Service, or correct its name, namespace and port"],
    ["Conflicted", "an older policy has the same target", "delete one of the policies"],
    ["HostnameConflict", "another listener has its port and hostname", "change or remove one of the listeners"],
    ["InvalidCACertificateRef", "its certificate authority is missing or unusable", "correct `caCertificateRefs`, or create that object with the key ca.crt"],
    ["InvalidCertificateRef", "its certificate is missing or unusable", "correct `certificateRefs`, or create the Secret"],
    ["InvalidKind", "it refers to a kind that its controller does not support", "correct or remove that reference"],
    ["InvalidParameters", "its parameters are missing or invalid", "correct or remove `parametersRef`"],
    ["InvalidRouteKinds", "it allows a kind of route that it cannot serve", "correct `allowedRoutes.kinds`"],
    ["NoMatchingListenerHostname", "no listener has one of its hostnames", "correct its `hostnames`, or add a listener for them"],
    ["NoMatchingParent", "no listener has that name or port", "correct `sectionName` or `port` in its `parentRefs`"],
    ["NotAllowedByListeners", "no listener allows its namespace and kind", "add them to `allowedRoutes` of the Gateway's listener"],
    ["PortUnavailable", "its port is not available", "choose another port"],
    ["ProtocolConflict", "another listener has its port with another protocol", "change or remove one of the listeners"],
    ["RefNotPermitted", "no ReferenceGrant lets it use an object of another namespace", "create a ReferenceGrant in the namespace of that object"],
    ["UnsupportedProtocol", "its controller does not support that protocol", "use another protocol or another controller"],
    ["UnsupportedValue", "it asks for something that its controller does not support", "correct or remove what the message names, or use another controller"],
];

#[derive(Default)]
pub struct Conditions(Vec<Condition>);

pub struct Condition {
    pub kind: String,
    /// `None`: unknown.
    pub status: Option<bool>,
    pub reason: String,
    message: String,
    since: i64,
    /// 0 if it does not say.
    generation: i64,
}

impl Conditions {
    /// `status` has the list `conditions`.
    pub fn of(status: &Value) -> Conditions {
        let conditions = list(status, "/conditions").iter().map(|entry| Condition {
            kind: text(entry, "/type").to_owned(),
            status: match text(entry, "/status") {
                "True" => Some(true),
                "False" => Some(false),
                _ => None,
            },
            reason: text(entry, "/reason").to_owned(),
            message: text(entry, "/message").to_owned(),
            since: time_at(entry, "/lastTransitionTime"),
            generation: integer(entry, "/observedGeneration"),
        });
        Conditions(conditions.collect())
    }

    fn get(&self, kind: &str) -> Option<&Condition> {
        self.0.iter().find(|condition| condition.kind == kind)
    }

    /// The condition, if it is true.
    pub fn met(&self, kind: &str) -> Option<&Condition> {
        self.get(kind).filter(|found| found.status == Some(true))
    }

    /// The condition, if it is false or unknown.
    pub fn unmet(&self, kind: &str) -> Option<&Condition> {
        self.get(kind).filter(|found| found.status != Some(true))
    }

    /// Whether a controller has written any. The definitions' defaults are unknown, and have no generation.
    pub fn has_answer(&self) -> bool {
        let mut all = self.0.iter();
        all.any(|condition| condition.status.is_some() || condition.generation > 0)
    }

    pub fn observed_generation(&self) -> i64 {
        let generations = self.0.iter().map(|condition| condition.generation);
        generations.max().unwrap_or(0)
    }

    /// Completes `cause` if the controller has never answered, or not for this generation.
    pub fn silence(&self, generation: i64, cause: Cause) -> Option<Cause> {
        if !self.has_answer() {
            return Some(cause.because("its controller has written no status"));
        }
        let is_stale = (1..generation).contains(&self.observed_generation());
        is_stale.then(|| cause.because("its controller has not seen its last change"))
    }
}

impl Condition {
    /// Adds the controller's own words, or else the meaning of its reason, and the next step.
    pub fn explain(&self, cause: Cause) -> Cause {
        let known = REASONS.iter().find(|[reason, ..]| *reason == self.reason);
        let cause = cause.said(&self.message);
        match known {
            Some([_, meaning, advice]) if self.message.is_empty() => {
                cause.because(*meaning).mend(*advice)
            }
            Some([_, _, advice]) => cause.mend(*advice),
            None => cause
                .because(format!("its controller gives the reason {}", self.reason))
                .mend("correct what the message names, or read the log of its controller"),
        }
    }

    /// Whether the controller, or the object that it waits for, still has time.
    pub fn is_early(&self, facts: &Facts, owner: Owner) -> bool {
        let seconds = match self.status {
            None => LONG_STEP_SECONDS,
            Some(_) => grace_seconds(owner.is_ours),
        };
        facts.is_within(seconds, self.since.max(owner.edited))
    }
}
