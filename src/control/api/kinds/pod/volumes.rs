//! Validates a pod's volumes.

use super::file_volumes;
use crate::kinds::errors::Errors;
use crate::kinds::{FieldError, csi, persistent_volume_claim};
use coracle_object::json_fields::{Fields, FieldsMut, list, present, text};
use coracle_object::names;
use coracle_object::quantity::Quantity;
use serde_json::Value;
use std::collections::HashSet;

pub const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];

/// Validates the volumes and returns their names, to check the mounts.
pub fn validate<'a>(pod: &'a Value, errors: &mut Errors) -> HashSet<&'a str> {
    validate_group_policies(pod, errors);
    let mut seen = HashSet::new();
    for (index, volume) in list(pod, "/spec/volumes").iter().enumerate() {
        let at = format!("spec.volumes[{index}]");
        let name = text(volume, "/name");
        if name.is_empty() {
            errors.push(FieldError::required(format!("{at}.name"), ""));
        } else {
            errors.check_rule(format!("{at}.name"), name, names::check_label);
            if !seen.insert(name) {
                errors.push(FieldError::duplicate(format!("{at}.name"), &name.into()));
            }
        }
        let mut sources: Vec<&String> = volume
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(key, value)| *key != "name" && !value.is_null())
            .map(|(key, _)| key)
            .collect();
        // Upstream checks `emptyDir` first, and the others in the order of their fields.
        sources.sort_by_key(|source| *source != "emptyDir");
        match sources.as_slice() {
            [] => errors.push(FieldError::required(at, "must specify a volume type")),
            [source] => validate_source(volume, source, &at, errors),
            [_, rest @ ..] => {
                for source in rest {
                    let detail = "may not specify more than 1 volume type";
                    errors.push(FieldError::forbidden(format!("{at}.{source}"), detail));
                }
            }
        }
    }
    seen
}

fn validate_source(volume: &Value, source: &str, at: &str, errors: &mut Errors) {
    let at = format!("{at}.{source}");
    let source_value = &volume[source];
    match source {
        "hostPath" => {
            let path = text(source_value, "/path");
            if path.is_empty() {
                errors.push(FieldError::required(format!("{at}.path"), ""));
            } else {
                check_no_parent_segments(format!("{at}.path"), path, errors);
            }
            errors.check_supported(
                format!("{at}.type"),
                text(source_value, "/type"),
                &HOST_PATH_TYPES,
            );
        }
        "csi" => csi::validate_inline(source_value, &at, errors),
        "nfs" => validate_nfs(source_value, &at, errors),
        "emptyDir" => validate_empty_dir(source_value, &at, errors),
        "configMap" | "secret" => {
            let field = if source == "secret" {
                "secretName"
            } else {
                "name"
            };
            if text(source_value, &format!("/{field}")).is_empty() {
                errors.push(FieldError::required(format!("{at}.{field}"), ""));
            }
            file_volumes::validate_modes(source_value, &at, errors);
            file_volumes::validate_items(source_value, &at, errors);
        }
        "downwardAPI" => {
            file_volumes::validate_modes(source_value, &at, errors);
            file_volumes::validate_downward_api(source_value, &at, errors);
        }
        "projected" => file_volumes::validate_projected(source_value, &at, errors),
        "image" => {
            if text(source_value, "/reference").is_empty() {
                errors.push(FieldError::required(format!("{at}.reference"), ""));
            }
            let policies = ["Always", "IfNotPresent", "Never"];
            let policy = text(source_value, "/pullPolicy");
            errors.check_supported(format!("{at}.pullPolicy"), policy, &policies);
        }
        "ephemeral" => {
            let at = format!("{at}.volumeClaimTemplate");
            if present(source_value, "/volumeClaimTemplate") {
                validate_claim_metadata(
                    source_value.field(["volumeClaimTemplate", "metadata"]),
                    &at,
                    errors,
                );
                let spec = source_value.field(["volumeClaimTemplate", "spec"]);
                persistent_volume_claim::validate_spec(spec, &format!("{at}.spec"), errors);
            } else {
                errors.push(FieldError::required(at, ""));
            }
        }
        "persistentVolumeClaim" if text(source_value, "/claimName").is_empty() => {
            errors.push(FieldError::required(format!("{at}.claimName"), ""));
        }
        _ => {}
    }
}

/// The template of a claim, at `at`, may only have labels and annotations.
pub fn validate_claim_metadata(metadata: &Value, at: &str, errors: &mut Errors) {
    let mut named = serde_json::json!({"metadata": {"name": "claim"}});
    for (field, value) in metadata
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !value.is_null())
    {
        if matches!(field.as_str(), "labels" | "annotations") {
            named.set(["metadata", field.as_str()], value.clone());
        } else {
            errors.push(FieldError::forbidden(
                format!("{at}.metadata.{field}"),
                "cannot be set",
            ));
        }
    }
    for mut error in crate::kinds::metadata::validate(&named, |_| Ok(())) {
        error.field = format!("{at}.{}", error.field);
        errors.push(error);
    }
}

/// Upstream's `validateNFSVolumeSource`.
pub fn validate_nfs(source: &Value, at: &str, errors: &mut Errors) {
    for field in ["server", "path"] {
        if text(source, &format!("/{field}")).is_empty() {
            errors.push(FieldError::required(format!("{at}.{field}"), ""));
        }
    }
    let path = text(source, "/path");
    if !path.is_empty() && !path.starts_with('/') {
        let detail = "must be an absolute path";
        errors.push(FieldError::invalid(
            format!("{at}.path"),
            &path.into(),
            detail,
        ));
    }
}

/// Upstream's `validateEmptyDirVolumeSource`.
fn validate_empty_dir(source: &Value, at: &str, errors: &mut Errors) {
    if present(source, "/sizeLimit") {
        let limit = Quantity::parse(text(source, "/sizeLimit"));
        if !limit.is_ok_and(|limit| limit.nano >= 0) {
            let detail = "SizeLimit field must be a valid resource quantity";
            errors.push(FieldError::forbidden(format!("{at}.sizeLimit"), detail));
        }
    }
    if present(source, "/mode") {
        let mode = source["mode"].as_i64();
        if !mode.is_some_and(|mode| (0..=0o1777).contains(&mode)) {
            let detail = "must be a number between 0 and 01777 (octal), both inclusive";
            errors.push(FieldError::invalid(
                format!("{at}.mode"),
                &source["mode"],
                detail,
            ));
        }
    }
}

/// Validates `fsGroup` and `fsGroupChangePolicy`.
fn validate_group_policies(pod: &Value, errors: &mut Errors) {
    let policy = "/spec/securityContext/fsGroupChangePolicy";
    if present(pod, policy) {
        let policies = ["Always", "OnRootMismatch"];
        let field = "spec.securityContext.fsGroupChangePolicy";
        errors.check_supported(field, text(pod, policy), &policies);
    }
    let group = pod.field(["spec", "securityContext", "fsGroup"]);
    if !group.is_null() {
        let field = "spec.securityContext.fsGroup";
        errors.check_range(field, group, 0..=super::security::ID_MAX);
    }
}

pub fn check_no_parent_segments(field: String, path: &str, errors: &mut Errors) {
    if path.split('/').any(|part| part == "..") {
        errors.push(FieldError::invalid(
            field,
            &path.into(),
            "must not contain '..'",
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn volumes() {
        for (volume, want) in [
            (json!({"name": "a", "emptyDir": {}}), ""),
            (json!({"emptyDir": {}}), "spec.volumes[0].name"),
            (json!({"name": "a"}), "spec.volumes[0]"),
            (
                json!({"name": "a", "emptyDir": {}, "hostPath": {"path": "/x"}}),
                "spec.volumes[0].hostPath",
            ),
            (
                json!({"name": "a", "hostPath": {"path": "/x/../y"}}),
                "spec.volumes[0].hostPath.path",
            ),
            (
                json!({"name": "a", "hostPath": {"path": "/x", "type": "Pipe"}}),
                "spec.volumes[0].hostPath.type",
            ),
            (
                json!({"name": "a", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi", "mode": 0o755}}),
                "",
            ),
            (
                json!({"name": "a", "emptyDir": {"medium": "Tape", "sizeLimit": "-1", "mode": 0o2000}}),
                "spec.volumes[0].emptyDir.sizeLimit spec.volumes[0].emptyDir.mode",
            ),
            (
                json!({"name": "a", "image": {"reference": "x", "pullPolicy": "Often"}}),
                "spec.volumes[0].image.pullPolicy",
            ),
            (
                json!({"name": "a", "nfs": {"server": "nas", "path": "/media"}}),
                "",
            ),
            (
                json!({"name": "a", "csi": {"driver": "disks.example.com"}}),
                "",
            ),
            (
                json!({"name": "a", "csi": {"nodePublishSecretRef": {}}}),
                "spec.volumes[0].csi.driver spec.volumes[0].csi.nodePublishSecretRef.name",
            ),
            (
                json!({"name": "a", "nfs": {"path": "media"}}),
                "spec.volumes[0].nfs.server spec.volumes[0].nfs.path",
            ),
            (
                json!({"name": "a", "persistentVolumeClaim": {}}),
                "spec.volumes[0].persistentVolumeClaim.claimName",
            ),
            (
                json!({"name": "a", "secret": {}}),
                "spec.volumes[0].secret.secretName",
            ),
            (
                json!({"name": "a", "configMap": {"name": "c", "defaultMode": 512}}),
                "spec.volumes[0].configMap.defaultMode",
            ),
            (
                json!({"name": "a", "configMap": {"name": "c", "items": [{"key": "k", "path": "../x"}]}}),
                "spec.volumes[0].configMap.items[0].path",
            ),
        ] {
            let mut errors = Errors::default();
            validate(&json!({"spec": {"volumes": [volume]}}), &mut errors);
            let found: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{volume}");
        }
        let mut errors = Errors::default();
        validate(
            &json!({"spec": {"volumes": [{"name": "a", "emptyDir": {}}, {"name": "a", "emptyDir": {}}]}}),
            &mut errors,
        );
        assert_eq!(errors.list[0].reason, "FieldValueDuplicate");
    }
}
