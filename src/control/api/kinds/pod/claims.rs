//! Validates a pod's ResourceClaims, and its containers' references to them.

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{list, present, text};
use coracle_object::names;
use serde_json::Value;
use std::collections::HashSet;

/// The scheduler searches for the devices of all claims of a pod together.
const CLAIMS_MAX: usize = 32;

pub fn validate(pod: &Value, errors: &mut Errors) {
    let claims = list(pod, "/spec/resourceClaims");
    errors.check_count("spec.resourceClaims", claims.len(), CLAIMS_MAX);
    errors.check_unique("spec.resourceClaims", claims, "name");
    if !claims.is_empty() && super::is_mirror(pod) {
        errors.push(FieldError::forbidden(
            "spec.resourceClaims",
            "static pods do not support ResourceClaims",
        ));
    }
    for (index, claim) in claims.iter().enumerate() {
        let at = format!("spec.resourceClaims[{index}]");
        errors.check_required(
            format!("{at}.name"),
            text(claim, "/name"),
            names::check_label,
        );
        if present(claim, "/resourceClaimName") == present(claim, "/resourceClaimTemplateName") {
            errors.push(FieldError::invalid(
                &at,
                claim,
                "must specify exactly one of `resourceClaimName` or `resourceClaimTemplateName`",
            ));
        }
        for field in ["resourceClaimName", "resourceClaimTemplateName"] {
            errors.check_optional(
                format!("{at}.{field}"),
                &claim[field],
                names::check_subdomain,
            );
        }
    }
    let known: HashSet<&str> = claims.iter().map(|claim| text(claim, "/name")).collect();
    for group in ["initContainers", "containers"] {
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            let (at, used) = (
                format!("spec.{group}[{index}].resources.claims"),
                list(container, "/resources/claims"),
            );
            errors.check_unique(&at, used, "");
            for (number, claim) in used.iter().enumerate() {
                if !known.contains(text(claim, "/name")) {
                    errors.push(FieldError::not_found(
                        format!("{at}[{number}]"),
                        &claim["name"],
                    ));
                }
                errors.check_optional(
                    format!("{at}[{number}].request"),
                    &claim["request"],
                    names::check_label,
                );
            }
        }
    }
}
