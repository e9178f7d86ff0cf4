//! CertificateSigningRequests. Creating, approving and signing a request use different subresources.

use super::errors::Errors;
use super::fields::{keep_all_but_status, keep_status, set_or_remove};
use super::{FieldError, Strategy, Subresource, metadata};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_mesh::identity::CertificateRequest;
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_object::names;
use coracle_schema::openapi::KEY_USAGES;
use coracle_tls::certificate::certificates;
use serde_json::{Value, json};
use std::collections::HashSet;

pub const APPROVED: &str = "Approved";
pub const DENIED: &str = "Denied";
pub const FAILED: &str = "Failed";

/// The legacy signer; v1 does not accept requests for it.
const UNKNOWN_LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";

const DOMAIN_BYTES_MAX: usize = 253;
/// `<domain>/<namespace>.<name>`
const SIGNER_BYTES_MAX: usize = 571;
const SECONDS_MIN: i64 = 600;

pub struct CertificateSigningRequest;

/// Decodes the certificate request in `object`.
pub fn certificate_request(object: &Value) -> Result<CertificateRequest, String> {
    let pem = STANDARD
        .decode(text(object, "/spec/request"))
        .unwrap_or_default();
    CertificateRequest::read(&pem)
}

/// Whether `object` has a condition of this type.
pub fn has_condition(object: &Value, condition: &str) -> bool {
    conditions_of_type(object, condition).next().is_some()
}

fn conditions_of_type<'a>(object: &'a Value, of: &'a str) -> impl Iterator<Item = &'a Value> {
    let all = list(object, "/status/conditions").iter();
    all.filter(move |condition| text(condition, "/type") == of)
}

impl Strategy for CertificateSigningRequest {
    /// A new request has no conditions, so nobody can create an approved one.
    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({}));
    }

    fn prepare_update(&self, old: &Value, object: &mut Value) {
        set_or_remove(object, "spec", old["spec"].clone());
        keep_status(old, object);
    }

    /// The approval subresource can only change conditions, not the certificate.
    fn prepare_subresource_update(&self, _: Subresource, old: &Value, object: &mut Value) {
        keep_all_but_status(old, object);
        let conditions = object.field_mut(["status", "conditions"]).take();
        set_or_remove(object, "status", old["status"].clone());
        if object["status"].is_null() {
            set_or_remove(object, "status", json!({}));
        }
        set_or_remove(object.field_mut("status"), "conditions", conditions);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, |_| Ok(())),
        };
        let spec = &object["spec"];
        if let Err(why) = certificate_request(object) {
            errors.push(FieldError::invalid("spec.request", &spec["request"], why));
        }
        let usages = list(spec, "/usages");
        if usages.is_empty() {
            errors.push(FieldError::required(
                "spec.usages",
                "usages must be provided",
            ));
        }
        let mut seen = HashSet::new();
        for (n, usage) in usages.iter().enumerate() {
            let (at, text) = (
                format!("spec.usages[{n}]"),
                usage.as_str().unwrap_or_default(),
            );
            errors.check_supported(&at, text, KEY_USAGES);
            if !seen.insert(usage) {
                errors.push(FieldError::duplicate(at, usage));
            }
        }
        check_signer(text(spec, "/signerName"), "spec.signerName", &mut errors);
        let seconds = &spec["expirationSeconds"];
        if seconds
            .as_i64()
            .is_some_and(|seconds| seconds < SECONDS_MIN)
        {
            let why = "may not specify a duration less than 600 seconds (10 minutes)";
            errors.push(FieldError::invalid("spec.expirationSeconds", seconds, why));
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }

    fn validate_subresource_update(
        &self,
        part: Subresource,
        old: &Value,
        object: &Value,
    ) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate_update(old, object),
        };
        check_conditions(object, &mut errors);
        let at = "status.conditions";
        for kind in [APPROVED, DENIED, FAILED] {
            let [before, after] =
                [old, object].map(|request| conditions_of_type(request, kind).collect::<Vec<_>>());
            let may_set = kind == FAILED || part == Subresource::Approval;
            let why = if after.len() < before.len() {
                format!("updates may not remove a condition of type {kind:?}")
            } else if may_set || before == after {
                continue;
            } else if after.len() > before.len() {
                format!("updates may not add a condition of type {kind:?}")
            } else {
                format!("updates may not modify a condition of type {kind:?}")
            };
            errors.push(FieldError::forbidden(at, why));
        }
        check_certificate(old, object, &mut errors);
        errors.list
    }
}

/// `example.com/signer`
pub fn check_signer(signer: &str, at: &str, errors: &mut Errors) {
    let invalid = |part: &str, why: &str| FieldError::invalid(at, &part.into(), why);
    if signer.is_empty() {
        return errors.push(FieldError::required(at, "signerName must be provided"));
    }
    if signer == UNKNOWN_LEGACY_SIGNER {
        let why = "the legacy signerName is not allowed via this API version";
        return errors.push(invalid(signer, why));
    }
    let (Some((domain, path)), 1) = (signer.split_once('/'), signer.matches('/').count()) else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return errors.push(invalid(signer, why));
    };
    if domain.len() > DOMAIN_BYTES_MAX {
        errors.push(FieldError::too_long(at, DOMAIN_BYTES_MAX));
    }
    for part in [domain, path] {
        let wrong = part
            .split('.')
            .find_map(|label| Some((label, names::check_label(label).err()?)));
        if let Some((label, why)) = wrong {
            errors.push(invalid(part, &format!("validating label {label:?}: {why}")));
        }
    }
    if !domain.contains('.') {
        let why = "should be a domain with at least two segments separated by dots";
        errors.push(invalid(domain, why));
    }
    if signer.len() > SIGNER_BYTES_MAX {
        errors.push(FieldError::too_long(at, SIGNER_BYTES_MAX));
    }
}

fn check_conditions(object: &Value, errors: &mut Errors) {
    let all = list(object, "/status/conditions");
    let mut seen = HashSet::new();
    for (n, one) in all.iter().enumerate() {
        let at = |field: &str| format!("status.conditions[{n}].{field}");
        let (kind, status) = (text(one, "/type"), text(one, "/status"));
        if kind.is_empty() {
            errors.push(FieldError::required(at("type"), ""));
        }
        let is_final = [APPROVED, DENIED, FAILED].contains(&kind);
        let supported = if is_final {
            &["True"][..]
        } else {
            &["False", "True", "Unknown"]
        };
        if status.is_empty() {
            errors.push(FieldError::required(at("status"), ""));
        } else {
            errors.check_supported(at("status"), status, supported);
        }

        let opposite = match kind {
            APPROVED => DENIED,
            DENIED => APPROVED,
            _ => "",
        };
        if !opposite.is_empty() && seen.contains(opposite) {
            let why = "Approved and Denied conditions are mutually exclusive";
            errors.push(FieldError::invalid(at("type"), &one["type"], why));
        }
        if !seen.insert(kind) {
            errors.push(FieldError::duplicate(at("type"), &one["type"]));
        }
    }
}

fn check_certificate(old: &Value, object: &Value, errors: &mut Errors) {
    let at = "status.certificate";
    let [before, after] = [old, object].map(|request| text(request, "/status/certificate"));
    if before == after {
        return;
    }
    if !before.is_empty() {
        let why = "updates may not modify existing certificate content";
        return errors.push(FieldError::forbidden(at, why));
    }
    let pem = STANDARD.decode(after).unwrap_or_default();
    let why = match certificates(&String::from_utf8_lossy(&pem)) {
        Ok(all) if !all.is_empty() => return,
        Ok(_) => "must contain at least one CERTIFICATE PEM block".to_owned(),
        Err(why) => why,
    };
    errors.push(FieldError::invalid(at, &"<certificate data>".into(), why));
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair};

    fn asked() -> Value {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let request = CertificateParams::default()
            .serialize_request(&key)
            .unwrap();
        let request = STANDARD.encode(request.pem().unwrap());
        json!({"metadata": {"name": "Any:name"}, "spec": {
            "request": request, "signerName": "example.com/signer", "usages": ["client auth"]}})
    }

    fn found(errors: Vec<FieldError>) -> String {
        let fields = errors.into_iter().map(|error| error.field);
        fields.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn requests_are_checked() {
        for (field, value, expected) in [
            ("username", json!("jo"), ""),
            ("request", json!("bm9uZQ=="), "spec.request"),
            ("usages", json!([]), "spec.usages"),
            (
                "usages",
                json!(["client auth", "client auth"]),
                "spec.usages[1]",
            ),
            ("usages", json!(["fishing"]), "spec.usages[0]"),
            ("signerName", json!(""), "spec.signerName"),
            (
                "signerName",
                json!(UNKNOWN_LEGACY_SIGNER),
                "spec.signerName",
            ),
            ("signerName", json!("example.com"), "spec.signerName"),
            ("signerName", json!("a.b/c/d"), "spec.signerName"),
            ("signerName", json!("local/x"), "spec.signerName"),
            ("signerName", json!("a.b/ns.name"), ""),
            ("expirationSeconds", json!(599), "spec.expirationSeconds"),
            ("expirationSeconds", json!(600), ""),
        ] {
            let mut object = asked();
            object["spec"][field] = value.clone();
            let errors = CertificateSigningRequest.validate(&object);
            assert_eq!(found(errors), expected, "{field}: {value}");
        }
    }

    #[test]
    fn subresources_change_only_their_fields() {
        let condition = |kind: &str| json!({"type": kind, "status": "True"});
        let with = |conditions: &[&str], certificate: &str| {
            let mut object = asked();
            let all: Vec<Value> = conditions.iter().map(|kind| condition(kind)).collect();
            object["status"] = json!({"conditions": all, "certificate": certificate});
            object
        };
        let (approval, status) = (Subresource::Approval, Subresource::Status);
        for (part, before, after, expected) in [
            (approval, with(&[], ""), with(&[APPROVED], ""), ""),
            (
                status,
                with(&[], ""),
                with(&[APPROVED], ""),
                "status.conditions",
            ),
            (
                approval,
                with(&[APPROVED], ""),
                with(&[], ""),
                "status.conditions",
            ),
            (
                status,
                with(&[APPROVED], ""),
                with(&[APPROVED, FAILED], ""),
                "",
            ),
            (
                approval,
                with(&[APPROVED], ""),
                with(&[APPROVED, DENIED], ""),
                "status.conditions[1].type",
            ),
            (
                approval,
                with(&[], ""),
                with(&["x", "x"], ""),
                "status.conditions[1].type",
            ),
            (
                status,
                with(&[], ""),
                with(&[], "bm9uZQ=="),
                "status.certificate",
            ),
            (
                status,
                with(&[], "eA=="),
                with(&[], ""),
                "status.certificate",
            ),
        ] {
            let errors =
                CertificateSigningRequest.validate_subresource_update(part, &before, &after);
            assert_eq!(found(errors), expected, "{after}");
        }
        let (before, mut after) = (with(&[], "eA=="), with(&[APPROVED], "eQ=="));
        CertificateSigningRequest.prepare_subresource_update(approval, &before, &mut after);
        assert_eq!(
            after["status"],
            json!({"conditions": [condition(APPROVED)], "certificate": "eA=="})
        );
    }
}
