//! RuntimeClasses: the container runtime of a pod, its nodes and its overhead.
//! <https://kubernetes.io/docs/concepts/containers/runtime-class/>

use super::errors::{Errors, IMMUTABLE};
use super::{FieldError, Strategy, deprecated_labels, metadata, pod};
use coracle_object::json_fields::{Fields, list, map, text};
use coracle_object::names;
use serde_json::Value;

pub struct RuntimeClass;

impl Strategy for RuntimeClass {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        errors.check_rule("handler", text(object, "/handler"), names::check_label);
        pod::validate_overhead(
            object.field(["overhead", "podFixed"]),
            "overhead",
            &mut errors,
        );
        let scheduling = &object["scheduling"];
        for (key, value) in map(scheduling, "/nodeSelector") {
            let at = "scheduling.nodeSelector";
            let value = value.as_str().unwrap_or_default();
            errors.check_rule(at, key, names::check_qualified);
            errors.check_rule(at, value, names::check_label_value);
        }
        let tolerations = list(scheduling, "/tolerations");
        errors.check_unique("scheduling.tolerations", tolerations, "");
        pod::validate_tolerations(tolerations, "scheduling.tolerations", &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        if old["handler"] != object["handler"] {
            errors.push(FieldError::invalid(
                "handler",
                &object["handler"],
                IMMUTABLE,
            ));
        }
        errors
    }

    fn warnings(&self, _old: Option<&Value>, object: &Value) -> Vec<String> {
        let labels = map(object, "/scheduling/nodeSelector").keys();
        labels
            .filter_map(|label| deprecated_labels::deprecation(label))
            .map(|advice| format!("scheduling.nodeSelector: {advice}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn classes() {
        let class = |rest: Value| {
            let mut object = json!({"metadata": {"name": "nvidia"}, "handler": "nvidia"});
            json_patch::merge(&mut object, &rest);
            object
        };
        for (rest, want) in [
            (json!({}), ""),
            (json!({"handler": "Kata_1"}), "handler"),
            (json!({"handler": null}), "handler"),
            (
                json!({"overhead": {"podFixed": {"cpu": "250m", "memory": "120Mi"}}}),
                "",
            ),
            (
                json!({"overhead": {"podFixed": {"cpu": "-1"}}}),
                "overhead.limits[cpu]",
            ),
            (
                json!({"scheduling": {"nodeSelector": {"a b": "c"}, "tolerations": [{"value": "x"}]}}),
                "scheduling.nodeSelector scheduling.tolerations[0].operator",
            ),
        ] {
            let errors = RuntimeClass.validate(&class(rest.clone()));
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{rest}");
        }
        let errors =
            RuntimeClass.validate_update(&class(json!({})), &class(json!({"handler": "runc"})));
        assert_eq!(errors[0].field, "handler");
        let old =
            class(json!({"scheduling": {"nodeSelector": {"beta.kubernetes.io/arch": "arm"}}}));
        assert_eq!(
            RuntimeClass.warnings(None, &old),
            [
                r#"scheduling.nodeSelector: deprecated since v1.14; use "kubernetes.io/arch" instead"#
            ]
        );
    }
}
