//! Audit events at upstream's Metadata level, for rejected requests, for changes of permissions, for pods that violate an
//! audited standard, for requests through a hub, and for what admission policies and webhooks note.
//! <https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/>
//!
//! Requests from outside this process are recorded. Administrators read the newest events at `/coracle/audit`; on
//! request all of them also go to a file. Memory is bounded, and rejections, which anybody can cause, have their own
//! buffer, so that they never displace changes. Bodies are never recorded.

mod event;
pub mod file;
mod ring;

use super::authz::authorize::attributes;
use super::authz::node_limits::node_of;
use super::authz::rbac::Attributes;
use super::authz::rbac::built_in::hub_viewers;
use super::request::Target;
use crate::User;
use crate::kinds::Kind;
use crate::kinds::rbac::GROUP;
use crate::server::authn::impersonate;
use crate::server::sites;
use crate::status::{ApiError, json_response};
use axum::body::Body;
use coracle_records::site;
use http::{HeaderValue, Method, Request, Response, Uri, header};
use jiff::Timestamp;
use parking_lot::Mutex;
use ring::Ring;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Prefixes of the Secrets in `kube-system` that let nodes or sites join: Coracle's and kubeadm's.
const JOIN_TOKEN_PREFIXES: &[&str] = &["join-token-", "bootstrap-token-", "coracle-hub-token-"];

/// The client's address, as an extension of the request.
#[derive(Debug, Clone, Copy)]
pub struct Source(pub IpAddr);

/// Why a token was refused, as an extension of the request. The client does not learn it.
#[derive(Debug, Clone)]
pub struct RefusalReason(pub String);

/// The name of a new object, as an extension of the response, because the request's path does not contain it.
#[derive(Debug, Clone)]
pub struct CreatedName(pub String);

/// How the request's pod violates the standard that its namespace audits, as an extension of the response.
#[derive(Debug, Clone)]
pub struct Violation(String);

/// The [`Violation`] of a request, found during its admission.
#[derive(Debug, Default)]
pub struct FoundViolation(Mutex<Option<String>>);

impl FoundViolation {
    pub fn set(&self, violation: Option<String>) {
        *self.0.lock() = violation;
    }

    pub fn is_found(&self) -> bool {
        let violation = self.0.lock();
        violation.is_some()
    }

    pub fn write_to(self, response: &mut Response<Body>) {
        let violation = self.0.into_inner();
        if let Some(violation) = violation {
            response.extensions_mut().insert(Violation(violation));
        }
    }
}

/// The request's fields for an audit event, taken before it is handled. Cheap, because most requests are not recorded.
pub struct RequestInfo {
    method: Method,
    uri: Uri,
    agent: Option<HeaderValue>,
    source: Option<IpAddr>,
    /// The user whom the client impersonates.
    impersonated: Option<User>,
    received: Timestamp,
}

impl RequestInfo {
    pub fn of(request: &Request<Body>) -> RequestInfo {
        let headers = request.headers();
        RequestInfo {
            method: request.method().clone(),
            uri: request.uri().clone(),
            agent: headers.get(header::USER_AGENT).cloned(),
            source: request.extensions().get::<Source>().map(|source| source.0),
            impersonated: impersonate::impersonated_user(headers).ok().flatten(),
            received: coracle_object::clock::now(),
        }
    }
}

/// The newest events in memory.
#[derive(Debug, Default)]
pub struct Audit {
    refusals: Mutex<Ring>,
    changes: Mutex<Ring>,
    /// Annotations from admission policies and webhooks.
    policies: Mutex<Ring>,
    /// Requests through a hub that a viewer could make.
    hub_reads: Mutex<Ring>,
    /// Requests through a hub that only an administrator can make. Reads do not displace them.
    hub_actions: Mutex<Ring>,
}

impl Audit {
    /// Records a response if it is a rejection, a change of permissions, a violation of an audited standard, or for a
    /// hub's user.
    pub fn record(
        &self,
        user: Option<&User>,
        info: &RequestInfo,
        answer: Result<&Response<Body>, &ApiError>,
    ) {
        let violation = answer.ok().and_then(|response| response.extensions().get());
        let is_from_hub = user.is_some_and(sites::is_from_hub);
        let ring = match answer {
            Err(error) if matches!(error.code, 401 | 403) => &self.refusals,
            _ if is_from_hub => match self.hub_ring(info) {
                Some(ring) => ring,
                None => return,
            },
            // Everybody who may create pods can cause these too.
            Ok(_) if violation.is_some() => &self.refusals,
            Ok(response) if response.status().is_success() && info.method != Method::GET => {
                &self.changes
            }
            _ => return,
        };
        let target = Target::parse(info.uri.path());
        let mut attributes = attributes(&info.method, &target, &info.uri);
        if let Ok(response) = answer {
            if let (Some(resource), Some(CreatedName(name))) = (
                &mut attributes.resource,
                response.extensions().get::<CreatedName>(),
            ) {
                resource.name.clone_from(name);
            }
            let by_node = user.and_then(node_of).is_some();
            if !is_from_hub
                && violation.is_none()
                && !changes_permissions(&attributes, &target, by_node)
            {
                return;
            }
        }
        let code = answer.map(|response| response.status().as_u16());
        let event = event::write(user, info, &attributes, code, violation);
        file::write(&event);
        let mut ring = ring.lock();
        ring.push(info.received, event);
    }

    /// The buffer for a request through a hub. Discovery, which comes with every command, is not recorded.
    fn hub_ring(&self, info: &RequestInfo) -> Option<&Mutex<Ring>> {
        let target = Target::parse(info.uri.path());
        if !hub_viewers::allow(&attributes(&info.method, &target, &info.uri)) {
            return Some(&self.hub_actions);
        }
        matches!(target, Target::Resource(_) | Target::Admin).then_some(&self.hub_reads)
    }

    /// Records the annotations of admission policies or of a webhook.
    pub fn record_policies(
        &self,
        request: &coracle_admission::Attributes<'_>,
        annotations: &BTreeMap<String, String>,
    ) {
        let event = event::of_policies(request, annotations);
        file::write(&event);
        let mut ring = self.policies.lock();
        ring.push(coracle_object::clock::now(), event);
    }

    /// All events in memory, the oldest first.
    pub fn list(&self) -> Response<Body> {
        let mut all = Vec::new();
        for ring in [
            &self.refusals,
            &self.changes,
            &self.policies,
            &self.hub_reads,
            &self.hub_actions,
        ] {
            let ring = ring.lock();
            all.extend(ring.events().cloned());
        }
        all.sort_by_key(|(received, _)| *received);
        let head = json!({"kind": "EventList", "apiVersion": event::VERSION, "metadata": {}});
        let mut text = head.to_string();
        text.pop();
        text.push_str(",\"items\":[");
        for (number, (_, event)) in all.iter().enumerate() {
            text.push_str(if number > 0 { "," } else { "" });
            text.push_str(event);
        }
        text.push_str("]}");
        json_response(200, text)
    }
}

/// Whether events need the name of a new object of this kind.
pub fn needs_name(kind: &Kind, user: Option<&User>) -> bool {
    user.is_some_and(sites::is_from_hub)
        || kind.group == GROUP
        || kind.group.is_empty() && matches!(kind.plural, "nodes" | "secrets")
}

/// Whether a successful request changes permissions or the cluster's members.
fn changes_permissions(attributes: &Attributes, target: &Target, by_node: bool) -> bool {
    let Some(resource) = &attributes.resource else {
        return *target == Target::Admin;
    };
    let is_write = !matches!(&*attributes.verb, "get" | "list" | "watch");
    let part = resource.subresource.as_str();
    is_write
        && match (&*resource.group, &*resource.resource) {
            (GROUP, _) => true,
            ("", "nodes") | (site::GROUP, site::PLURAL) => part.is_empty(),
            ("", "secrets") => {
                let begins = |start: &&str| resource.name.starts_with(start);
                resource.namespace == "kube-system"
                    && (resource.name.is_empty() || JOIN_TOKEN_PREFIXES.iter().any(begins))
            }
            // Nodes request tokens for their pods all the time.
            ("", "serviceaccounts") => part == "token" && !by_node,
            _ => false,
        }
}

impl crate::Api {
    /// Rejects and records a request that could not be authenticated.
    pub(super) fn reject(&self, request: &Request<Body>, error: ApiError) -> Response<Body> {
        let info = RequestInfo::of(request);
        let mut recorded = error.clone();
        if let Some(RefusalReason(reason)) = request.extensions().get::<RefusalReason>() {
            recorded.message.clone_from(reason);
        }
        self.inner.audit.record(None, &info, Err(&recorded));
        error.into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_permissions_are_found() {
        const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
        let system = "/api/v1/namespaces/kube-system";
        for (method, path, is_one) in [
            ("POST", format!("{RBAC}/clusterroles"), true),
            ("PATCH", format!("{RBAC}/namespaces/a/rolebindings/b"), true),
            ("DELETE", "/api/v1/nodes/n".to_owned(), true),
            ("PATCH", "/api/v1/nodes/n/status".to_owned(), false),
            ("DELETE", format!("{system}/secrets/join-token-a"), true),
            ("PATCH", format!("{system}/secrets/other"), false),
            (
                "POST",
                format!("{system}/serviceaccounts/default/token"),
                true,
            ),
            ("POST", format!("{system}/serviceaccounts"), false),
            ("POST", "/coracle/certificates/rotate".to_owned(), true),
            ("POST", "/api/v1/namespaces/a/pods".to_owned(), false),
        ] {
            let (method, uri): (Method, Uri) = (method.parse().unwrap(), path.parse().unwrap());
            let target = Target::parse(uri.path());
            let parsed = attributes(&method, &target, &uri);
            assert_eq!(
                changes_permissions(&parsed, &target, false),
                is_one,
                "{method} {path}"
            );
        }
    }
}
