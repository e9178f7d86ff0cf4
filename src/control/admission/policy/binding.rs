//! A ValidatingAdmissionPolicyBinding or MutatingAdmissionPolicyBinding, which puts a policy into effect.

use super::params::ParamRef;
use crate::Matcher;
use coracle_object::json_fields::{list, text};
use serde_json::Value;

#[derive(Debug)]
pub struct Binding {
    pub name: String,
    pub policy: String,
    /// `None`: all requests that the policy is for.
    pub matcher: Option<Result<Matcher, String>>,
    pub param_ref: Option<ParamRef>,
    /// `Deny`, `Warn` and `Audit`, for validating policies.
    pub actions: Vec<String>,
}

impl Binding {
    pub fn from_json(binding: &Value) -> Binding {
        let spec = &binding["spec"];
        let resources = &spec["matchResources"];
        let actions = list(spec, "/validationActions").iter();
        Binding {
            name: text(binding, "/metadata/name").to_owned(),
            policy: text(spec, "/policyName").to_owned(),
            matcher: resources.is_object().then(|| Matcher::of_policy(resources)),
            param_ref: ParamRef::from_json(&spec["paramRef"]),
            actions: actions
                .filter_map(|action| action.as_str().map(str::to_owned))
                .collect(),
        }
    }
}
