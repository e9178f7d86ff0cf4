//! Validates StatefulSets: update strategy, ordinals and volume claim templates.

use super::not_negative;
use crate::kinds::errors::Errors;
use crate::kinds::int_or_percent::{at_most_100_percent, count_or_percent, is_zero};
use crate::kinds::{FieldError, persistent_volume_claim};
use coracle_object::json_fields::{Fields, FieldsMut, list, present, text};
use coracle_object::names;
use serde_json::{Value, json};
use std::collections::HashSet;

pub fn validate(spec: &Value, errors: &mut Errors) {
    let policy = text(spec, "/podManagementPolicy");
    if !["OrderedReady", "Parallel"].contains(&policy) {
        let detail = "must be 'OrderedReady' or 'Parallel'";
        let field = "spec.podManagementPolicy";
        errors.push(FieldError::invalid(field, &policy.into(), detail));
    }
    validate_strategy(&spec["updateStrategy"], errors);
    let at = "spec.persistentVolumeClaimRetentionPolicy";
    for field in ["whenDeleted", "whenScaled"] {
        let policy = text(
            spec,
            &format!("/persistentVolumeClaimRetentionPolicy/{field}"),
        );
        errors.check_supported(format!("{at}.{field}"), policy, &["Delete", "Retain"]);
    }
    not_negative(&spec["ordinals"], "spec.ordinals.", &["start"], errors);
    // It becomes the subdomain of each pod.
    let service = text(spec, "/serviceName");
    if !service.is_empty() {
        errors.check_rule("spec.serviceName", service, names::check_label);
    }
    validate_claims(spec, errors);
}

fn validate_strategy(strategy: &Value, errors: &mut Errors) {
    let at = "spec.updateStrategy";
    let update = &strategy["rollingUpdate"];
    match text(strategy, "/type") {
        "OnDelete" => {
            if present(strategy, "/rollingUpdate") {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                let field = format!("{at}.rollingUpdate");
                errors.push(FieldError::invalid(field, update, detail));
            }
        }
        "RollingUpdate" => {
            let at = format!("{at}.rollingUpdate");
            not_negative(update, &format!("{at}."), &["partition"], errors);
            let unavailable = &update["maxUnavailable"];
            if !unavailable.is_null() {
                let field = format!("{at}.maxUnavailable");
                count_or_percent(unavailable, &field, errors);
                if is_zero(unavailable) {
                    errors.push(FieldError::invalid(&field, unavailable, "cannot be 0"));
                }
                at_most_100_percent(unavailable, &field, errors);
            }
        }
        _ => {
            let detail = "must be 'RollingUpdate' or 'OnDelete'";
            errors.push(FieldError::invalid(at, strategy, detail));
        }
    }
}

/// Validates claim templates. Upstream accepts invalid ones, and the controller then fails to create the claims.
fn validate_claims(spec: &Value, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (index, claim) in list(spec, "/volumeClaimTemplates").iter().enumerate() {
        let at = format!("spec.volumeClaimTemplates[{index}]");
        let name = text(claim, "/metadata/name");
        let field = format!("{at}.metadata.name");
        if name.is_empty() {
            errors.push(FieldError::required(field, ""));
        } else if !seen.insert(name) {
            errors.push(FieldError::duplicate(field, &name.into()));
        } else {
            // The pod gets a volume with this name.
            errors.check_rule(field, name, names::check_label);
        }
        let at = format!("{at}.spec");
        persistent_volume_claim::validate_spec(&claim["spec"], &at, errors);
    }
}

/// The pod template with volumes for the claims. A claim replaces a volume with the same name.
pub fn template_with_claims(spec: &Value) -> Value {
    let mut template = spec["template"].clone();
    // The controller replaces these.
    if let Some(pod) = template.get_mut("spec").and_then(Value::as_object_mut) {
        pod.retain(|field, _| field != "hostname" && field != "subdomain");
    }
    let claims = list(spec, "/volumeClaimTemplates");
    if claims.is_empty() || !template.field("spec").is_object() {
        return template;
    }
    let mut volumes = list(&template, "/spec/volumes").to_vec();
    for claim in claims {
        let name = text(claim, "/metadata/name");
        let volume = json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        match volumes.iter_mut().find(|other| other["name"] == name) {
            Some(other) => *other = volume,
            None => volumes.push(volume),
        }
    }
    template.set(["spec", "volumes"], volumes);
    template
}
