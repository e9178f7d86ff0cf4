//! PodDisruptionBudgets: how many pods of an application may be evicted at a time.
//! <https://kubernetes.io/docs/tasks/run-application/configure-pdb/>

use super::errors::Errors;
use super::fields::set_or_remove;
use super::{FieldError, Strategy, int_or_percent, metadata, selector};
use coracle_object::json_fields::present;
use coracle_object::names;
use serde_json::{Value, json};

pub struct PodDisruptionBudget;

impl Strategy for PodDisruptionBudget {
    fn prepare_create(&self, object: &mut Value) {
        // Upstream's zero status, until the controller updates it.
        set_or_remove(
            object,
            "status",
            json!({"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0}),
        );
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_path_segment),
        };
        let spec = &object["spec"];
        if present(spec, "/minAvailable") && present(spec, "/maxUnavailable") {
            let detail = "minAvailable and maxUnavailable cannot be both set";
            errors.push(FieldError::invalid("spec", spec, detail));
        }
        for field in ["minAvailable", "maxUnavailable"] {
            let at = format!("spec.{field}");
            int_or_percent::count_or_percent(&spec[field], &at, &mut errors);
            int_or_percent::at_most_100_percent(&spec[field], &at, &mut errors);
        }
        selector::validate(&spec["selector"], "spec.selector", &mut errors);
        if let Some(policy) = spec["unhealthyPodEvictionPolicy"].as_str() {
            let all = ["AlwaysAllow", "IfHealthyBudget"];
            errors.check_supported("spec.unhealthyPodEvictionPolicy", policy, &all);
        }
        errors.list
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = super::status::counts(object);
        super::status::conditions(
            coracle_object::json_fields::list(object, "/status/conditions"),
            "status.conditions",
            &mut errors,
        );
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets() {
        for (spec, want) in [
            (
                json!({"minAvailable": 1, "selector": {"matchLabels": {"a": "b"}}}),
                "",
            ),
            (json!({"maxUnavailable": "50%"}), ""),
            (json!({"minAvailable": 1, "maxUnavailable": 1}), "spec"),
            (json!({"minAvailable": -1}), "spec.minAvailable"),
            (json!({"maxUnavailable": "101%"}), "spec.maxUnavailable"),
            (
                json!({"maxUnavailable": "99999999999999999999999%"}),
                "spec.maxUnavailable",
            ),
            (json!({"maxUnavailable": "x"}), "spec.maxUnavailable"),
            (
                json!({"unhealthyPodEvictionPolicy": "Never"}),
                "spec.unhealthyPodEvictionPolicy",
            ),
            (
                json!({"selector": {"matchExpressions": [{"key": "a", "operator": "In"}]}}),
                "spec.selector.matchExpressions[0].values",
            ),
        ] {
            let object = json!({"metadata": {"name": "a"}, "spec": spec});
            let errors = PodDisruptionBudget.validate(&object);
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{spec}");
        }
    }
}
