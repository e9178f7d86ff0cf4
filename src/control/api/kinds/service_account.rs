//! ServiceAccounts.

use super::{FieldError, Strategy, metadata};
use coracle_object::json_fields::map;
use coracle_object::names;
use serde_json::Value;

pub struct ServiceAccount;

impl Strategy for ServiceAccount {
    /// References to Secrets keep only their names.
    fn default(&self, object: &mut Value) {
        let secrets = object.get_mut("secrets").and_then(Value::as_array_mut);
        for reference in secrets
            .into_iter()
            .flatten()
            .filter_map(Value::as_object_mut)
        {
            reference.retain(|field, _| field == "name");
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        metadata::validate(object, names::check_subdomain)
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }

    fn warnings(&self, _old: Option<&Value>, object: &Value) -> Vec<String> {
        const SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
        let annotations = map(object, "/metadata/annotations");
        let has = annotations.contains_key(SECRETS);
        let warning = || {
            format!(
                "metadata.annotations[{SECRETS}]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"
            )
        };
        has.then(warning).into_iter().collect()
    }
}
