//! StorageVersionMigrations: requests to write all objects of a resource again, in the version that is stored today.

use super::errors::Errors;
use super::fields::set_or_remove;
use super::{FieldError, Strategy, metadata, status};
use coracle_object::json_fields::text;
use coracle_object::names;
use serde_json::{Value, json};

pub struct StorageVersionMigration;

impl Strategy for StorageVersionMigration {
    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        errors.check_required(
            "spec.resource.resource",
            text(object, "/spec/resource/resource"),
            names::check_label,
        );
        let group = text(object, "/spec/resource/group");
        if !group.is_empty() {
            errors.check_rule("spec.resource.group", group, names::check_subdomain);
        }
        errors.list
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        status::only_conditions(object)
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_fixed_spec(old, object)
    }
}
