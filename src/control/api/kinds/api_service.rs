//! APIServices: which server serves a group version.
//! <https://kubernetes.io/docs/concepts/extend-kubernetes/api-extension/apiserver-aggregation/>

use super::errors::Errors;
use super::fields::{keep_all_but_status, keep_metadata, set_default, set_or_remove};
use super::{FieldError, Strategy, metadata};
use coracle_custom_resources::check_dns1035_label;
use coracle_object::json_fields::{Fields, boolean, integer, list, present, text};
use coracle_object::names;
use serde_json::{Value, json};

/// The port of the Service if none is named.
const DEFAULT_PORT: u16 = 443;
/// Upstream's limits; its messages name them as "less than".
const GROUP_PRIORITY_MAX: i64 = 20_000;
const VERSION_PRIORITY_MAX: i64 = 1000;

pub struct APIService;

/// Status, reason and message of the condition `Available` for a group version that this API serves itself.
pub const LOCAL: (&str, &str, &str) = ("True", "Local", "Local APIServices are always available");

impl Strategy for APIService {
    fn default(&self, object: &mut Value) {
        if let Some(service) = object.pointer_mut("/spec/service") {
            set_default(service, "port", DEFAULT_PORT);
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        let status = if present(object, "/spec/service") {
            json!({})
        } else {
            let (status, reason, message) = LOCAL;
            json!({"conditions": [{
                "type": "Available", "status": status,
                "lastTransitionTime": object.field(["metadata", "creationTimestamp"]),
                "reason": reason, "message": message,
            }]})
        };
        set_or_remove(object, "status", status);
    }

    fn prepare_status_update(&self, old: &Value, object: &mut Value) {
        keep_all_but_status(old, object);
        for field in ["labels", "annotations", "finalizers", "ownerReferences"] {
            keep_metadata(old, object, field);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_path_segment),
        };
        let spec = &object["spec"];
        let (group, version) = (text(spec, "/group"), text(spec, "/version"));
        let (name, expected) = (text(object, "/metadata/name"), format!("{version}.{group}"));
        if names::check_path_segment(name).is_ok() && name != expected {
            let detail = format!(r#"must be `spec.version+"."+spec.group`: {expected:?}"#);
            errors.push(FieldError::invalid("metadata.name", &name.into(), detail));
        }
        if group.is_empty() && version != "v1" {
            let detail = "only v1 may have an empty group and it better be legacy kube";
            errors.push(FieldError::required("spec.group", detail));
        }
        if !group.is_empty() {
            errors.check_rule("spec.group", group, names::check_subdomain);
        }
        errors.check_rule("spec.version", version, check_dns1035_label);
        for (field, max) in [
            ("groupPriorityMinimum", GROUP_PRIORITY_MAX),
            ("versionPriority", VERSION_PRIORITY_MAX),
        ] {
            let priority = integer(spec, &format!("/{field}"));
            if !(1..=max).contains(&priority) {
                let detail = format!("must be positive and less than {max}");
                let field = format!("spec.{field}");
                errors.push(FieldError::invalid(field, &priority.into(), detail));
            }
        }
        validate_server(spec, &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate_update(old, object),
        };
        for (index, condition) in list(object, "/status/conditions").iter().enumerate() {
            errors.check_supported(
                format!("status.conditions[{index}].status"),
                text(condition, "/status"),
                &["True", "False", "Unknown"],
            );
        }
        errors.list
    }
}

/// Where the server is and how it proves its identity.
fn validate_server(spec: &Value, errors: &mut Errors) {
    let (bundle, skips) = (
        text(spec, "/caBundle"),
        boolean(spec, "/insecureSkipTLSVerify"),
    );
    let service = &spec["service"];
    if service.is_null() {
        if !bundle.is_empty() {
            // The value is shown as its size, and base64 has four characters for three bytes.
            let padding = bundle
                .bytes()
                .rev()
                .take_while(|byte| *byte == b'=')
                .count();
            let size = format!("{} bytes", bundle.len() / 4 * 3 - padding.min(2));
            let detail = "local APIServices may not have a caBundle";
            errors.push(FieldError::invalid("spec.caBundle", &size.into(), detail));
        }
        if skips {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            let field = "spec.insecureSkipTLSVerify";
            errors.push(FieldError::invalid(field, &true.into(), detail));
        }
        return;
    }
    for field in ["namespace", "name"] {
        if text(service, &format!("/{field}")).is_empty() {
            errors.push(FieldError::required(format!("spec.service.{field}"), ""));
        }
    }
    let port = integer(service, "/port");
    if !(1..=i64::from(u16::MAX)).contains(&port) {
        let detail = "port is not valid: must be between 1 and 65535, inclusive";
        errors.push(FieldError::invalid(
            "spec.service.port",
            &port.into(),
            detail,
        ));
    }
    if skips && !bundle.is_empty() {
        let detail = "may not be true if caBundle is present";
        let field = "spec.insecureSkipTLSVerify";
        errors.push(FieldError::invalid(field, &true.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services() {
        for (change, expected) in [
            (json!({}), ""),
            (json!({"service": null}), ""),
            (
                json!({"version": "v2"}),
                r#"metadata.name: Invalid value: "v1.example.com": must be `spec.version+"."+spec.group`: "v2.example.com""#,
            ),
            (
                json!({"groupPriorityMinimum": 20_001, "versionPriority": null}),
                "spec.groupPriorityMinimum: Invalid value: 20001: must be positive and less than 20000; \
                 spec.versionPriority: Invalid value: 0: must be positive and less than 1000",
            ),
            (
                json!({"service": {"name": "", "port": 65_536}}),
                "spec.service.name: Required value; \
                 spec.service.port: Invalid value: 65536: port is not valid: must be between 1 and 65535, inclusive",
            ),
            (
                json!({"insecureSkipTLSVerify": true, "caBundle": "YWI="}),
                "spec.insecureSkipTLSVerify: Invalid value: true: may not be true if caBundle is present",
            ),
            (
                json!({"service": null, "caBundle": "YWI=", "insecureSkipTLSVerify": true}),
                "spec.caBundle: Invalid value: \"2 bytes\": local APIServices may not have a caBundle; \
                 spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify",
            ),
        ] {
            let mut object = json!({"metadata": {"name": "v1.example.com"}, "spec": {
                "group": "example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10,
                "service": {"namespace": "a", "name": "b"}}});
            json_patch::merge(&mut object["spec"], &change);
            APIService.default(&mut object);
            let errors = APIService.validate(&object).into_iter();
            let errors: Vec<String> = errors
                .map(|e| format!("{}: {}", e.field, e.message))
                .collect();
            assert_eq!(errors.join("; "), expected, "{change}");
        }
    }

    #[test]
    fn only_local_ones_are_available_from_the_start() {
        let mut object = json!({"spec": {}, "status": {"conditions": [{"type": "Own"}]}});
        APIService.prepare_create(&mut object);
        assert_eq!(object["status"]["conditions"][0]["reason"], "Local");
        let mut object =
            json!({"spec": {"service": {}}, "status": {"conditions": [{"type": "Own"}]}});
        APIService.prepare_create(&mut object);
        assert_eq!(object["status"], json!({}));
    }
}
