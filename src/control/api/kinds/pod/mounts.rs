//! Validates a container's volume mounts (upstream's `ValidateVolumeMounts`).

use super::volumes::check_no_parent_segments;
use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{boolean, list, present, text};
use serde_json::Value;
use std::collections::{HashMap, HashSet};

const PROPAGATIONS: [&str; 3] = ["Bidirectional", "HostToContainer", "None"];
const RECURSIONS: [&str; 3] = ["Disabled", "Enabled", "IfPossible"];
const BIND_OPTIONS: [&str; 3] = ["nodev", "noexec", "nosuid"];

pub fn validate(container: &Value, at: &str, volumes: &HashSet<&str>, errors: &mut Errors) {
    let privileged = boolean(container, "/securityContext/privileged");
    let mut seen = HashSet::new();
    for (index, mount) in list(container, "/volumeMounts").iter().enumerate() {
        let at = format!("{at}.volumeMounts[{index}]");
        let (name, path) = (text(mount, "/name"), text(mount, "/mountPath"));
        if name.is_empty() {
            errors.push(FieldError::required(format!("{at}.name"), ""));
        } else if !volumes.contains(name) {
            errors.push(FieldError::not_found(format!("{at}.name"), &name.into()));
        }
        if path.is_empty() {
            errors.push(FieldError::required(format!("{at}.mountPath"), ""));
        } else if !seen.insert(path) {
            let detail = "must be unique";
            let field = format!("{at}.mountPath");
            errors.push(FieldError::invalid(field, &path.into(), detail));
        }
        validate_sub_paths(mount, &at, errors);
        validate_propagation(mount, &at, privileged, errors);
        validate_recursive_read_only(mount, &at, errors);
        for (number, option) in list(mount, "/bindMountOptions").iter().enumerate() {
            let field = format!("{at}.bindMountOptions[{number}]");
            errors.check_supported(field, option.as_str().unwrap_or_default(), &BIND_OPTIONS);
        }
    }
}

/// Upstream's `ValidateVolumeDevices`.
pub fn validate_devices(pod: &Value, container: &Value, at: &str, errors: &mut Errors) {
    let (at, devices) = (
        format!("{at}.volumeDevices"),
        list(container, "/volumeDevices"),
    );
    if devices.is_empty() {
        return;
    }
    let volumes: HashMap<&str, &Value> = list(pod, "/spec/volumes")
        .iter()
        .map(|volume| (text(volume, "/name"), volume))
        .collect();
    let mounts = list(container, "/volumeMounts").iter();
    let (mut names, mut paths): (HashSet<&str>, HashSet<&str>) = mounts
        .map(|mount| (text(mount, "/name"), text(mount, "/mountPath")))
        .unzip();
    for (index, device) in devices.iter().enumerate() {
        let (name, path) = (text(device, "/name"), text(device, "/devicePath"));
        let (name_at, path_at) = (
            format!("{at}[{index}].name"),
            format!("{at}[{index}].devicePath"),
        );
        match volumes.get(name) {
            _ if name.is_empty() => errors.push(FieldError::required(&name_at, "")),
            None => errors.push(FieldError::not_found(&name_at, &name.into())),
            Some(volume) if present(volume, "/persistentVolumeClaim") || present(volume, "/ephemeral") => {}
            Some(_) => errors.push(FieldError::invalid(&name_at, &name.into(), "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode")),
        }
        for (field, value, seen) in [(&name_at, name, &mut names), (&path_at, path, &mut paths)] {
            if !seen.insert(value) {
                errors.push(FieldError::invalid(
                    field,
                    &value.into(),
                    "must be unique among volumeDevices and volumeMounts",
                ));
            }
        }
        if path.is_empty() {
            errors.push(FieldError::required(&path_at, ""));
        }
        check_no_parent_segments(path_at, path, errors);
    }
}

fn validate_sub_paths(mount: &Value, at: &str, errors: &mut Errors) {
    for field in ["subPath", "subPathExpr"] {
        let path = text(mount, &format!("/{field}"));
        let field = format!("{at}.{field}");
        if path.starts_with('/') {
            let detail = "must be a relative path";
            errors.push(FieldError::invalid(&field, &path.into(), detail));
        }
        check_no_parent_segments(field, path, errors);
    }
    let expression = text(mount, "/subPathExpr");
    if !expression.is_empty() && !text(mount, "/subPath").is_empty() {
        let field = format!("{at}.subPathExpr");
        let detail = "subPathExpr and subPath are mutually exclusive";
        errors.push(FieldError::invalid(field, &expression.into(), detail));
    }
}

fn validate_propagation(mount: &Value, at: &str, privileged: bool, errors: &mut Errors) {
    if !present(mount, "/mountPropagation") {
        return;
    }
    let field = format!("{at}.mountPropagation");
    let mode = text(mount, "/mountPropagation");
    errors.check_supported(field.clone(), mode, &PROPAGATIONS);
    if mode == "Bidirectional" && !privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.push(FieldError::forbidden(field, detail));
    }
}

fn validate_recursive_read_only(mount: &Value, at: &str, errors: &mut Errors) {
    if !present(mount, "/recursiveReadOnly") {
        return;
    }
    let field = format!("{at}.recursiveReadOnly");
    let mode = text(mount, "/recursiveReadOnly");
    errors.check_supported(field.clone(), mode, &RECURSIONS);
    if !matches!(mode, "Enabled" | "IfPossible") {
        return;
    }
    if !boolean(mount, "/readOnly") {
        let detail = "may only be specified when readOnly is true";
        errors.push(FieldError::forbidden(field.clone(), detail));
    }
    if !matches!(text(mount, "/mountPropagation"), "" | "None") {
        let detail = "may only be specified when mountPropagation is None or not specified";
        errors.push(FieldError::forbidden(field, detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields() {
        for (mount, want) in [
            (json!({}), ""),
            (json!({"subPath": "a/b"}), ""),
            (json!({"subPath": "/a"}), "subPath"),
            (json!({"subPath": "a/../b"}), "subPath"),
            (json!({"subPathExpr": "$(A)/.."}), "subPathExpr"),
            (json!({"subPath": "a", "subPathExpr": "b"}), "subPathExpr"),
            (json!({"mountPropagation": "None"}), ""),
            (json!({"mountPropagation": "HostToContainer"}), ""),
            (json!({"mountPropagation": "Up"}), "mountPropagation"),
            (
                json!({"mountPropagation": "Bidirectional"}),
                "mountPropagation",
            ),
            (json!({"recursiveReadOnly": "Enabled"}), "recursiveReadOnly"),
            (
                json!({"readOnly": true, "recursiveReadOnly": "IfPossible"}),
                "",
            ),
            (
                json!({"readOnly": true, "recursiveReadOnly": "Maybe"}),
                "recursiveReadOnly",
            ),
            (
                json!({"readOnly": true, "recursiveReadOnly": "Enabled", "mountPropagation": "HostToContainer"}),
                "recursiveReadOnly",
            ),
            (
                json!({"bindMountOptions": ["noexec", "suid"]}),
                "bindMountOptions[1]",
            ),
            (json!({"name": "w"}), "name"),
        ] {
            let mut merged = json!({"name": "v", "mountPath": "/a"});
            json_patch::merge(&mut merged, &mount);
            let mut errors = Errors::default();
            let container = json!({"volumeMounts": [merged]});
            validate(&container, "c", &HashSet::from(["v"]), &mut errors);
            let found: Vec<&str> = errors
                .list
                .iter()
                .map(|e| e.field.trim_start_matches("c.volumeMounts[0]."))
                .collect();
            assert_eq!(found.join(" "), want, "{mount}");
        }
        let mut errors = Errors::default();
        let privileged = json!({"securityContext": {"privileged": true},
            "volumeMounts": [{"name": "v", "mountPath": "/a", "mountPropagation": "Bidirectional"}]});
        validate(&privileged, "c", &HashSet::from(["v"]), &mut errors);
        assert_eq!(errors.list, []);
    }
}
