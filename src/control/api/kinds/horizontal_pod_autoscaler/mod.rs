//! HorizontalPodAutoscalers: `autoscaling/v2`, which is stored, and its conversion to `autoscaling/v1`.
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/>
//!
//! As upstream, metrics that nobody serves are accepted; the object's conditions report them.

mod autoscaling_v1;
mod v1_metrics;
mod validate;

pub use autoscaling_v1::AutoscalingV1;

use super::fields::{set_default, set_or_remove};
use super::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{FieldsMut, list};
use serde_json::{Value, json};

pub struct HorizontalPodAutoscaler;

/// Default target for CPU usage, in percent of the requests.
const CPU_PERCENT: i64 = 80;

impl Strategy for HorizontalPodAutoscaler {
    fn default(&self, object: &mut Value) {
        let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) else {
            return;
        };
        set_default(spec, "minReplicas", 1);
        if list(spec, "/metrics").is_empty() {
            spec.set("metrics", json!([{"type": "Resource", "resource": {
                "name": "cpu", "target": {"type": "Utilization", "averageUtilization": CPU_PERCENT},
            }}]));
        }
        if let Some(behavior) = spec.get_mut("behavior").filter(|b| b.is_object()) {
            let up = json!([
                {"type": "Pods", "value": 4, "periodSeconds": 15},
                {"type": "Percent", "value": 100, "periodSeconds": 15},
            ]);
            let down = json!([{"type": "Percent", "value": 100, "periodSeconds": 15}]);
            for (direction, policies) in [("scaleUp", up), ("scaleDown", down)] {
                set_default(behavior, direction, json!({}));
                let rules = behavior.field_mut(direction);
                set_default(rules, "selectPolicy", "Max");
                set_default(rules, "policies", policies);
                if direction == "scaleUp" {
                    set_default(rules, "stabilizationWindowSeconds", 0);
                }
            }
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(
            object,
            "status",
            json!({"desiredReplicas": 0, "currentMetrics": null}),
        );
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        validate::validate(object)
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        super::status::counts(object).list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults() {
        let mut object =
            json!({"spec": {"maxReplicas": 3, "behavior": {"scaleDown": {"selectPolicy": "Min"}}}});
        HorizontalPodAutoscaler.default(&mut object);
        let spec = &object["spec"];
        assert_eq!(spec["minReplicas"], 1);
        assert_eq!(
            spec["metrics"][0]["resource"]["target"]["averageUtilization"],
            80
        );
        assert_eq!(spec["behavior"]["scaleDown"]["selectPolicy"], "Min");
        assert_eq!(spec["behavior"]["scaleUp"]["policies"][0]["value"], 4);
        assert!(
            spec["behavior"]["scaleDown"]
                .get("stabilizationWindowSeconds")
                .is_none()
        );
        let once = object.clone();
        HorizontalPodAutoscaler.default(&mut object);
        assert_eq!(object, once);
    }
}
