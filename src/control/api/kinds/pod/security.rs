//! Validates security contexts and the use of host namespaces (upstream's `ValidatePodSecurityContext` and
//! `ValidateSecurityContext`).

use super::{app_armor, windows};
use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{Fields, boolean, list, present, text};
use serde_json::Value;
use std::collections::HashSet;

/// Upstream's maximum user and group ID.
pub const ID_MAX: i64 = i32::MAX as i64;
/// Upstream's `SysctlMaxLength`.
const SYSCTL_BYTES_MAX: usize = 253;
/// Maximum length of a profile's name upstream: Linux' `PATH_MAX` without the final zero byte.
const PROFILE_BYTES_MAX: usize = 4095;

pub fn validate(pod: &Value, errors: &mut Errors) {
    let context = pod.field(["spec", "securityContext"]);
    let at = "spec.securityContext";
    validate_ids(context, at, errors);
    for (index, group) in list(context, "/supplementalGroups").iter().enumerate() {
        errors.check_range(
            format!("{at}.supplementalGroups[{index}]"),
            group,
            0..=ID_MAX,
        );
    }
    if let Some(policy) = context["supplementalGroupsPolicy"].as_str() {
        let field = format!("{at}.supplementalGroupsPolicy");
        errors.check_supported(field, policy, &["Merge", "Strict"]);
    }
    let policy = &context["seLinuxChangePolicy"];
    if let Some(policy) = policy.as_str() {
        let field = format!("{at}.seLinuxChangePolicy");
        errors.check_supported(field, policy, &["MountOption", "Recursive"]);
    }
    validate_profiles(context, at, errors);
    validate_sysctls(pod, errors);
    windows::validate(pod, errors);
    app_armor::validate(pod, errors);
    if boolean(pod, "/spec/shareProcessNamespace") && boolean(pod, "/spec/hostPID") {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.push(FieldError::invalid(
            "spec.shareProcessNamespace",
            &true.into(),
            detail,
        ));
    }
    let has_user_namespace = *pod.field(["spec", "hostUsers"]) == false;
    if has_user_namespace {
        for field in ["hostNetwork", "hostPID", "hostIPC"] {
            if boolean(pod, &format!("/spec/{field}")) {
                let detail = "when `hostUsers` is false, may not be true";
                errors.push(FieldError::forbidden(format!("spec.{field}"), detail));
            }
        }
    }
    for group in ["initContainers", "containers", "ephemeralContainers"] {
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            if has_user_namespace && !list(container, "/volumeDevices").is_empty() {
                let field = format!("spec.{group}[{index}].volumeDevices");
                errors.push(FieldError::forbidden(field, "when `hostUsers` is false"));
            }
            let unmasked = text(container, "/securityContext/procMount") == "Unmasked";
            if unmasked && !has_user_namespace {
                let detail = "`hostUsers` must be false to use `Unmasked`";
                errors.push(FieldError::invalid(
                    format!("spec.{group}[{index}].securityContext.procMount"),
                    &"Unmasked".into(),
                    detail,
                ));
            }
        }
    }
}

/// Validates a container's security context; `at` is the container's path.
pub fn validate_container(container: &Value, at: &str, errors: &mut Errors) {
    let context = &container["securityContext"];
    let at = format!("{at}.securityContext");
    validate_ids(context, &at, errors);
    validate_profiles(context, &at, errors);
    if let Some(mount) = context["procMount"].as_str() {
        errors.check_supported(format!("{at}.procMount"), mount, &["Default", "Unmasked"]);
    }
    if context["allowPrivilegeEscalation"] == false {
        if boolean(context, "/privileged") {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.push(FieldError::invalid(&at, context, detail));
        }
        // Upstream only checks this spelling, and Helm charts use `SYS_ADMIN`.
        let added = list(context, "/capabilities/add");
        if added.iter().any(|name| name == "CAP_SYS_ADMIN") {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.push(FieldError::invalid(&at, context, detail));
        }
    }
}

/// Validates user and group IDs.
fn validate_ids(context: &Value, at: &str, errors: &mut Errors) {
    for field in ["runAsUser", "runAsGroup"] {
        if present(context, &format!("/{field}")) {
            errors.check_range(format!("{at}.{field}"), &context[field], 0..=ID_MAX);
        }
    }
}

/// Validates `seccompProfile` and `appArmorProfile`.
fn validate_profiles(context: &Value, at: &str, errors: &mut Errors) {
    for (field, label) in [
        ("seccompProfile", "seccomp"),
        ("appArmorProfile", "AppArmor"),
    ] {
        if !present(context, &format!("/{field}")) {
            continue;
        }
        let (profile, at) = (&context[field], format!("{at}.{field}"));
        let kind = text(profile, "/type");
        if kind.is_empty() {
            errors.push(FieldError::required(
                format!("{at}.type"),
                &format!("type is required when {field} is set"),
            ));
            continue;
        }
        errors.check_supported(
            format!("{at}.type"),
            kind,
            &["Localhost", "RuntimeDefault", "Unconfined"],
        );
        let at = format!("{at}.localhostProfile");
        let is_set = present(profile, "/localhostProfile");
        let name = text(profile, "/localhostProfile");
        if kind != "Localhost" {
            if is_set {
                let detail = format!("can only be set when {label} type is Localhost");
                errors.push(FieldError::invalid(at, &name.into(), detail));
            }
        } else if !is_set || field == "appArmorProfile" && name.trim().is_empty() {
            let detail = format!("must be set when {label} type is Localhost");
            errors.push(FieldError::required(at, &detail));
        } else if let Some(detail) = profile_name_error(field, name) {
            errors.push(FieldError::invalid(at, &name.into(), detail));
        }
    }
}

fn profile_name_error(field: &str, name: &str) -> Option<&'static str> {
    if name.len() > PROFILE_BYTES_MAX {
        return Some("must have at most 4095 bytes");
    }
    if field == "appArmorProfile" {
        return (name.trim() != name).then_some("must not be padded with whitespace");
    }
    if name.starts_with('/') {
        return Some("must be a relative path");
    }
    let climbs = name.split('/').any(|part| part == "..");
    climbs.then_some("must not contain '..'")
}

fn validate_sysctls(pod: &Value, errors: &mut Errors) {
    let mut seen = HashSet::new();
    let all = list(pod, "/spec/securityContext/sysctls");
    for (index, sysctl) in all.iter().enumerate() {
        let at = format!("spec.securityContext.sysctls[{index}].name");
        let name = text(sysctl, "/name");
        if name.is_empty() {
            errors.push(FieldError::required(at, ""));
            continue;
        }
        if !is_sysctl(name) {
            let detail = format!(
                "must have at most {SYSCTL_BYTES_MAX} characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
            );
            errors.push(FieldError::invalid(at, &name.into(), detail));
            continue;
        }
        let name = name.replace('/', ".");
        if !seen.insert(name.clone()) {
            errors.push(FieldError::duplicate(at, &name.into()));
            continue;
        }
        let hosts = if name.starts_with("net.") {
            "hostNetwork"
        } else {
            "hostIPC"
        };
        if boolean(pod, &format!("/spec/{hosts}")) {
            let detail = format!("may not be set when '{hosts}' is true");
            errors.push(FieldError::invalid(at, &name.into(), detail));
        }
    }
}

/// Upstream's `SysctlContainSlashFmt`: segments of a-z, 0-9, `-` and `_` that start and end with a letter or digit.
fn is_sysctl(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    name.len() <= SYSCTL_BYTES_MAX
        && name.split(['.', '/']).all(|segment| {
            let bytes = segment.as_bytes();
            bytes.first().copied().is_some_and(plain)
                && bytes.last().copied().is_some_and(plain)
                && bytes.iter().all(|b| plain(*b) || b"-_".contains(b))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn found(spec: &Value) -> String {
        let pod = json!({"spec": spec});
        let mut errors = Errors::default();
        validate(&pod, &mut errors);
        for container in list(&pod, "/spec/containers") {
            validate_container(container, "c", &mut errors);
        }
        let fields: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
        fields.join(" ").replace("spec.securityContext", "sc")
    }

    #[test]
    fn contexts() {
        let pod = |context: Value| json!({"securityContext": context});
        for (spec, want) in [
            (json!({}), ""),
            // Valid here; the kubelet reports that the containers cannot start.
            (pod(json!({"runAsUser": 0, "runAsNonRoot": true})), ""),
            (
                pod(
                    json!({"seLinuxOptions": {"type": "spc_t"}, "seLinuxChangePolicy": "Recursive"}),
                ),
                "",
            ),
            (
                pod(json!({"seLinuxChangePolicy": "Never"})),
                "sc.seLinuxChangePolicy",
            ),
            (
                pod(json!({"supplementalGroups": [1, -1]})),
                "sc.supplementalGroups[1]",
            ),
            (
                pod(json!({"supplementalGroupsPolicy": "Loose"})),
                "sc.supplementalGroupsPolicy",
            ),
            (
                pod(json!({"seccompProfile": {"type": "RuntimeDefault"}})),
                "",
            ),
            (pod(json!({"seccompProfile": {}})), "sc.seccompProfile.type"),
            (
                pod(json!({"seccompProfile": {"type": "X"}})),
                "sc.seccompProfile.type",
            ),
            (
                pod(json!({"seccompProfile": {"type": "Localhost"}})),
                "sc.seccompProfile.localhostProfile",
            ),
            (
                pod(json!({"seccompProfile": {"type": "Localhost", "localhostProfile": "a/../b"}})),
                "sc.seccompProfile.localhostProfile",
            ),
            (
                pod(json!({"seccompProfile": {"type": "Unconfined", "localhostProfile": "a"}})),
                "sc.seccompProfile.localhostProfile",
            ),
            (
                pod(
                    json!({"seccompProfile": {"type": "Localhost", "localhostProfile": "a/b.json"}}),
                ),
                "",
            ),
            (
                pod(json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": " a"}})),
                "sc.appArmorProfile.localhostProfile",
            ),
            (
                json!({"shareProcessNamespace": true, "hostPID": true}),
                "spec.shareProcessNamespace",
            ),
            (
                json!({"containers": [{"securityContext": {"procMount": "Unmasked"}}]}),
                "spec.containers[0].securityContext.procMount",
            ),
            (
                json!({"containers": [{"securityContext": {"procMount": "Half"}}]}),
                "c.securityContext.procMount",
            ),
            (json!({"hostUsers": false, "hostPID": true}), "spec.hostPID"),
            (
                json!({"hostUsers": false, "containers": [{"volumeDevices": [{"name": "a"}]}]}),
                "spec.containers[0].volumeDevices",
            ),
        ] {
            assert_eq!(found(&spec), want, "{spec}");
        }
    }

    #[test]
    fn sysctl_names() {
        let sysctl = |name: &str| json!({"name": name, "value": "1"});
        for (names, host, want) in [
            (
                vec!["kernel.shm_rmid_forced", "net/ipv4/tcp_syncookies"],
                "",
                "",
            ),
            (vec!["a.b", "a/b"], "", "sc.sysctls[1].name"),
            (vec!["A"], "", "sc.sysctls[0].name"),
            (vec!["a..b"], "", "sc.sysctls[0].name"),
            (vec!["a.-b"], "", "sc.sysctls[0].name"),
            (vec![""], "", "sc.sysctls[0].name"),
            (vec!["net.a"], "hostNetwork", "sc.sysctls[0].name"),
            (vec!["kernel.a"], "hostIPC", "sc.sysctls[0].name"),
            (vec!["net.a"], "hostIPC", ""),
        ] {
            let list: Vec<Value> = names.iter().map(|n| sysctl(n)).collect();
            let mut spec = json!({"securityContext": {"sysctls": list}});
            if !host.is_empty() {
                spec[host] = true.into();
            }
            assert_eq!(found(&spec), want, "{names:?} {host}");
        }
    }
}
