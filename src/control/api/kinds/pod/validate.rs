//! Validates a pod (upstream's `ValidatePodSpec`).

use super::{
    containers, dns, ephemeral, lifecycle, probes, resources, scheduling, security, tolerations,
    volumes,
};
use crate::kinds::errors::Errors;
use crate::kinds::{FieldError, metadata};
use coracle_object::json_fields::{Fields, boolean, list, map, present, text};
use coracle_object::names;
use serde_json::Value;

/// Linux' `HOST_NAME_MAX`.
const HOSTNAME_BYTES_MAX: usize = 64;

pub fn validate(pod: &Value) -> Vec<FieldError> {
    let mut errors = Errors {
        list: metadata::validate(pod, names::check_subdomain),
    };
    let volume_names = volumes::validate(pod, &mut errors);
    containers::validate(pod, &volume_names, &mut errors);
    probes::validate_gates(pod, &mut errors);

    errors.check_supported(
        "spec.restartPolicy",
        text(pod, "/spec/restartPolicy"),
        &["Always", "OnFailure", "Never"],
    );
    if let Some(policy) = pod.field(["spec", "preemptionPolicy"]).as_str() {
        errors.check_supported(
            "spec.preemptionPolicy",
            policy,
            &["PreemptLowerPriority", "Never"],
        );
    }
    if present(pod, "/spec/os") && text(pod, "/spec/os/name").is_empty() {
        errors.push(FieldError::required("spec.os.name", ""));
    }
    for (field, rule) in [
        (
            "nodeName",
            names::check_subdomain as fn(&str) -> Result<(), String>,
        ),
        ("serviceAccountName", names::check_subdomain),
        ("hostname", names::check_label),
        ("subdomain", names::check_label),
        ("hostnameOverride", names::check_subdomain),
        ("priorityClassName", names::check_subdomain),
        ("runtimeClassName", names::check_subdomain),
    ] {
        let value = text(pod, &format!("/spec/{field}"));
        if !value.is_empty() {
            errors.check_rule(format!("spec.{field}"), value, rule);
        }
    }
    for (key, value) in map(pod, "/spec/nodeSelector") {
        errors.check_rule("spec.nodeSelector", key, names::check_qualified);
        errors.check_rule(
            "spec.nodeSelector",
            value.as_str().unwrap_or_default(),
            names::check_label_value,
        );
    }
    let overhead = pod.field(["spec", "overhead"]);
    resources::validate_overhead(overhead, "spec.overhead", &mut errors);
    super::claims::validate(pod, &mut errors);
    lifecycle::validate(pod, &mut errors);
    ephemeral::validate(pod, &volume_names, &mut errors);
    dns::validate(pod, &mut errors);
    let tolerated = list(pod, "/spec/tolerations");
    tolerations::validate(tolerated, "spec.tolerations", &mut errors);
    scheduling::validate(pod, &mut errors);
    security::validate(pod, &mut errors);
    validate_host_names(pod, &mut errors);
    errors.list
}

/// Upstream's `validateHostnameOverride` and `ValidateHostAliases`.
fn validate_host_names(pod: &Value, errors: &mut Errors) {
    let name = text(pod, "/spec/hostnameOverride");
    if !name.is_empty() {
        let at = "spec.hostnameOverride";
        if name.len() > HOSTNAME_BYTES_MAX {
            let detail = format!("must be no more than {HOSTNAME_BYTES_MAX} characters");
            errors.push(FieldError::invalid(at, &name.into(), detail));
        }
        for (field, label) in [
            ("/spec/setHostnameAsFQDN", "setHostnameAsFQDN"),
            ("/spec/hostNetwork", "hostNetwork"),
        ] {
            if boolean(pod, field) {
                let detail = format!("may not be set when `{label}` is true");
                errors.push(FieldError::invalid(at, &name.into(), detail));
            }
        }
    }
    for (index, alias) in list(pod, "/spec/hostAliases").iter().enumerate() {
        let at = format!("spec.hostAliases[{index}]");
        if text(alias, "/ip").parse::<std::net::IpAddr>().is_err() {
            let detail = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
            errors.push(FieldError::invalid(
                format!("{at}.ip"),
                &alias["ip"],
                detail,
            ));
        }
        for (number, name) in list(alias, "/hostnames").iter().enumerate() {
            errors.check_rule(
                format!("{at}.hostnames[{number}]"),
                name.as_str().unwrap_or_default(),
                names::check_subdomain,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::pod::defaults;
    use serde_json::json;

    #[test]
    fn fields() {
        for (change, want) in [
            (json!({}), ""),
            (json!({"metadata": {"name": "A"}}), "metadata.name"),
            (
                json!({"spec": {"restartPolicy": "Sometimes"}}),
                "spec.restartPolicy",
            ),
            (json!({"spec": {"nodeName": "a_b"}}), "spec.nodeName"),
            (json!({"spec": {"hostname": "a.b"}}), "spec.hostname"),
            (json!({"spec": {"terminationGracePeriodSeconds": -1}}), ""),
            (
                json!({"spec": {"securityContext": {"runAsUser": -1}}}),
                "spec.securityContext.runAsUser",
            ),
            (
                json!({"spec": {"nodeSelector": {"a b": "c"}}}),
                "spec.nodeSelector",
            ),
            (json!({"spec": {"imagePullSecrets": [{}]}}), ""),
            (
                json!({"spec": {"hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b.c"]}, {"ip": "x", "hostnames": ["A"]}]}}),
                "spec.hostAliases[1].ip spec.hostAliases[1].hostnames[0]",
            ),
            (json!({"spec": {"subdomain": "a.b"}}), "spec.subdomain"),
            (
                json!({"spec": {"hostnameOverride": "a.b", "setHostnameAsFQDN": true}}),
                "spec.hostnameOverride",
            ),
            (json!({"spec": {"hostnameOverride": "a.b"}}), ""),
            (json!({"spec": {"containers": []}}), "spec.containers"),
        ] {
            let mut pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a", "image": "b"}]}});
            json_patch::merge(&mut pod, &change);
            defaults::apply(&mut pod);
            let found: Vec<String> = validate(&pod).into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{change}");
        }
    }
}
