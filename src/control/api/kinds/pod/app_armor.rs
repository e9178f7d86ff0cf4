//! AppArmor annotations from before Kubernetes 1.30. New pods also get the matching fields, which the kubelet reads.
//! <https://kubernetes.io/docs/tutorials/security/apparmor/#specifying-apparmor-confinement>

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use crate::kinds::fields::set_default;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, text};
use serde_json::{Value, json};

/// Prefix of the annotation, followed by the container's name.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
const GROUPS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Converts an annotation's value to the field; `None` if it is invalid.
fn parse_profile(annotation: &str) -> Option<Value> {
    Some(match annotation {
        "unconfined" => json!({"type": "Unconfined"}),
        "runtime/default" => json!({"type": "RuntimeDefault"}),
        other => {
            let name = other.strip_prefix("localhost/")?;
            let named = !name.is_empty() && name.trim() == name;
            named.then(|| json!({"type": "Localhost", "localhostProfile": name}))?
        }
    })
}

/// Key and value of a container's annotation.
pub fn annotation<'a>(pod: &'a Value, container: &Value) -> Option<(String, &'a str)> {
    let key = format!("{ANNOTATION}{}", text(container, "/name"));
    let value = map(pod, "/metadata/annotations").get(&key)?.as_str()?;
    Some((key, value))
}

/// Whether the annotation equals the pod's own AppArmor field.
pub fn equals_pod_profile(pod: &Value, annotation: &str) -> bool {
    let own = pod.field(["spec", "securityContext", "appArmorProfile"]);
    parse_profile(annotation).is_some_and(|profile| profile == *own)
}

/// Sets the AppArmor fields of a new pod's containers from their annotations (upstream's `applyAppArmorVersionSkew`).
pub fn set_fields_from_annotations(pod: &mut Value) {
    let mut found = Vec::new();
    for group in GROUPS {
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            if let Some((_, value)) = annotation(pod, container)
                && container
                    .field(["securityContext", "appArmorProfile"])
                    .is_null()
                && !equals_pod_profile(pod, value)
                && let Some(profile) = parse_profile(value)
            {
                found.push((group, index, profile));
            }
        }
    }
    for (group, index, profile) in found {
        let Some(container) = pod.pointer_mut(&format!("/spec/{group}/{index}")) else {
            continue;
        };
        set_default(container, "securityContext", json!({}));
        set_default(
            container.field_mut("securityContext"),
            "appArmorProfile",
            profile,
        );
    }
}

/// Validates the annotations (upstream's `ValidateAppArmorPodAnnotations`).
pub fn validate(pod: &Value, errors: &mut Errors) {
    for (key, value) in map(pod, "/metadata/annotations") {
        let Some(name) = key.strip_prefix(ANNOTATION) else {
            continue;
        };
        let at = format!("metadata.annotations[{key}]");
        let is_named = |group: &str| {
            let containers = list(pod, &format!("/spec/{group}"));
            containers
                .iter()
                .any(|container| text(container, "/name") == name)
        };
        if !GROUPS.into_iter().any(is_named) {
            errors.push(FieldError::invalid(
                &at,
                &name.into(),
                "container not found",
            ));
        }
        let profile_name = value.as_str().unwrap_or_default();
        let predefined = matches!(profile_name, "" | "unconfined" | "runtime/default");
        if !predefined && !profile_name.starts_with("localhost/") {
            let detail = format!("invalid AppArmor profile name: {profile_name:?}");
            errors.push(FieldError::invalid(at, value, detail));
        }
    }
}

/// For a new pod, annotations and fields must match (upstream's `validateAppArmorAnnotationsAndFieldsMatchOnCreate`).
pub fn validate_new(pod: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for group in GROUPS {
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            let own = container.field(["securityContext", "appArmorProfile"]);
            let field_profile = if own.is_null() {
                pod.field(["spec", "securityContext", "appArmorProfile"])
            } else {
                own
            };
            let Some((_, value)) = annotation(pod, container).filter(|_| !field_profile.is_null())
            else {
                continue;
            };
            let annotated = parse_profile(value).unwrap_or_default();
            let part = if *annotated.field("type") != field_profile["type"] {
                "type"
            } else if *annotated.field("localhostProfile") != field_profile["localhostProfile"] {
                "localhostProfile"
            } else {
                continue;
            };
            let field = format!("spec.{group}[{index}].securityContext.appArmorProfile.{part}");
            let label = if part == "type" { "type" } else { "profile" };
            let detail = format!("apparmor {label} in annotation and field must match");
            errors.push(FieldError::forbidden(field, detail));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(annotation: &str, container: Value, of_pod: Value) -> Value {
        let mut container = container;
        container["name"] = "a".into();
        json!({"metadata": {"annotations": {format!("{ANNOTATION}a"): annotation}},
            "spec": {"securityContext": of_pod, "containers": [container]}})
    }

    #[test]
    fn annotations_become_fields() {
        let own = |kind: &str| json!({"appArmorProfile": {"type": kind}});
        for (annotation, of_pod, want) in [
            ("unconfined", json!({}), own("Unconfined")),
            ("runtime/default", json!({}), own("RuntimeDefault")),
            (
                "localhost/mine",
                json!({}),
                json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "mine"}}),
            ),
            ("unconfined", own("Unconfined"), Value::Null),
            ("", json!({}), Value::Null),
        ] {
            let mut pod = pod(annotation, json!({}), of_pod);
            set_fields_from_annotations(&mut pod);
            let found = &pod["spec"]["containers"][0]["securityContext"];
            assert_eq!(*found, want, "{annotation}");
            assert_eq!(validate_new(&pod), [], "{annotation}");
        }
    }

    #[test]
    fn invalid_annotations() {
        let wrong = |pod: &Value| {
            let mut errors = Errors::default();
            validate(pod, &mut errors);
            errors.list.len()
        };
        assert_eq!(wrong(&pod("unconfined", json!({}), json!({}))), 0);
        assert_eq!(wrong(&pod("none", json!({}), json!({}))), 1);
        let mut nobody = pod("unconfined", json!({}), json!({}));
        nobody["spec"]["containers"][0]["name"] = "b".into();
        assert_eq!(wrong(&nobody), 1);
        let field = json!({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}});
        let errors = validate_new(&pod("unconfined", field, json!({})));
        assert_eq!(
            errors[0].field,
            "spec.containers[0].securityContext.appArmorProfile.type"
        );
    }
}
