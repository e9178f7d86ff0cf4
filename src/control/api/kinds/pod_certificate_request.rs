//! PodCertificateRequests: a kubelet asks a signer for the certificate of a pod's projected volume.
//! <https://kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests/#pod-certificate-requests>

use super::certificate_signing_request::check_signer;
use super::errors::Errors;
use super::fields::{set_default, set_or_remove};
use super::{FieldError, Strategy, Subresource, metadata, status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_mesh::identity::CertificateRequest;
use coracle_object::json_fields::{FieldsMut, integer, list, map, present, text};
use coracle_object::names;
use coracle_tls::certificate::certificates;
use serde_json::{Value, json};

const SECONDS_DEFAULT: i64 = 24 * 3600;
/// From an hour to 91 days.
const SECONDS: std::ops::RangeInclusive<i64> = 3600..=91 * 24 * 3600;
/// A refresh begins at least this long after the start of the validity, and before its end.
const REFRESH_MARGIN_SECONDS: i64 = 600;
const ENDS: [&str; 3] = ["Issued", "Denied", "Failed"];

pub struct PodCertificateRequest;

/// The fields that a request and a pod's projection share. `annotations` names the field with the user's.
pub fn validate_wishes(wishes: &Value, annotations: &str, at: &str, errors: &mut Errors) {
    check_signer(
        text(wishes, "/signerName"),
        &format!("{at}.signerName"),
        errors,
    );
    let seconds = integer(wishes, "/maxExpirationSeconds");
    if present(wishes, "/maxExpirationSeconds") && !SECONDS.contains(&seconds) {
        let (relation, bound) = if seconds < *SECONDS.start() {
            (">=", SECONDS.start())
        } else {
            ("<=", SECONDS.end())
        };
        // Conformance tests match this message.
        errors.push(FieldError::invalid(
            format!("{at}.maxExpirationSeconds"),
            &seconds.into(),
            format!("if provided, maxExpirationSeconds must be {relation} {bound}"),
        ));
    }
    for key in map(&wishes[annotations], "").keys() {
        let at = format!("{at}.{annotations}");
        errors.check_rule(&at, key, names::check_qualified);
        if !key.contains('/') {
            errors.push(FieldError::invalid(
                at,
                &key.as_str().into(),
                "must be a domain-prefixed key (such as \"acme.io/foo\")",
            ));
        }
    }
}

fn request(object: &Value) -> Result<CertificateRequest, String> {
    CertificateRequest::from_der(
        &STANDARD
            .decode(text(object, "/spec/stubPKCS10Request"))
            .unwrap_or_default(),
    )
}

fn end(object: &Value) -> Option<&str> {
    list(object, "/status/conditions")
        .iter()
        .map(|one| text(one, "/type"))
        .find(|name| ENDS.contains(name))
}

impl Strategy for PodCertificateRequest {
    fn default(&self, object: &mut Value) {
        set_default(
            object.field_mut("spec"),
            "maxExpirationSeconds",
            SECONDS_DEFAULT,
        );
    }

    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let spec = &object["spec"];
        validate_wishes(spec, "unverifiedUserAnnotations", "spec", &mut errors);
        for of in ["pod", "serviceAccount", "node"] {
            errors.check_required(
                format!("spec.{of}Name"),
                text(spec, &format!("/{of}Name")),
                names::check_subdomain,
            );
            errors.check_required(
                format!("spec.{of}UID"),
                text(spec, &format!("/{of}UID")),
                |_| Ok(()),
            );
        }
        if let Err(why) = request(object) {
            errors.push(FieldError::invalid_hidden("spec.stubPKCS10Request", &why));
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_fixed_spec(old, object)
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: status::only_conditions(object),
        };
        let conditions = list(object, "/status/conditions");
        errors.check_count("status.conditions", conditions.len(), 1);
        for (index, condition) in conditions.iter().enumerate() {
            errors.check_supported(
                format!("status.conditions[{index}].type"),
                text(condition, "/type"),
                &ENDS,
            );
            errors.check_supported(
                format!("status.conditions[{index}].status"),
                text(condition, "/status"),
                &["True"],
            );
        }
        if end(object) == Some("Issued") {
            validate_certificate(object, &mut errors);
        } else if map(object, "/status")
            .keys()
            .any(|field| field != "conditions")
        {
            errors.push(FieldError::invalid_hidden(
                "status",
                "only conditions may be set unless the certificate is issued",
            ));
        }
        errors.list
    }

    fn validate_subresource_update(
        &self,
        _: Subresource,
        old: &Value,
        object: &Value,
    ) -> Vec<FieldError> {
        let is_changed = end(old).is_some() && old["status"] != object["status"];
        let error = || {
            FieldError::invalid_hidden(
                "status",
                "immutable after PodCertificateRequest is issued, denied, or failed",
            )
        };
        is_changed.then(error).into_iter().collect()
    }
}

fn validate_certificate(object: &Value, errors: &mut Errors) {
    let chain = certificates(text(object, "/status/certificateChain")).unwrap_or_default();
    let validity = chain
        .first()
        .and_then(|leaf| request(object).ok()?.validity_of(leaf));
    let Some((start, end)) = validity else {
        return errors.push(FieldError::invalid_hidden(
            "status.certificateChain",
            "must begin with a certificate for the requested key",
        ));
    };
    if !(*SECONDS.start()..=integer(object, "/spec/maxExpirationSeconds")).contains(&(end - start))
    {
        errors.push(FieldError::invalid_hidden("status.certificateChain", "the certificate must be valid for at least an hour, and at most for spec.maxExpirationSeconds"));
    }
    for (field, allowed, detail) in [
        (
            "notBefore",
            start..=start,
            "must be the start of the certificate's validity",
        ),
        (
            "notAfter",
            end..=end,
            "must be the end of the certificate's validity",
        ),
        (
            "beginRefreshAt",
            start + REFRESH_MARGIN_SECONDS..=end - REFRESH_MARGIN_SECONDS,
            "must be at least 10 minutes after notBefore and before notAfter",
        ),
    ] {
        let time =
            coracle_object::time::unix_seconds(text(&object["status"], &format!("/{field}")));
        if !time.is_some_and(|time| allowed.contains(&time)) {
            errors.push(FieldError::invalid_hidden(
                format!("status.{field}"),
                detail,
            ));
        }
    }
}
