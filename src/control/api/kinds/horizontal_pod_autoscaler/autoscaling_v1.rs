//! Converts autoscalers to `autoscaling/v1`, which only supports CPU. As in upstream's conversion, annotations hold the
//! fields that v1 lacks.

use super::v1_metrics;
use crate::kinds::Strategy;
use crate::kinds::alternate_version::AlternateVersion;
use crate::kinds::fields::set_or_remove;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use serde_json::{Value, json};

pub struct AutoscalingV1;

/// Annotations and the v2 fields that they hold.
const ANNOTATION_FIELDS: [(&str, &str); 4] = [
    ("autoscaling.alpha.kubernetes.io/metrics", "/spec/metrics"),
    ("autoscaling.alpha.kubernetes.io/behavior", "/spec/behavior"),
    (
        "autoscaling.alpha.kubernetes.io/current-metrics",
        "/status/currentMetrics",
    ),
    (
        "autoscaling.alpha.kubernetes.io/conditions",
        "/status/conditions",
    ),
];
const TARGET: &str = "targetCPUUtilizationPercentage";
const CURRENT: &str = "currentCPUUtilizationPercentage";

impl Strategy for AutoscalingV1 {
    fn alternate_of(&self) -> Option<&'static AlternateVersion> {
        Some(&AlternateVersion {
            group: "autoscaling",
            version: "v2",
            plural: "horizontalpodautoscalers",
            to_stored,
            from_stored,
        })
    }
}

/// Whether the metric is CPU usage in percent of the requests, for which v1 has a field.
fn is_cpu_utilization(metric: &Value, key: &str) -> bool {
    text(metric, "/type") == "Resource"
        && text(metric, "/resource/name") == "cpu"
        && !metric
            .field(["resource", key, "averageUtilization"])
            .is_null()
}

fn strip_section(half: &str, pointer: &str) -> Option<(String, String)> {
    let rest = pointer.strip_prefix(&format!("/{half}/"))?;
    Some((half.to_owned(), rest.to_owned()))
}

fn split_pointer(pointer: &str) -> (String, String) {
    strip_section("spec", pointer)
        .or_else(|| strip_section("status", pointer))
        .unwrap_or_default()
}

fn from_stored(mut object: Value) -> Value {
    for (annotation, pointer) in ANNOTATION_FIELDS {
        let (half, field) = split_pointer(pointer);
        let Some(value) = object.pointer_mut(pointer).map(Value::take) else {
            continue;
        };
        set_or_remove(object.field_mut(half.as_str()), &field, Value::Null);
        let (key, short) = match field.as_str() {
            "metrics" => ("target", TARGET),
            "currentMetrics" => ("current", CURRENT),
            _ => ("", ""),
        };
        let mut carried = value;
        if let Some(metrics) = carried.as_array_mut().filter(|_| !key.is_empty())
            && let Some(at) = metrics
                .iter()
                .position(|metric| is_cpu_utilization(metric, key))
        {
            let metric = metrics.remove(at);
            let share = metric
                .field(["resource", key, "averageUtilization"])
                .clone();
            set_or_remove(object.field_mut(half.as_str()), short, share);
        }
        if !key.is_empty() {
            carried
                .as_array_mut()
                .into_iter()
                .flatten()
                .for_each(|metric| v1_metrics::from_v2(metric, key));
        }
        let empty = carried.is_null() || carried.as_array().is_some_and(Vec::is_empty);
        if !empty && object.field("metadata").is_object() {
            if !object.field(["metadata", "annotations"]).is_object() {
                object.set(["metadata", "annotations"], json!({}));
            }
            object.set(["metadata", "annotations", annotation], carried.to_string());
        }
    }
    if object.field("status").is_object() && object.field(["status", "currentReplicas"]).is_null() {
        object.set(["status", "currentReplicas"], 0);
    }
    set_or_remove(&mut object, "apiVersion", "autoscaling/v1".into());
    object
}

fn to_stored(mut object: Value) -> Value {
    for (annotation, pointer) in ANNOTATION_FIELDS {
        let (half, field) = split_pointer(pointer);
        let annotations = object
            .pointer_mut("/metadata/annotations")
            .and_then(Value::as_object_mut);
        let text = annotations.and_then(|annotations| annotations.shift_remove(annotation));
        // Invalid JSON is dropped, as in upstream's conversion.
        let carried = text
            .as_ref()
            .and_then(Value::as_str)
            .and_then(coracle_object::footprint::decode_embedded);
        if let Some(mut carried) = carried
            && object.field(half.as_str()).is_object()
        {
            for (list, key) in [("metrics", "target"), ("currentMetrics", "current")] {
                let metrics = carried.as_array_mut().filter(|_| field == list);
                metrics
                    .into_iter()
                    .flatten()
                    .for_each(|metric| v1_metrics::to_v2(metric, key));
            }
            set_or_remove(object.field_mut(half.as_str()), &field, carried);
        }
    }
    for (half, short, field, key) in [
        ("spec", TARGET, "metrics", "target"),
        ("status", CURRENT, "currentMetrics", "current"),
    ] {
        let Some(fields) = object.get_mut(half).filter(|fields| fields.is_object()) else {
            continue;
        };
        let share = fields.field_mut(short).take();
        set_or_remove(fields, short, Value::Null);
        if share.is_null() {
            continue;
        }
        let mut aim = json!({"averageUtilization": share});
        if key == "target" {
            aim.set("type", "Utilization");
        }
        let mut metrics = list(fields, &format!("/{field}")).to_vec();
        metrics.push(json!({"type": "Resource", "resource": {"name": "cpu", key: aim}}));
        set_or_remove(fields, field, metrics.into());
    }
    let empty = object
        .field(["metadata", "annotations"])
        .as_object()
        .is_some_and(serde_json::Map::is_empty);
    if empty {
        set_or_remove(object.field_mut("metadata"), "annotations", Value::Null);
    }
    set_or_remove(&mut object, "apiVersion", "autoscaling/v2".into());
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_both_ways() {
        let memory = json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}});
        let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"averageUtilization": 50, "type": "Utilization"}}});
        let stored = json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"},
            "spec": {"minReplicas": 1, "maxReplicas": 3, "metrics": [memory, cpu], "behavior": {"scaleUp": {"selectPolicy": "Max"}}},
            "status": {"desiredReplicas": 1, "currentReplicas": 1,
                "currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 7}}}]},
        });
        let converted = from_stored(stored.clone());
        assert_eq!(converted["apiVersion"], "autoscaling/v1");
        assert_eq!(
            (&converted["spec"][TARGET], &converted["status"][CURRENT]),
            (&json!(50), &json!(7))
        );
        assert!(
            converted["spec"].get("metrics").is_none()
                && converted["spec"].get("behavior").is_none()
        );
        assert_eq!(to_stored(converted), stored);
        for odd in [
            json!(1),
            json!({}),
            json!({"metadata": 1, "spec": 2, "status": [1]}),
        ] {
            let _ = (to_stored(odd.clone()), from_stored(odd));
        }
    }
}
