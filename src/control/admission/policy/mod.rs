//! ValidatingAdmissionPolicies and MutatingAdmissionPolicies: expressions that decide about requests and change objects.
//! <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/>
//!
//! [`Hooks`] holds the policies and their bindings, and selects those that concern a request. [`validate`] and [`mutate`]
//! run them. They see the cluster only through [`Cluster`].

mod apply_configuration;
mod binding;
mod budget;
mod definition;
mod hooks;
mod mutating;
mod params;
mod validating;
mod versioned;

pub use apply_configuration::merge as merge_apply_configuration;
pub use binding::Binding;
pub use hooks::{Hooks, Policy, Selection};
pub use mutating::{MutatingPolicy, Reinvocation, mutate};
pub use params::ParamKind;
pub use validating::{ValidatingPolicy, Verdict, validate};

#[cfg(test)]
mod tests;

use crate::{Attributes, ResourceVersion};
use coracle_cel::Authorizer;
use coracle_object::json_fields::FieldsMut;
use coracle_object::selector::LabelSelector;
use serde_json::Value;

/// The objects that policies read besides the request.
pub trait Cluster {
    /// Whether objects of a kind are namespaced; `None` if the kind is not served.
    fn is_namespaced(&self, kind: &ParamKind) -> Option<bool>;

    /// Reads an object. `namespace`: `None` for a cluster-wide one.
    fn param(
        &self,
        kind: &ParamKind,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<Value>, String>;

    /// Visits the objects that a selector matches, one after the other, so that they need not fit into memory together.
    fn visit_params(
        &self,
        kind: &ParamKind,
        namespace: Option<&str>,
        selector: &LabelSelector,
        visit: &mut dyn FnMut(Value),
    ) -> Result<(), String>;

    /// The Namespace with that name. Without it, the request fails later.
    fn namespace(&self, name: &str) -> Option<Value>;

    /// Converts an object of the request from the stored version. It has no `managedFields` then.
    fn convert(&self, object: &Value, version: &ResourceVersion) -> Value;

    /// The opposite of [`Cluster::convert`].
    fn convert_back(&self, object: Value, version: &ResourceVersion) -> Value;

    /// Merges an apply configuration into an object (see [`merge_apply_configuration`]).
    fn merge(
        &self,
        version: &ResourceVersion,
        object: &Value,
        patch: Value,
    ) -> Result<Value, String>;

    /// Checks the types of a changed object, and adds defaults.
    fn complete(&self, version: &ResourceVersion, object: Value) -> Result<Value, String>;
}

/// A request, and what is needed to decide about it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub attributes: &'a Attributes<'a>,
    /// The other versions of the requested resource.
    pub equivalents: &'a [ResourceVersion],
    pub cluster: &'a dyn Cluster,
    /// Answers for the user who sent the request.
    pub authorizer: &'a dyn Authorizer,
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    pub message: String,
    /// The `reason` of the `Status`. Empty: `Forbidden`.
    pub reason: String,
    /// Other messages, of policies that also refuse it.
    pub causes: Vec<String>,
}

/// The kinds that configure policies. No policy decides about them, so that a broken one can always be mended.
const EXEMPT: [&str; 4] = [
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
];

impl Request<'_> {
    fn is_exempt(&self) -> bool {
        let resource = &self.attributes.requested.resource;
        resource.group == "admissionregistration.k8s.io" && EXEMPT.contains(&resource.resource)
    }

    /// The request's Namespace as expressions see it.
    fn namespace_object(&self) -> Option<Value> {
        let attributes = self.attributes;
        let kind = &attributes.requested.kind;
        if attributes.namespace.is_empty() || (kind.group, kind.kind) == ("", "Namespace") {
            return None;
        }
        let mut namespace = self.cluster.namespace(attributes.namespace)?;
        if let Some(metadata) = namespace.field_mut("metadata").as_object_mut() {
            for hidden in ["managedFields", "ownerReferences"] {
                metadata.shift_remove(hidden);
            }
        }
        Some(namespace)
    }
}
