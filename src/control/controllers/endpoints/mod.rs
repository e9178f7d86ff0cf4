//! The endpoints of Services: EndpointSlices, the older Endpoints, and slices that mirror Endpoints written by users.
//! <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/>
//!
//! Invariants: an endpoint stays in its slice, so that a change of a pod writes one slice. Endpoints of a Service
//! without a selector are left to the user.

mod distribute;
mod mirror;
mod pacing;
mod service_pods;
mod slices;
mod subsets;
#[cfg(test)]
mod tests;
mod truncate;

pub use mirror::EndpointsMirror;
pub use slices::EndpointSlices;
pub use subsets::ServiceEndpoints;

use super::action::Action;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use std::collections::BTreeMap;

/// Label on slices: the name of the Service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label on slices: the controller that manages them.
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Label for headless Services.
const HEADLESS: &str = "service.kubernetes.io/headless";

type Labels = BTreeMap<String, String>;

/// A merge patch that turns the labels or annotations `have` into `want`. `None`: they are equal.
fn labels_patch(have: Option<&Labels>, want: &Labels) -> Option<Value> {
    let none = Labels::new();
    let have = have.unwrap_or(&none);
    let mut patch = serde_json::Map::new();
    for (key, value) in want {
        if have.get(key) != Some(value) {
            patch.insert(key.clone(), value.as_str().into());
        }
    }
    for key in have.keys().filter(|key| !want.contains_key(*key)) {
        patch.insert(key.clone(), Value::Null);
    }
    (!patch.is_empty()).then(|| Value::Object(patch))
}

/// Whether the object is terminating. Nothing is created for it then.
fn is_ending(meta: &ObjectMeta) -> bool {
    meta.deletion_timestamp.is_some()
}

/// Adds a check that the owner still exists.
fn with_owner_check(owner: super::action::Target, mut actions: Vec<Action>) -> Vec<Action> {
    if actions.iter().any(|a| matches!(a, Action::Create { .. })) {
        actions.insert(0, Action::ConfirmExists(owner));
    }
    actions
}
