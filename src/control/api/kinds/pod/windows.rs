//! Validates options for Windows pods as upstream does. They have no effect on Linux.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/configure-runasusername/>

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{Fields, list, text};
use coracle_object::names;
use serde_json::Value;

/// Upstream's `maxGMSACredentialSpecLength`.
const CREDENTIAL_BYTES_MAX: usize = 64 * 1024;
/// Upstream's `maxRunAsUserNameDomainLength` and `maxRunAsUserNameUserLength`.
const DOMAIN_BYTES_MAX: usize = 255;
const USER_BYTES_MAX: usize = 104;

pub fn validate(pod: &Value, errors: &mut Errors) {
    let of_pod = pod.field(["spec", "securityContext", "windowsOptions"]);
    let is_linux = text(pod, "/spec/os/name") == "linux";
    validate_options(
        of_pod,
        "spec.securityContext.windowsOptions",
        is_linux,
        errors,
    );
    let (mut all, mut on_host) = (0, 0);
    for group in ["initContainers", "containers", "ephemeralContainers"] {
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            let at = format!("spec.{group}[{index}].securityContext.windowsOptions");
            let own = container.field(["securityContext", "windowsOptions"]);
            validate_options(own, &at, is_linux, errors);
            let (ours, theirs) = (&own["hostProcess"], &of_pod["hostProcess"]);
            if !ours.is_null() && !theirs.is_null() && ours != theirs {
                let detail = format!(
                    "pod hostProcess value must be identical if both are specified, was {theirs}"
                );
                errors.push(FieldError::invalid(
                    format!("{at}.hostProcess"),
                    ours,
                    detail,
                ));
            }
            all += 1;
            on_host += i32::from(*ours == true || (ours.is_null() && *theirs == true));
        }
    }
    if on_host > 0 {
        if on_host != all {
            let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
            errors.push(FieldError::invalid("spec", &"".into(), detail));
        }
        if *pod.field(["spec", "hostNetwork"]) != true {
            let detail = "hostNetwork must be true if pod contains any hostProcess containers";
            errors.push(FieldError::invalid(
                "spec.hostNetwork",
                &false.into(),
                detail,
            ));
        }
    }
}

/// Upstream's `validateWindowsSecurityContextOptions`.
fn validate_options(options: &Value, at: &str, is_linux: bool, errors: &mut Errors) {
    if options.is_null() {
        return;
    }
    if is_linux {
        let detail = "windows options cannot be set for a linux pod";
        errors.push(FieldError::forbidden(at, detail));
    }
    if let Some(name) = options["gmsaCredentialSpecName"].as_str() {
        let field = format!("{at}.gmsaCredentialSpecName");
        errors.check_rule(field, name, names::check_subdomain);
    }
    if let Some(credential) = options["gmsaCredentialSpec"].as_str() {
        let detail = match credential.len() {
            0 => "gmsaCredentialSpec cannot be an empty string",
            CREDENTIAL_BYTES_MAX.. => "gmsaCredentialSpec size must be under 64 KiB",
            _ => "",
        };
        if !detail.is_empty() {
            // The value may be long and secret, so it is not in the message.
            errors.push(FieldError::invalid_hidden(
                format!("{at}.gmsaCredentialSpec"),
                detail,
            ));
        }
    }
    if let Some(name) = options["runAsUserName"].as_str() {
        errors.check_rule(format!("{at}.runAsUserName"), name, check_user);
    }
}

/// Validates `user` or `DOMAIN\\user`.
fn check_user(name: &str) -> Result<(), String> {
    let (domain, user) = match name.split_once('\\') {
        Some((domain, user)) => (Some(domain), user),
        None => (None, name),
    };
    let why = if name.is_empty() {
        "runAsUserName cannot be an empty string"
    } else if name.contains(char::is_control) {
        "runAsUserName cannot contain control characters"
    } else if user.contains('\\') {
        "runAsUserName cannot contain more than one backslash"
    } else if domain.is_some_and(|domain| domain.len() > DOMAIN_BYTES_MAX) {
        "runAsUserName's Domain length must be under 256 characters"
    } else if domain.is_some_and(|domain| !is_domain(domain)) {
        "runAsUserName's Domain doesn't match the NetBios nor the DNS format"
    } else if user.is_empty() {
        "runAsUserName's User cannot be empty"
    } else if user.len() > USER_BYTES_MAX {
        "runAsUserName's User length must not be longer than 104 characters"
    } else if user.chars().all(|c| matches!(c, '.' | ' ')) {
        "runAsUserName's User cannot contain only periods or spaces"
    } else if user.contains([
        '"', '/', ':', ';', '|', '=', ',', '+', '*', '?', '<', '>', '@', '[', ']',
    ]) {
        r#"runAsUserName's User cannot contain the following characters: "/\:;|=,+*?<>@[]"#
    } else {
        return Ok(());
    };
    Err(why.to_owned())
}

/// A NetBIOS name of up to 15 characters, or a DNS name.
fn is_domain(name: &str) -> bool {
    let net_bios = (1..=15).contains(&name.chars().count())
        && !name.starts_with('.')
        && !name.contains(['/', ':', '*', '?', '"', '<', '>', '|']);
    net_bios || names::check_subdomain(&name.to_lowercase()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn options_of_pods_and_containers() {
        let of_pod = |options: Value| json!({"securityContext": {"windowsOptions": options}, "containers": [{}]});
        for (spec, want) in [
            (json!({}), ""),
            (of_pod(json!({"runAsUserName": "ContainerUser"})), ""),
            (of_pod(json!({"runAsUserName": "NT AUTHORITY\\SYSTEM"})), ""),
            (
                of_pod(json!({"runAsUserName": "a\\b\\c"})),
                "spec.securityContext.windowsOptions.runAsUserName",
            ),
            (
                json!({"os": {"name": "linux"}, "containers": [{"securityContext": {"windowsOptions": {}}}]}),
                "spec.containers[0].securityContext.windowsOptions",
            ),
            (of_pod(json!({"hostProcess": true})), "spec.hostNetwork"),
            (
                json!({"hostNetwork": true, "containers": [{}, {"securityContext": {"windowsOptions": {"hostProcess": true}}}]}),
                "spec",
            ),
        ] {
            let mut errors = Errors::default();
            validate(&json!({"spec": spec}), &mut errors);
            let found: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{spec}");
        }
    }

    #[test]
    fn users() {
        for (name, good) in [
            ("a", true),
            ("example.com\\a.b", true),
            ("", false),
            ("\\a", false),
            ("d\\", false),
            (". .", false),
            ("a@b", false),
            ("a\n", false),
            ("d/e\\a", false),
        ] {
            assert_eq!(check_user(name).is_ok(), good, "{name:?}");
        }
    }
}
