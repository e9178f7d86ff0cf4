//! VolumeAttributesClasses: settings of a volume that its storage driver can change while it is in use.
//! <https://kubernetes.io/docs/concepts/storage/volume-attributes-classes/>

use super::errors::Errors;
use super::{FieldError, Strategy, csi, metadata, storage_class};
use coracle_object::json_fields::{map, text};
use coracle_object::names;
use serde_json::Value;

pub struct VolumeAttributesClass;

impl Strategy for VolumeAttributesClass {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        csi::validate_driver_name(
            text(object, "/driverName"),
            "driverName".to_owned(),
            &mut errors,
        );
        if map(object, "/parameters").is_empty() {
            errors.push(FieldError::required(
                "parameters",
                "must contain at least one key/value pair",
            ));
        }
        storage_class::validate_parameters(object, &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        let changed = ["driverName", "parameters"]
            .into_iter()
            .filter(|field| old[field] != object[field]);
        errors.extend(changed.map(|field| {
            FieldError::forbidden(field, format!("updates to {field} are forbidden."))
        }));
        errors
    }
}
