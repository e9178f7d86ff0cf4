//! Events (core/v1).

use super::errors::Errors;
use super::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{present, text};
use coracle_object::names;
use serde_json::Value;

/// Namespace for events about cluster-scoped objects.
const DEFAULT_NAMESPACE: &str = "default";

const WORD_BYTES_MAX: usize = 128;
const MESSAGE_BYTES_MAX: usize = 1024;

pub struct Event;

impl Strategy for Event {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_path_segment),
        };
        let namespace = text(object, "/metadata/namespace");
        let about = text(object, "/involvedObject/namespace");
        // Events with this field follow the newer rules.
        let has_event_time = present(object, "/eventTime");
        let fits = match about {
            "" => namespace == DEFAULT_NAMESPACE || has_event_time && namespace == "kube-system",
            _ => about == namespace || has_event_time,
        };
        if !fits {
            errors.push(FieldError::invalid(
                "involvedObject.namespace",
                &about.into(),
                "does not match event.namespace",
            ));
        }
        if has_event_time {
            errors.check_required(
                "reportingController",
                text(object, "/reportingComponent"),
                names::check_qualified,
            );
            for (field, bytes_max) in [
                ("reportingInstance", WORD_BYTES_MAX),
                ("action", WORD_BYTES_MAX),
                ("reason", WORD_BYTES_MAX),
                ("message", MESSAGE_BYTES_MAX),
            ] {
                let length = text(&object[field], "").len();
                if length == 0 && field != "message" {
                    errors.push(FieldError::required(field, ""));
                } else if length > bytes_max {
                    errors.push(FieldError::invalid(
                        field,
                        &"".into(),
                        format!("can have at most {bytes_max} characters"),
                    ));
                }
            }
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}
