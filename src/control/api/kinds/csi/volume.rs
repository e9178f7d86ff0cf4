//! CSI volumes of pods and PersistentVolumes (upstream's `validateCSIVolumeSource`, `validateCSIPersistentVolumeSource`).

use super::validate_driver_name;
use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{present, text};
use coracle_object::names;
use serde_json::Value;

/// Secrets for the calls of a driver. Upstream does not check `nodeStageSecretRef`.
const SECRETS: [&str; 4] = [
    "controllerPublishSecretRef",
    "controllerExpandSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
];

pub fn validate_inline(source: &Value, at: &str, errors: &mut Errors) {
    validate_driver_name(text(source, "/driver"), format!("{at}.driver"), errors);
    if present(source, "/nodePublishSecretRef") {
        errors.check_required(
            format!("{at}.nodePublishSecretRef.name"),
            text(source, "/nodePublishSecretRef/name"),
            names::check_subdomain,
        );
    }
}

pub fn validate_persistent(source: &Value, at: &str, errors: &mut Errors) {
    validate_driver_name(text(source, "/driver"), format!("{at}.driver"), errors);
    if text(source, "/volumeHandle").is_empty() {
        errors.push(FieldError::required(format!("{at}.volumeHandle"), ""));
    }
    for secret in SECRETS
        .into_iter()
        .filter(|name| present(source, &format!("/{name}")))
    {
        errors.check_required(
            format!("{at}.{secret}.name"),
            text(&source[secret], "/name"),
            names::check_subdomain,
        );
        errors.check_required(
            format!("{at}.{secret}.namespace"),
            text(&source[secret], "/namespace"),
            names::check_label,
        );
    }
}
