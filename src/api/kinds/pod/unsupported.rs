//! Pod fields that this version rejects because it does not implement them. Remove an entry when you implement its
//! field. Fields that upstream ignores on such a host (SELinux labels without SELinux, Windows options) are ignored
//! here too.

use crate::kinds::FieldError;
use serde_json::Value;

/// Whether the field's value would have an effect.
type HasEffect = fn(&Value) -> bool;

/// Neither empty nor false.
fn is_non_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::String(text) => !text.is_empty(),
        _ => true,
    }
}
/// Present at all, because even an empty object selects a volume type.
fn is_present(value: &Value) -> bool {
    !value.is_null()
}
fn not_http_1(value: &Value) -> bool {
    is_non_empty(value) && value != "HTTP1"
}

fn not_plain_text(value: &Value) -> bool {
    is_non_empty(value) && value != "Plaintext"
}

fn not_linux(value: &Value) -> bool {
    is_non_empty(value) && value != "linux"
}

/// Path (`[]`: every item; `a|b`: either field), and whether its value has an effect.
const FIELDS: &[(&str, HasEffect)] = &[
    ("spec.os.name", not_linux),
    ("spec.resourceClaims", is_non_empty),
    (
        "spec.initContainers|containers[].livenessProbe|readinessProbe|startupProbe.httpGet.protocol",
        not_http_1,
    ),
    (
        "spec.initContainers|containers[].lifecycle.postStart|preStop.httpGet.protocol",
        not_http_1,
    ),
    (
        "spec.initContainers|containers[].livenessProbe|readinessProbe|startupProbe.grpc.mode",
        not_plain_text,
    ),
    ("spec.schedulingGroup", is_non_empty),
    ("spec.workloadRef", is_non_empty),
    (
        "spec.initContainers|containers[].resources.claims",
        is_non_empty,
    ),
    ("spec.volumes[].awsElasticBlockStore", is_present),
    ("spec.volumes[].azureDisk", is_present),
    ("spec.volumes[].azureFile", is_present),
    ("spec.volumes[].cephfs", is_present),
    ("spec.volumes[].cinder", is_present),
    ("spec.volumes[].fc", is_present),
    ("spec.volumes[].flexVolume", is_present),
    ("spec.volumes[].flocker", is_present),
    ("spec.volumes[].gcePersistentDisk", is_present),
    ("spec.volumes[].gitRepo", is_present),
    ("spec.volumes[].glusterfs", is_present),
    ("spec.volumes[].iscsi", is_present),
    ("spec.volumes[].photonPersistentDisk", is_present),
    ("spec.volumes[].portworxVolume", is_present),
    (
        "spec.volumes[].projected.sources[].podCertificate",
        is_present,
    ),
    ("spec.volumes[].quobyte", is_present),
    ("spec.volumes[].rbd", is_present),
    ("spec.volumes[].scaleIO", is_present),
    ("spec.volumes[].storageos", is_present),
    ("spec.volumes[].vsphereVolume", is_present),
];

const DETAIL: &str = "not supported by this version of Coracle";

/// Returns an error for every use of an unsupported field.
pub fn validate(pod: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (path, has_effect) in FIELDS {
        // Fields that other containers do not support are not supported in ephemeral ones either.
        let path = path.replace(
            "initContainers|containers[]",
            "initContainers|containers|ephemeralContainers[]",
        );
        let segments: Vec<&str> = path.split('.').collect();
        walk(pod, &segments, String::new(), *has_effect, &mut errors);
    }
    errors
}

fn walk(
    value: &Value,
    segments: &[&str],
    at: String,
    has_effect: HasEffect,
    errors: &mut Vec<FieldError>,
) {
    let Some((segment, rest)) = segments.split_first() else {
        if has_effect(value) {
            errors.push(FieldError::forbidden(at, DETAIL));
        }
        return;
    };
    let (names, each) = match segment.strip_suffix("[]") {
        Some(names) => (names, true),
        None => (*segment, false),
    };
    for name in names.split('|') {
        let Some(field) = value.get(name) else {
            continue;
        };
        let path = if at.is_empty() {
            name.to_owned()
        } else {
            format!("{at}.{name}")
        };
        if each {
            for (index, item) in field.as_array().into_iter().flatten().enumerate() {
                walk(item, rest, format!("{path}[{index}]"), has_effect, errors);
            }
        } else {
            walk(field, rest, path, has_effect, errors);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn finds_each_use() {
        let pod = json!({"spec": {
            "affinity": {}, "hostUsers": true, "shareProcessNamespace": false,
            "resourceClaims": [{}],
            "securityContext": {"seLinuxOptions": {"level": "x"}, "windowsOptions": {"runAsUserName": "a"}},
            "initContainers": [{"resources": {"claims": [1]}}],
            "containers": [{}, {"resources": {"claims": [{}]}}],
            "volumes": [{"emptyDir": {}}, {"rbd": {}}],
        }});
        let errors = validate(&pod);
        let fields: Vec<&str> = errors.iter().map(|e| e.field.as_str()).collect();
        assert_eq!(
            fields,
            [
                "spec.resourceClaims",
                "spec.initContainers[0].resources.claims",
                "spec.containers[1].resources.claims",
                "spec.volumes[1].rbd",
            ]
        );
        assert_eq!(
            errors[0].message,
            "Forbidden: not supported by this version of Coracle"
        );
    }
}
