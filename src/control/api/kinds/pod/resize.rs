//! The `resize` subresource, which only changes resources of containers (upstream's `ValidatePodResize`).
//! <https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/>

use super::qos;
use crate::kinds::FieldError;
use crate::kinds::fields::set_or_remove;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use serde_json::Value;

const GROUPS: [&str; 2] = ["containers", "initContainers"];
const MIRROR: &str = "/metadata/annotations/kubernetes.io~1config.mirror";

/// Takes only the containers' resources and resize policies from `object`. If container names differ, takes the
/// containers as sent, so that `validate` rejects them.
pub fn keep_all_but_resources(old: &Value, object: &mut Value) {
    let sent = std::mem::replace(object, old.clone());
    if let Some(metadata) = object.get_mut("metadata") {
        // Keep the resourceVersion, the client's precondition.
        set_or_remove(
            metadata,
            "resourceVersion",
            sent.field(["metadata", "resourceVersion"]).clone(),
        );
    }
    set_or_remove(
        object.field_mut("spec"),
        "resources",
        sent.field(["spec", "resources"]).clone(),
    );
    for group in GROUPS {
        let theirs = list(&sent, &format!("/spec/{group}"));
        let names = |all: &[Value]| -> Vec<String> {
            all.iter().map(|c| text(c, "/name").to_owned()).collect()
        };
        if names(theirs) != names(list(old, &format!("/spec/{group}"))) {
            set_or_remove(
                object.field_mut("spec"),
                group,
                sent.field(["spec", group]).clone(),
            );
            continue;
        }
        let Some(Value::Array(ours)) = object.pointer_mut(&format!("/spec/{group}")) else {
            continue;
        };
        for (mine, their) in ours.iter_mut().zip(theirs) {
            for field in ["resources", "resizePolicy"] {
                set_or_remove(mine, field, their[field].clone());
            }
        }
    }
}

pub fn validate(old: &Value, object: &Value) -> Vec<FieldError> {
    if present(old, MIRROR) {
        return vec![FieldError::forbidden("", "static pods cannot be resized")];
    }
    let mut errors = Vec::new();
    if qos::class(old) != qos::class(object) {
        let class = qos::class(object).into();
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid("spec", &class, detail));
    }
    let own = |pod: &Value| serde_json::json!({"resources": pod.field(["spec", "resources"])});
    if present(old, "/spec/resources") == present(object, "/spec/resources") {
        validate_container(&own(old), &own(object), "spec", &mut errors);
    } else {
        errors.push(FieldError::forbidden(
            "spec.resources",
            "a pod's own resources can be changed, but not added or removed",
        ));
    }
    for group in GROUPS {
        let pointer = format!("/spec/{group}");
        let (before, after) = (list(old, &pointer), list(object, &pointer));
        let same_order = before.len() == after.len()
            && before
                .iter()
                .zip(after)
                .all(|(b, a)| text(b, "/name") == text(a, "/name"));
        if !same_order {
            let detail = "containers may not be renamed or reordered on resize";
            errors.push(FieldError::forbidden(format!("spec.{group}"), detail));
            continue;
        }
        for (index, (before, after)) in before.iter().zip(after).enumerate() {
            validate_container(
                before,
                after,
                &format!("spec.{group}[{index}]"),
                &mut errors,
            );
            let is_plain_init =
                group == "initContainers" && text(after, "/restartPolicy") != "Always";
            let restarts = list(after, "/resizePolicy")
                .iter()
                .any(|policy| policy["restartPolicy"] == "RestartContainer");
            if is_plain_init && restarts && before != after {
                let detail = "an init container that is no sidecar cannot be resized with the policy RestartContainer";
                errors.push(FieldError::forbidden("spec", detail));
            }
        }
    }
    errors
}

fn validate_container(before: &Value, after: &Value, at: &str, errors: &mut Vec<FieldError>) {
    for set in ["requests", "limits"] {
        let pointer = format!("/resources/{set}");
        for resource in ["cpu", "memory"] {
            let has = |c: &Value| map(c, &pointer).contains_key(resource);
            if has(before) && !has(after) {
                let detail = format!("resource {set} cannot be removed");
                errors.push(FieldError::forbidden(
                    format!("{at}.resources.{set}"),
                    detail.as_str(),
                ));
            }
        }
    }
    // Everything except CPU and memory must be unchanged.
    let rest = |container: &Value| {
        let mut rest = container.clone();
        for set in ["requests", "limits"] {
            if let Some(Value::Object(amounts)) = rest.pointer_mut(&format!("/resources/{set}")) {
                amounts.remove("cpu");
                amounts.remove("memory");
                if amounts.is_empty() {
                    set_or_remove(rest.field_mut("resources"), set, Value::Null);
                }
            }
        }
        rest
    };
    if rest(before) != rest(after) {
        errors.push(FieldError::forbidden(
            "spec",
            "only cpu and memory resources are mutable",
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(resources: Value) -> Value {
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a", "image": "b", "resources": resources}]}})
    }

    #[test]
    fn changes() {
        let old = pod(json!({"requests": {"cpu": "1", "memory": "1Mi", "example.com/x": "1"}}));
        for (requests, want) in [
            (
                json!({"cpu": "2", "memory": "1Mi", "example.com/x": "1"}),
                "",
            ),
            (
                json!({"memory": "1Mi", "example.com/x": "1"}),
                "spec.containers[0].resources.requests",
            ),
            (
                json!({"cpu": "1", "memory": "1Mi", "example.com/x": "2"}),
                "spec",
            ),
        ] {
            let new = pod(json!({"requests": requests}));
            let found: Vec<String> = validate(&old, &new).into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{requests}");
        }
        let guaranteed = pod(
            json!({"requests": {"cpu": "1", "memory": "1Mi"}, "limits": {"cpu": "1", "memory": "1Mi"}}),
        );
        let burstable = pod(
            json!({"requests": {"cpu": "1", "memory": "1Mi"}, "limits": {"cpu": "2", "memory": "1Mi"}}),
        );
        assert!(
            validate(&guaranteed, &burstable)[0]
                .message
                .contains("QOS Class may not change")
        );
        let mut renamed = old.clone();
        renamed["spec"]["containers"][0]["name"] = "z".into();
        assert_eq!(validate(&old, &renamed).len(), 1);
        let mut mirror = old.clone();
        mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
        assert_eq!(validate(&mirror, &old).len(), 1);
    }

    #[test]
    fn other_changes_are_dropped() {
        let old = pod(json!({"requests": {"cpu": "1"}}));
        let mut sent = pod(json!({"requests": {"cpu": "2"}}));
        sent["spec"]["containers"][0]["image"] = "other".into();
        sent["metadata"]["labels"] = json!({"a": "b"});
        keep_all_but_resources(&old, &mut sent);
        assert_eq!(sent, pod(json!({"requests": {"cpu": "2"}})));
    }
}
