//! Judges Gateways and their routes by the standard conditions, whichever controller serves them.
//! <https://gateway-api.sigs.k8s.io/geps/gep-1364/>
//!
//! A condition is believed only if its controller exists and has seen the object's last change. Backends, guards and
//! certificates get the checks of an Ingress.

mod conditions;
mod gateways;
mod guards;
mod listeners;
mod objects;
mod read;
mod routes;
#[cfg(test)]
mod tests;
mod tls_policies;

pub use guards::Defaults;
pub use objects::{GatewayApi, certificate_secrets};

use super::facts::Facts;
use super::{APPLY_SECONDS, Findings};
use crate::problem::{ObjectName, Problem};
use coracle_ingress_rules::gateway::{GROUP, Kind};
use coracle_object_status::conditions::CONTROLLER_SECONDS;
use std::collections::BTreeMap;

/// The kinds that are judged here, in the order in which they are read.
pub const JUDGED: [Kind; 5] = [
    Kind::GatewayClass,
    Kind::Gateway,
    Kind::HttpRoute,
    Kind::GrpcRoute,
    Kind::BackendTlsPolicy,
];

/// The kind, if it is one of Gateway API's in the version that Coracle reads.
pub fn gateway_kind(api_version: &str, kind: &str) -> Option<Kind> {
    let (group, version) = api_version.split_once('/')?;
    let kind = Kind::ALL.into_iter().find(|own| own.name() == kind)?;
    // A grant has no status in any version.
    (group == GROUP && (version == kind.version() || kind == Kind::ReferenceGrant)).then_some(kind)
}

/// `known` has the problems of the Services.
pub fn judge(facts: &Facts, known: &BTreeMap<ObjectName, Vec<Problem>>, found: &mut Findings) {
    let api = &facts.gateway_api;
    found.own.extend(gateways::unused_classes(facts));
    let policies = api.tls_policies.iter();
    found
        .own
        .extend(policies.filter_map(|policy| policy.problem(facts)));

    // Those of other namespaces only explain the routes of this one.
    let mut outages = BTreeMap::new();
    for gateway in api.gateways.values() {
        if gateway.is_ignored && !facts.is_thorough {
            continue;
        }
        let mut of_gateway = Findings::default();
        let outage = gateways::judge(facts, gateway, known, &mut of_gateway);
        outages.insert(&gateway.name, outage);
        if api.is_in_scope(&gateway.name) {
            found.own.extend(of_gateway.own);
            found.shared.extend(of_gateway.shared);
        }
    }

    for route in &api.routes {
        if !route.is_ignored || facts.is_thorough {
            routes::judge(facts, route, &outages, known, found);
        }
    }
}

/// The time that a controller has for a change. Another one may first have to start a pod.
fn grace_seconds(is_ours: bool) -> i64 {
    if is_ours {
        APPLY_SECONDS
    } else {
        CONTROLLER_SECONDS
    }
}

fn describe_command(object: &ObjectName) -> String {
    let kind = object.kind.to_lowercase();
    match object.namespace.as_str() {
        "" => format!("coracle describe {kind} {}", object.name),
        namespace => format!("coracle -n {namespace} describe {kind} {}", object.name),
    }
}
