//! The status of each object, and how it joins the stored one.
//!
//! Invariant: the entries and conditions of other controllers stay as they are.

use super::CONTROLLER;
use super::objects::Reference;
use coracle_object::excerpt::excerpt;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use serde_json::{Value, json};
use std::net::IpAddr;

const MESSAGE_CHARS_MAX: usize = 1000;
/// The limit of the definitions.
const ANCESTORS_MAX: usize = 16;

/// Gateway API's names for what is served, in its order.
const FEATURES: &[&str] = &[
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayBackendClientCertificate",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayPort8080",
    "GatewayStaticAddresses",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
];

/// The standard reasons of a condition that is not well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    AddressNotAssigned,
    AddressNotUsable,
    BackendNotFound,
    Conflicted,
    HostnameConflict,
    Invalid,
    InvalidCACertificateRef,
    InvalidCertificateRef,
    InvalidClientCertificateRef,
    InvalidKind,
    InvalidParameters,
    InvalidRouteKinds,
    ListenersNotValid,
    NoMatchingListenerHostname,
    NoMatchingParent,
    NotAllowedByListeners,
    NoValidCACertificate,
    Pending,
    PortUnavailable,
    ProtocolConflict,
    RefNotPermitted,
    TargetNotFound,
    UnsupportedAddress,
    UnsupportedProtocol,
    UnsupportedValue,
}

impl Reason {
    pub(super) fn because(self, message: impl Into<String>) -> Fault {
        Fault {
            reason: self,
            message: message.into(),
        }
    }
}

/// The message names the cause and the next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub reason: Reason,
    pub message: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    pub kind: &'static str,
    pub is_true: bool,
    /// `None`: the condition's own name.
    pub reason: Option<Reason>,
    pub message: String,
}

impl Condition {
    pub(super) fn accepted(fault: Option<&Fault>) -> Condition {
        Condition::unless("Accepted", fault)
    }

    pub(super) fn programmed(fault: Option<&Fault>) -> Condition {
        Condition::unless("Programmed", fault)
    }

    pub(super) fn resolved_refs(fault: Option<&Fault>) -> Condition {
        Condition::unless("ResolvedRefs", fault)
    }

    pub(super) fn conflicted(fault: &Fault) -> Condition {
        Condition {
            is_true: true,
            ..Condition::unless("Conflicted", Some(fault))
        }
    }

    fn unless(kind: &'static str, fault: Option<&Fault>) -> Condition {
        Condition {
            kind,
            is_true: fault.is_none(),
            reason: fault.map(|fault| fault.reason),
            message: fault.map_or_default(|fault| fault.message.clone()),
        }
    }

    /// Names the settings without effect, if there is no worse news.
    pub(super) fn with_warnings(mut self, warnings: &[String]) -> Condition {
        if self.message.is_empty() {
            self.message = warnings.join("; ");
        }
        self
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerStatus {
    pub name: String,
    pub kinds: Vec<super::Kind>,
    pub attached_routes: usize,
    pub conditions: Vec<Condition>,
}

/// What one Gateway makes of a route or a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParentStatus {
    pub parent: Reference,
    pub conditions: Vec<Condition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    Class(Condition),
    Gateway {
        addresses: Vec<IpAddr>,
        conditions: Vec<Condition>,
        listeners: Vec<ListenerStatus>,
    },
    Route(Vec<ParentStatus>),
    Policy(Vec<ParentStatus>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// That of the object from which it was made.
    pub generation: i64,
    pub report: Report,
}

impl Status {
    /// The fields of `stored` to replace. `None`: it is current. `now` is the time for conditions that change.
    pub fn patch(&self, stored: &Value, now: &str) -> Option<Value> {
        let writer = Writer {
            generation: self.generation,
            now,
        };
        let fields = match &self.report {
            Report::Class(accepted) => {
                let features: Vec<Value> =
                    FEATURES.iter().map(|name| json!({"name": name})).collect();
                let mut fields = json!({"conditions": writer.conditions(std::slice::from_ref(accepted), stored)});
                // Older definitions prune the features, which must not cause another write.
                if fields.field("conditions") == stored.field("conditions")
                    && stored.field("supportedFeatures").is_null()
                {
                    return None;
                }
                fields.set("supportedFeatures", features);
                fields
            }
            Report::Gateway {
                addresses,
                conditions,
                listeners,
            } => {
                let address = |value| json!({"type": "IPAddress", "value": value});
                let listener = |listener| writer.listener(listener, list(stored, "/listeners"));
                json!({
                    "addresses": addresses.iter().take(16).map(address).collect::<Value>(),
                    "conditions": writer.conditions(conditions, stored),
                    "listeners": listeners.iter().map(listener).collect::<Value>(),
                })
            }
            Report::Route(parents) => {
                json!({"parents": writer.parents(parents, list(stored, "/parents"), "parentRef")})
            }
            Report::Policy(parents) => {
                let mut all = writer.parents(parents, list(stored, "/ancestors"), "ancestorRef");
                all.truncate(ANCESTORS_MAX);
                json!({"ancestors": all})
            }
        };

        let is_stored = |(key, value): (&String, &Value)| {
            let own = stored.field(key.as_str());
            own == value || own.is_null() && value.as_array().is_some_and(Vec::is_empty)
        };
        (!fields.as_object()?.iter().all(is_stored)).then_some(fields)
    }
}

struct Writer<'a> {
    generation: i64,
    now: &'a str,
}

impl Writer<'_> {
    /// `stored` has the list `conditions`. Those of other controllers have a domain in their name.
    fn conditions(&self, conditions: &[Condition], stored: &Value) -> Vec<Value> {
        let stored = list(stored, "/conditions");
        let own = conditions.iter().map(|condition| {
            let status = if condition.is_true { "True" } else { "False" };
            let unchanged = stored
                .iter()
                .find(|old| text(old, "/type") == condition.kind && text(old, "/status") == status);
            let reason = condition.reason.map(|reason| format!("{reason:?}"));
            json!({
                "type": condition.kind,
                "status": status,
                "reason": reason.as_deref().unwrap_or(condition.kind),
                "message": excerpt(&condition.message, MESSAGE_CHARS_MAX),
                "observedGeneration": self.generation,
                "lastTransitionTime": unchanged.map_or(self.now, |old| text(old, "/lastTransitionTime")),
            })
        });
        let others = stored.iter().filter(|old| text(old, "/type").contains('/'));
        own.chain(others.cloned()).collect()
    }

    fn listener(&self, listener: &ListenerStatus, stored: &[Value]) -> Value {
        let stored = stored
            .iter()
            .find(|old| text(old, "/name") == listener.name);
        let kind = |kind: &super::Kind| json!({"group": super::GROUP, "kind": kind.name()});
        json!({
            "name": listener.name,
            "supportedKinds": listener.kinds.iter().map(kind).collect::<Value>(),
            "attachedRoutes": listener.attached_routes,
            "conditions": self.conditions(&listener.conditions, stored.unwrap_or(&Value::Null)),
        })
    }

    /// Keeps the order of the stored entries, so that two controllers do not fight over it.
    fn parents(&self, parents: &[ParentStatus], stored: &[Value], key: &str) -> Vec<Value> {
        let entry = |parent: &ParentStatus, old: &Value| {
            let conditions = self.conditions(&parent.conditions, old);
            json!({key: parent.parent, "controllerName": CONTROLLER, "conditions": conditions})
        };

        let mut missing: Vec<&ParentStatus> = parents.iter().collect();
        let mut entries = Vec::new();
        for old in stored {
            let is_same = |parent: &&ParentStatus| json!(parent.parent) == *old.field(key);
            if text(old, "/controllerName") != CONTROLLER {
                entries.push(old.clone());
            } else if let Some(position) = missing.iter().position(is_same) {
                entries.push(entry(missing.remove(position), old));
            }
        }
        entries.extend(missing.iter().map(|parent| entry(parent, &Value::Null)));
        entries
    }
}
