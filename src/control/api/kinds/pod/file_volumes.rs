//! Validates volumes that contain files from the API: configMap, secret, downwardAPI and projected.

use super::volumes::check_no_parent_segments;
use crate::kinds::FieldError;
use crate::kinds::certificate_signing_request::check_signer;
use crate::kinds::errors::Errors;
use crate::kinds::{cluster_trust_bundle, selector};
use coracle_object::json_fields::{list, present, text};
use coracle_object::names;
use serde_json::Value;
use std::collections::HashSet;

/// Fields that `fieldRef` supports in a volume.
const FIELD_PATHS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
/// Allowed validity of a projected token in seconds: ten minutes to upstream's 2^32.
const TOKEN_SECONDS: std::ops::RangeInclusive<i64> = 600..=1 << 32;

/// Validates `defaultMode` and `defaultUser` of a volume.
pub fn validate_modes(source: &Value, at: &str, errors: &mut Errors) {
    validate_mode(format!("{at}.defaultMode"), &source["defaultMode"], errors);
    validate_user(format!("{at}.defaultUser"), &source["defaultUser"], errors);
}

/// Validates the mapping of keys to paths.
pub fn validate_items(source: &Value, at: &str, errors: &mut Errors) {
    for (index, item) in list(source, "/items").iter().enumerate() {
        let at = format!("{at}.items[{index}]");
        if text(item, "/key").is_empty() {
            errors.push(FieldError::required(format!("{at}.key"), ""));
        }
        validate_path(item, &at, errors);
        validate_mode(format!("{at}.mode"), &item["mode"], errors);
        validate_user(format!("{at}.user"), &item["user"], errors);
    }
}

/// Validates the files of a downwardAPI volume.
pub fn validate_downward_api(source: &Value, at: &str, errors: &mut Errors) {
    for (index, item) in list(source, "/items").iter().enumerate() {
        let at = format!("{at}.items[{index}]");
        validate_path(item, &at, errors);
        validate_mode(format!("{at}.mode"), &item["mode"], errors);
        validate_user(format!("{at}.user"), &item["user"], errors);
        match (
            present(item, "/fieldRef"),
            present(item, "/resourceFieldRef"),
        ) {
            (true, true) => {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                errors.push(FieldError::invalid(&at, &"resource".into(), detail));
            }
            (true, false) => validate_field_ref(item, &format!("{at}.fieldRef"), errors),
            (false, true) => validate_resource_ref(item, &format!("{at}.resourceFieldRef"), errors),
            (false, false) => {
                let detail = "one of fieldRef and resourceFieldRef is required";
                errors.push(FieldError::required(at, detail));
            }
        }
    }
}

fn validate_field_ref(item: &Value, at: &str, errors: &mut Errors) {
    super::containers::validate_field_version(&item["fieldRef"], at, errors);
    let path = text(item, "/fieldRef/fieldPath");
    let one_of_map = ["metadata.labels['", "metadata.annotations['"]
        .iter()
        .filter_map(|start| path.strip_prefix(start)?.strip_suffix("']"))
        .any(|key| names::check_qualified(key).is_ok());
    if path.is_empty() {
        errors.push(FieldError::required(format!("{at}.fieldPath"), ""));
    } else if !one_of_map {
        errors.check_supported(format!("{at}.fieldPath"), path, &FIELD_PATHS);
    }
}

fn validate_resource_ref(item: &Value, at: &str, errors: &mut Errors) {
    if text(item, "/resourceFieldRef/containerName").is_empty() {
        errors.push(FieldError::required(format!("{at}.containerName"), ""));
    }
    let name = text(item, "/resourceFieldRef/resource");
    let huge = ["limits.hugepages-", "requests.hugepages-"];
    if name.is_empty() {
        errors.push(FieldError::required(format!("{at}.resource"), ""));
    } else if !huge.iter().any(|start| name.starts_with(start)) {
        errors.check_supported(format!("{at}.resource"), name, &RESOURCES);
    }
}

/// Validates a projected volume. The paths of its sources must not conflict.
pub fn validate_projected(source: &Value, at: &str, errors: &mut Errors) {
    validate_modes(source, at, errors);
    let mut seen = HashSet::new();
    for (index, part) in list(source, "/sources").iter().enumerate() {
        let at = format!("{at}.sources[{index}]");
        let kinds = part.as_object().into_iter().flatten();
        let specified: Vec<&String> = kinds
            .filter(|(_, v)| !v.is_null())
            .map(|(k, _)| k)
            .collect();
        if let [_, rest @ ..] = specified.as_slice() {
            for kind in rest {
                let detail = "may not specify more than 1 volume type per source";
                errors.push(FieldError::forbidden(format!("{at}.{kind}"), detail));
            }
        }
        let Some(kind) = specified.first().map(|kind| kind.as_str()) else {
            continue;
        };
        let value = &part[kind];
        let at = format!("{at}.{kind}");
        match kind {
            "configMap" | "secret" => {
                if text(value, "/name").is_empty() {
                    errors.push(FieldError::required(format!("{at}.name"), ""));
                }
                validate_items(value, &at, errors);
            }
            "downwardAPI" => validate_downward_api(value, &at, errors),
            "serviceAccountToken" => validate_token(value, &at, errors),
            "clusterTrustBundle" => validate_trust_bundle(value, &at, errors),
            "podCertificate" => validate_certificate(value, &at, errors),
            _ => {}
        }
        let own = CERTIFICATE_PATHS
            .into_iter()
            .chain(["path"])
            .map(|field| text(&value[field], ""));
        let paths = list(value, "/items").iter().map(|item| text(item, "/path"));
        // Upstream lets a token replace another file.
        for path in paths
            .chain(own)
            .filter(|path| !path.is_empty() && kind != "serviceAccountToken")
        {
            if !seen.insert(path) {
                let detail = "conflicting duplicate paths";
                errors.push(FieldError::invalid(&at, &path.into(), detail));
            }
        }
    }
}

const CERTIFICATE_PATHS: [&str; 3] = ["credentialBundlePath", "keyPath", "certificateChainPath"];

fn validate_certificate(value: &Value, at: &str, errors: &mut Errors) {
    crate::kinds::pod_certificate_request::validate_wishes(value, "userAnnotations", at, errors);
    let types = [
        "RSA3072",
        "RSA4096",
        "ECDSAP256",
        "ECDSAP384",
        "ECDSAP521",
        "ED25519",
    ];
    errors.check_supported(format!("{at}.keyType"), text(value, "/keyType"), &types);
    validate_user(format!("{at}.user"), &value["user"], errors);
    let mut paths = CERTIFICATE_PATHS
        .iter()
        .filter(|field| !value[**field].is_null())
        .peekable();
    if paths.peek().is_none() {
        errors.push(FieldError::required(
            at,
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath",
        ));
    }
    for field in paths {
        check_path(format!("{at}.{field}"), text(&value[*field], ""), errors);
    }
}

fn validate_token(value: &Value, at: &str, errors: &mut Errors) {
    validate_path(value, at, errors);
    validate_user(format!("{at}.user"), &value["user"], errors);
    let seconds = value["expirationSeconds"]
        .as_i64()
        .unwrap_or(*TOKEN_SECONDS.start());
    let detail = if seconds < *TOKEN_SECONDS.start() {
        "may not specify a duration less than 10 minutes"
    } else if seconds > *TOKEN_SECONDS.end() {
        "may not specify a duration larger than 2^32 seconds"
    } else {
        return;
    };
    let field = format!("{at}.expirationSeconds");
    errors.push(FieldError::invalid(field, &seconds.into(), detail));
}

fn validate_trust_bundle(value: &Value, at: &str, errors: &mut Errors) {
    let (name, signer) = (&value["name"], &value["signerName"]);
    match (name.as_str(), signer.as_str()) {
        (Some(_), Some(_)) => {
            let detail = "only one of name and signerName may be used";
            errors.push(FieldError::invalid(at, value, detail));
        }
        (None, None) => {
            let detail = "either name or signerName must be specified";
            errors.push(FieldError::required(at, detail));
        }
        (Some(name), None) => {
            let field = format!("{at}.name");
            let signer = name.rsplit_once(':').map_or("", |(signer, _)| signer);
            if name.is_empty() {
                errors.push(FieldError::required(&field, "must be a valid object name"));
            }
            if let Err(rule) = cluster_trust_bundle::check_name(name, &signer.replace(':', "/")) {
                let detail = format!("not a valid clustertrustbundlename: {rule}");
                errors.push(FieldError::invalid(field, &name.into(), detail));
            }
            if present(value, "/labelSelector") {
                let (field, selector) = (format!("{at}.labelSelector"), &value["labelSelector"]);
                let detail = "labelSelector must be unset if name is specified";
                errors.push(FieldError::invalid(field, selector, detail));
            }
        }
        (None, Some(signer)) => {
            check_signer(signer, &format!("{at}.signerName"), errors);
            selector::validate(
                &value["labelSelector"],
                &format!("{at}.labelSelector"),
                errors,
            );
        }
    }
    validate_path(value, at, errors);
    validate_user(format!("{at}.user"), &value["user"], errors);
}

/// Validates a path in the volume. Names that start with `..` are reserved for the kubelet.
fn validate_path(item: &Value, at: &str, errors: &mut Errors) {
    check_path(format!("{at}.path"), text(item, "/path"), errors);
}

fn check_path(field: String, path: &str, errors: &mut Errors) {
    if path.is_empty() {
        errors.push(FieldError::required(field, ""));
    } else if path.starts_with('/') {
        let detail = "must be a relative path";
        errors.push(FieldError::invalid(field, &path.into(), detail));
    } else if path.starts_with("..") {
        let detail = "must not start with '..'";
        errors.push(FieldError::invalid(field, &path.into(), detail));
    } else {
        check_no_parent_segments(field, path, errors);
    }
}

fn validate_mode(field: String, value: &Value, errors: &mut Errors) {
    let right = |mode: i64| (0..=0o777).contains(&mode);
    if !value.is_null() && !value.as_i64().is_some_and(right) {
        let detail = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.push(FieldError::invalid(field, value, detail));
    }
}

fn validate_user(field: String, value: &Value, errors: &mut Errors) {
    if !value.is_null() {
        errors.check_range(field, value, 0..=super::security::ID_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn projected_sources() {
        for (sources, want) in [
            (
                json!([{"configMap": {"name": "a"}}, {"secret": {"name": "b", "items": [{"key": "k", "path": "p"}]}}]),
                "",
            ),
            (json!([{}]), ""),
            (json!([{"configMap": {}}]), "v.sources[0].configMap.name"),
            (
                json!([{"configMap": {"name": "a"}, "secret": {"name": "a"}}]),
                "v.sources[0].secret",
            ),
            (
                json!([{"serviceAccountToken": {"path": "t", "expirationSeconds": 3600}}]),
                "",
            ),
            (
                json!([{"serviceAccountToken": {"path": "t", "expirationSeconds": 1}}]),
                "v.sources[0].serviceAccountToken.expirationSeconds",
            ),
            (
                json!([{"clusterTrustBundle": {"path": "ca", "name": "example.com:mine:a"}}]),
                "",
            ),
            (
                json!([{"clusterTrustBundle": {"path": "ca", "signerName": "example.com/mine", "labelSelector": {}}}]),
                "",
            ),
            (
                json!([{"clusterTrustBundle": {"name": "A", "labelSelector": {}}}]),
                "v.sources[0].clusterTrustBundle.name v.sources[0].clusterTrustBundle.labelSelector v.sources[0].clusterTrustBundle.path",
            ),
            (
                json!([{"clusterTrustBundle": {"path": "ca"}}]),
                "v.sources[0].clusterTrustBundle",
            ),
            (
                json!([{"serviceAccountToken": {}}]),
                "v.sources[0].serviceAccountToken.path",
            ),
            (
                json!([{"configMap": {"name": "a", "items": [{"key": "k", "path": "t"}]}}, {"secret": {"name": "b", "items": [{"key": "k", "path": "t"}]}}]),
                "v.sources[1].secret",
            ),
            (
                json!([{"downwardAPI": {"items": [{"path": "a", "fieldRef": {"fieldPath": "status.podIP"}}]}}]),
                "v.sources[0].downwardAPI.items[0].fieldRef.fieldPath",
            ),
            (
                json!([{"downwardAPI": {"items": [{"path": "a", "fieldRef": {"fieldPath": "metadata.labels['x']"}}]}}]),
                "",
            ),
            (
                json!([{"downwardAPI": {"items": [{"path": "a", "resourceFieldRef": {"resource": "limits.cpu"}}]}}]),
                "v.sources[0].downwardAPI.items[0].resourceFieldRef.containerName",
            ),
            (
                json!([{"downwardAPI": {"items": [{"path": "a"}]}}]),
                "v.sources[0].downwardAPI.items[0]",
            ),
        ] {
            let mut errors = Errors::default();
            validate_projected(&json!({"sources": sources}), "v", &mut errors);
            let found: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{sources}");
        }
    }
}
