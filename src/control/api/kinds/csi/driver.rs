//! CSIDrivers: what a storage driver needs from Kubernetes.

use crate::kinds::errors::{Errors, IMMUTABLE};
use crate::kinds::fields::{set_default, set_or_remove};
use crate::kinds::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{Fields, FieldsMut, integer, list, present, text};
use coracle_object::names;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Minimum validity of a token: ten minutes.
const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
/// Minimum interval at which a node's volume limit is updated.
const UPDATE_SECONDS_MIN: i64 = 10;

pub struct CsiDriver;

impl Strategy for CsiDriver {
    fn default(&self, object: &mut Value) {
        set_default(object, "spec", json!({}));
        let spec = object.field_mut("spec");
        set_default(spec, "attachRequired", true);
        set_default(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        for field in [
            "podInfoOnMount",
            "storageCapacity",
            "requiresRepublish",
            "seLinuxMount",
            "preventPodSchedulingIfMissing",
        ] {
            set_default(spec, field, false);
        }
        if list(spec, "/volumeLifecycleModes").is_empty() {
            set_or_remove(spec, "volumeLifecycleModes", json!(["Persistent"]));
        }
    }

    fn prepare_update(&self, old: &Value, object: &mut Value) {
        if old["spec"] != object["spec"] {
            object.set(
                ["metadata", "generation"],
                integer(old, "/metadata/generation") + 1,
            );
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let spec = &object["spec"];
        let policies = ["File", "None", "ReadWriteOnceWithFSType"];
        let policy = text(spec, "/fsGroupPolicy");
        errors.check_supported("spec.fsGroupPolicy", policy, &policies);
        validate_token_requests(spec, &mut errors);
        for mode in list(spec, "/volumeLifecycleModes") {
            let mode = mode.as_str().unwrap_or_default();
            let modes = ["Persistent", "Ephemeral"];
            errors.check_supported("spec.volumeLifecycleModes", mode, &modes);
        }
        let period = &spec["nodeAllocatableUpdatePeriodSeconds"];
        if period
            .as_i64()
            .is_some_and(|seconds| seconds < UPDATE_SECONDS_MIN)
        {
            errors.push(FieldError::invalid(
                "spec.nodeAllocatableUpdatePeriodSeconds",
                period,
                "must be greater than or equal to 10 seconds",
            ));
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        for (field, name) in [
            // Upstream's path has this typo, and clients may depend on it.
            ("attachRequired", "attachedRequired"),
            ("volumeLifecycleModes", "volumeLifecycleModes"),
        ] {
            let now = object.field(["spec", field]);
            if *old.field(["spec", field]) != *now {
                errors.push(FieldError::invalid(format!("spec.{name}"), now, IMMUTABLE));
            }
        }
        errors
    }
}

/// Validates the service account tokens that the driver requests, one per audience.
fn validate_token_requests(spec: &Value, errors: &mut Errors) {
    let mut seen = HashSet::new();
    let requests = list(spec, "/tokenRequests");
    for (index, request) in requests.iter().enumerate() {
        let at = format!("spec.tokenRequests[{index}]");
        let audience = text(request, "/audience");
        if !seen.insert(audience) {
            let field = format!("{at}.audience");
            errors.push(FieldError::duplicate(field, &audience.into()));
            continue;
        }
        let seconds = &request["expirationSeconds"];
        let detail = match seconds.as_i64() {
            Some(..TOKEN_SECONDS_MIN) => "may not specify a duration less than 10 minutes",
            Some(number) if number > TOKEN_SECONDS_MAX => {
                "may not specify a duration larger than 2^32 seconds"
            }
            _ => continue,
        };
        let field = format!("{at}.expirationSeconds");
        errors.push(FieldError::invalid(field, seconds, detail));
    }
    if present(spec, "/serviceAccountTokenInSecrets") && requests.is_empty() {
        let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        let value = &spec["serviceAccountTokenInSecrets"];
        let field = "spec.serviceAccountTokenInSecrets";
        errors.push(FieldError::invalid(field, value, detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver(spec: Value) -> Value {
        let mut object = json!({"metadata": {"name": "disks.example.com"}, "spec": spec});
        CsiDriver.default(&mut object);
        object
    }

    #[test]
    fn drivers() {
        assert_eq!(
            driver(json!({}))["spec"],
            json!({
                "attachRequired": true, "fsGroupPolicy": "ReadWriteOnceWithFSType", "podInfoOnMount": false,
                "storageCapacity": false, "requiresRepublish": false, "seLinuxMount": false,
                "preventPodSchedulingIfMissing": false, "volumeLifecycleModes": ["Persistent"],
            })
        );
        for (spec, want) in [
            (json!({}), ""),
            (
                json!({"fsGroupPolicy": "Some", "volumeLifecycleModes": ["Short"]}),
                "spec.fsGroupPolicy spec.volumeLifecycleModes",
            ),
            (
                json!({"tokenRequests": [{"audience": "a", "expirationSeconds": 599}, {"audience": "a"}]}),
                "spec.tokenRequests[0].expirationSeconds spec.tokenRequests[1].audience",
            ),
            (
                json!({"serviceAccountTokenInSecrets": false, "nodeAllocatableUpdatePeriodSeconds": 9}),
                "spec.serviceAccountTokenInSecrets spec.nodeAllocatableUpdatePeriodSeconds",
            ),
        ] {
            let errors = CsiDriver.validate(&driver(spec.clone()));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{spec}");
        }
        let (old, new) = (
            driver(json!({})),
            driver(json!({"attachRequired": false, "podInfoOnMount": true})),
        );
        let errors = CsiDriver.validate_update(&old, &new);
        let found: Vec<&str> = errors.iter().map(|e| e.field.as_str()).collect();
        assert_eq!(found, ["spec.attachedRequired"]);
    }
}
