//! Admission: completes new and changed objects, and rejects those that conflict with the cluster's state or policies.
//!
//! It runs after defaulting and before validation, so that validation sees the object as it will be stored. Except for
//! the users' own [`webhooks`], it only reads the store.

mod authorizer;
mod compose_services;
mod connection;
mod default_class;
mod gateway_definitions;
mod ineffective;
mod ingress_class;
mod ingress_ports;
mod limit_range;
mod mirror;
mod namespace_defaults;
mod node_restriction;
mod orders;
pub(crate) mod pod_security;
mod policies;
mod priority;
mod protected_state;
mod quota;
mod references;
mod request;
mod runtime_class;
mod service_account;
mod volume_expansion;
mod webhooks;

pub(super) use node_restriction::ForbiddenChanges;
pub(super) use policies::Policies;
pub(super) use protected_state::is_protected_secret;
pub(super) use request::AdmissionRequest;
pub(super) use webhooks::Webhooks;

use super::budgets::request::charge_more;
use super::flow_control;
use crate::Api;
use crate::kinds::{Kind, Subresource, fields, pod_is_mirror, qualified};
use crate::server::authn::certificate_requests;
use crate::server::request::call::Call;
use crate::status::{ApiError, ApiResult};
use coracle_object::footprint::Footprint;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_object::{json_text, topology};
use coracle_records::annotations::API_ADDRESS_CLASS;
use coracle_records::site;
use coracle_store::Key;
use serde_json::Value;

/// The inner error is the reason of a rejection.
type AdmissionResult = ApiResult<Result<(), String>>;

impl Api {
    /// Completes a new object. It may run again after a webhook has changed the object.
    pub(super) fn admit(&self, call: &Call<'_>, object: &mut Value) -> ApiResult<()> {
        let kind = call.kind;
        self.restrict_node(call, None, &Value::Null, object)?
            .map_err(|why| forbidden(kind, object, &why))?;

        let verdict = match (kind.group, kind.plural) {
            ("", "persistentvolumeclaims") => {
                default_class::complete(&self.inner.store, &default_class::STORAGE, object)?;
                references::volume_attributes(&self.inner.store, object)
            }
            ("resource.k8s.io", "resourceclaims" | "resourceclaimtemplates") => {
                references::admin_access(&self.inner.store, object)
            }
            ("", "pods") => self.admit_pod(kind, object),
            ("", "secrets") => Ok(protected_state::check(call, &Value::Null, object)),
            ("", "configmaps") => self.check_order(call, &Value::Null, object),
            (coracle_records::site::GROUP, site::PLURAL) => {
                self.check_site_approval(call.user, &Value::Null, object)
            }
            ("", "services") => {
                compose_services::limit_loopback(&self.inner.store, object)?;
                ingress_ports::keep_record(call, &Value::Null, object);
                let verdict =
                    ingress_ports::check_service(&self.inner.store, &Value::Null, object)?;
                Ok(verdict.and(check_balancer_class(&Value::Null, object)))
            }
            ("certificates.k8s.io", "certificatesigningrequests") => {
                Ok(certificate_requests::set_requester(call.user, object))
            }
            ("certificates.k8s.io", "clustertrustbundles") => {
                self.check_attester(call.user, &Value::Null, object)
            }
            ("networking.k8s.io", "ingresses") => {
                default_class::complete(&self.inner.store, &default_class::INGRESS, object)?;
                Ok(Ok(()))
            }
            (crate::kinds::flow_control::GROUP, "flowschemas") => {
                fields::set_or_remove(object, "status", Value::Null);
                flow_control::set_dangling(&self.inner.store, object)?;
                Ok(Ok(()))
            }
            ("scheduling.k8s.io", "priorityclasses") => {
                priority::check_default(&self.inner.store, object)
            }
            _ => Ok(Ok(())),
        };
        verdict?.map_err(|why| forbidden(kind, object, &why))
    }

    /// Checks a new object against the policies of its namespace, once it is complete.
    pub(super) fn check_policies(&self, call: &Call<'_>, object: &Value) -> ApiResult<()> {
        let kind = call.kind;
        let is_limited = match (kind.group, kind.plural) {
            ("", "persistentvolumeclaims") => true,
            // The node runs a mirrored pod already.
            ("", "pods") => !pod_is_mirror(object),
            _ => false,
        };
        if is_limited {
            let verdict = self.check_limits(kind, object)?;
            verdict.map_err(|why| forbidden(kind, object, &why))?;
        }
        // A project's Services are tried before its namespace exists, or has its label.
        if (kind.group, kind.plural) == ("", "services") && !call.query.dry_run()? {
            let verdict = compose_services::check(&self.inner.store, &Value::Null, object)?;
            verdict.map_err(|why| forbidden(kind, object, &why))?;
        }
        pod_security::admit(&self.inner.store, call, object)
    }

    /// Admission of an update.
    pub(super) fn admit_change(
        &self,
        call: &Call<'_>,
        part: Option<Subresource>,
        before: &Value,
        object: &mut Value,
    ) -> ApiResult<()> {
        let kind = call.kind;
        self.restrict_node(call, part, before, object)?
            .map_err(|why| forbidden(kind, object, &why))?;

        let verdict = match (kind.group, kind.plural, part) {
            ("", "secrets", None) => Ok(protected_state::check(call, before, object)),
            ("", "configmaps", None) => self.check_order(call, before, object),
            (coracle_records::site::GROUP, site::PLURAL, None) => {
                self.check_site_approval(call.user, before, object)
            }
            // A status update can change annotations too.
            ("", "services", _) => {
                compose_services::limit_loopback(&self.inner.store, object)?;
                ingress_ports::keep_record(call, before, object);
                let verdict = compose_services::check(&self.inner.store, before, object)?.and(
                    ingress_ports::check_service(&self.inner.store, before, object)?,
                );
                Ok(verdict.and(check_balancer_class(before, object)))
            }
            ("apps", "deployments" | "statefulsets" | "daemonsets", None) => {
                ingress_ports::check_rollout(&self.inner.store, before, object)
            }
            ("", "pods", Some(Subresource::Resize)) => self.check_limits(kind, object),
            ("", "persistentvolumeclaims", None) => {
                match volume_expansion::admit(&self.inner.store, before, object)?
                    .and(references::volume_attributes(&self.inner.store, object)?)
                {
                    Ok(()) => self.check_limits(kind, object),
                    refused => Ok(refused),
                }
            }
            ("certificates.k8s.io", "clustertrustbundles", None) => {
                self.check_attester(call.user, before, object)
            }
            (crate::kinds::flow_control::GROUP, "flowschemas", None) => {
                flow_control::set_dangling(&self.inner.store, object)?;
                Ok(Ok(()))
            }
            ("scheduling.k8s.io", "priorityclasses", None) => {
                priority::check_default(&self.inner.store, object)
            }
            _ => Ok(Ok(())),
        };
        verdict?.map_err(|why| forbidden(kind, object, &why))?;
        pod_security::admit_change(&self.inner.store, call, part, before, object)
    }

    fn admit_pod(&self, kind: &Kind, pod: &mut Value) -> AdmissionResult {
        // The node runs this pod already.
        if pod_is_mirror(pod) {
            return Ok(mirror::check_references(pod));
        }
        for (label, value) in topology_labels(&self.inner.store, text(pod, "/spec/nodeName"))? {
            pod.set(["metadata", "labels", label], value);
        }
        let mut completed = false;
        for range in limit_range::ranges(&self.inner.store, text(pod, "/metadata/namespace"))? {
            // Each container gets a copy of the defaults, or an error for each limit.
            let containers =
                list(pod, "/spec/containers").len() + list(pod, "/spec/initContainers").len();
            charge_more(containers as u64 * Footprint::of_value(range.field("spec")).total())?;
            completed |= limit_range::complete(&range, pod);
        }
        if completed {
            // Some defaults depend on the containers' requests.
            kind.strategy.default(pod);
        }
        if let Err(why) = service_account::admit(&self.inner.store, pod)? {
            return Ok(Err(why));
        }
        if let Err(why) = runtime_class::admit(&self.inner.store, pod)? {
            return Ok(Err(why));
        }
        if let Err(why) = ingress_ports::check_pod(&self.inner.store, pod)? {
            return Ok(Err(why));
        }
        priority::admit(&self.inner.store, pod)
    }

    fn check_limits(&self, kind: &Kind, object: &Value) -> AdmissionResult {
        let namespace = text(object, "/metadata/namespace");
        for range in limit_range::ranges(&self.inner.store, namespace)? {
            let errors = if kind.plural == "pods" {
                limit_range::check_pod(&range, object)
            } else {
                limit_range::check_claim(&range, object)
            };
            if !errors.is_empty() {
                return Ok(Err(limit_range::aggregate(errors)));
            }
        }
        Ok(Ok(()))
    }
}

/// A Service of the API's class gets any address that it names, before all other Services.
fn check_balancer_class(before: &Value, service: &Value) -> Result<(), String> {
    if text(service, "/spec/loadBalancerClass") == API_ADDRESS_CLASS
        && text(service, "/metadata/namespace") != "kube-system"
        && before.field("spec") != service.field("spec")
    {
        return Err(format!(
            "the class {API_ADDRESS_CLASS} is reserved for the namespace kube-system"
        ));
    }
    Ok(())
}

/// The zone and region of a node, which its pods get as labels.
pub(crate) fn topology_labels(
    store: &coracle_store::Store,
    node: &str,
) -> ApiResult<Vec<(&'static str, String)>> {
    let Some(node) = store.get(&Key(format!("nodes/{node}")))? else {
        return Ok(Vec::new());
    };
    let label = |name: &str| {
        json_text::text(
            &node.json,
            &format!("/metadata/labels/{}", name.replace('/', "~1")),
        )
        .to_string()
    };
    let labels = [topology::ZONE, topology::REGION].map(|name| (name, label(name)));
    Ok(labels
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect())
}

fn forbidden(kind: &Kind, object: &Value, why: &str) -> ApiError {
    let name = text(object, "/metadata/name");
    ApiError::forbidden(format!("{} {name:?} is forbidden: {why}", qualified(kind)))
        .with_details(kind, name)
}
