//! `events.k8s.io/v1` Events: core/v1 Events with other field names.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/event-v1/>

use super::alternate_version::{AlternateVersion, rename_fields};
use super::errors::{Errors, IMMUTABLE};
use super::{FieldError, Strategy};
use coracle_object::json_fields::{Fields, integer, map, present, text};
use coracle_object::names;
use coracle_schema::ZERO_MICRO_TIME;
use serde_json::Value;

pub struct EventsK8sIo;

/// Its rules are stricter than those of core/v1. They see the stored version.
impl Strategy for EventsK8sIo {
    fn validate_create(&self, event: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        errors.check_optional(
            "metadata.name",
            event.field(["metadata", "name"]),
            names::check_subdomain,
        );
        validate_series(event, &mut errors);
        if is_unset(event, "/eventTime") {
            errors.push(FieldError::required("eventTime", ""));
        }
        let severity = text(event, "/type");
        if !matches!(severity, "Normal" | "Warning") {
            errors.push(FieldError::invalid(
                "type",
                &"".into(),
                format!("has invalid value: {severity}"),
            ));
        }
        for field in ["firstTimestamp", "lastTimestamp", "count", "source"] {
            if !event[field].is_null() && (field != "source" || !map(event, "/source").is_empty()) {
                errors.push(FieldError::invalid(field, &"".into(), "needs to be unset"));
            }
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, event: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        if old["series"] != event["series"] {
            validate_series(event, &mut errors);
        }
        let renamed = FIELD_NAMES.iter().map(|(stored, _)| *stored);
        for field in renamed.chain([
            "reason",
            "type",
            "eventTime",
            "action",
            "related",
            "reportingInstance",
        ]) {
            if old[field] != event[field] {
                errors.push(FieldError::invalid(field, &event[field], IMMUTABLE));
            }
        }
        errors.list
    }

    fn alternate_of(&self) -> Option<&'static AlternateVersion> {
        Some(&AlternateVersion {
            group: "",
            version: "v1",
            plural: "events",
            to_stored: |event| {
                let names: Vec<_> = FIELD_NAMES.iter().map(|(old, new)| (*new, *old)).collect();
                rename_fields(event, &names, "v1")
            },
            from_stored: |event| rename_fields(event, FIELD_NAMES, "events.k8s.io/v1"),
        })
    }
}

/// Decoding gives a required time its zero value.
fn is_unset(event: &Value, time: &str) -> bool {
    matches!(text(event, time), "" | ZERO_MICRO_TIME)
}

fn validate_series(event: &Value, errors: &mut Errors) {
    if !present(event, "/series") {
        return;
    }
    if integer(event, "/series/count") < 2 {
        errors.push(FieldError::invalid(
            "series.count",
            &"".into(),
            "should be at least 2",
        ));
    }
    if is_unset(event, "/series/lastObservedTime") {
        errors.push(FieldError::required("series.lastObservedTime", ""));
    }
}

/// Field names in core/v1 and in `events.k8s.io/v1`.
const FIELD_NAMES: &[(&str, &str)] = &[
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn converts_both_ways() {
        let core = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "a"}, "involvedObject": {"name": "p"},
            "message": "m", "source": {"component": "c"}, "count": 2, "series": {"count": 3}, "extra": 1});
        let view = EventsK8sIo.alternate_of().unwrap();
        let converted = (view.from_stored)(core.clone());
        assert_eq!(converted["apiVersion"], "events.k8s.io/v1");
        assert_eq!(
            (
                &converted["regarding"]["name"],
                &converted["note"],
                &converted["deprecatedCount"]
            ),
            (&json!("p"), &json!("m"), &json!(2))
        );
        assert!(converted.get("message").is_none());
        assert_eq!((view.to_stored)(converted), core);
        assert_eq!((view.to_stored)(json!(1)), json!(1));
    }
}
