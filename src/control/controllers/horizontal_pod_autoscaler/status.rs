//! The status of an autoscaler: its conditions, and when it needs to be written.

use crate::action::{Action, Target};
use crate::clock;
use coracle_object::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition as Condition,
    HorizontalPodAutoscalerStatus, MetricStatus, MetricValueStatus,
};
use serde_json::{Value, json};

/// Usage varies with every measurement, and nothing periodic may write to flash. So changes below this are not written:
/// percent of the value, or percentage points of utilization.
const MIN_CHANGE_PERCENT: i128 = 5;

/// Distinguishes a scale-down to 0 by the autoscaler from a pause (since Kubernetes 1.37).
/// <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/>
pub const SCALED_TO_ZERO: &str = "ScaledToZero";

pub struct Status<'a> {
    autoscaler: &'a HorizontalPodAutoscaler,
    was: HorizontalPodAutoscalerStatus,
    pub is: HorizontalPodAutoscalerStatus,
    now: Timestamp,
}

impl<'a> Status<'a> {
    pub fn new(autoscaler: &'a HorizontalPodAutoscaler, now: Timestamp) -> Status<'a> {
        let was = autoscaler.status.clone().unwrap_or_default();
        let mut is = was.clone();
        is.observed_generation = autoscaler.metadata.generation;
        Status {
            autoscaler,
            was,
            is,
            now,
        }
    }

    pub fn condition(&mut self, kind: &str, status: &str, reason: &str, message: &str) {
        let was = self.was.conditions.iter().flatten();
        let since = was
            .filter(|c| c.type_ == kind && c.status == status)
            .find_map(|c| c.last_transition_time.clone());
        let condition = Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(since.unwrap_or_else(|| clock::to_time(self.now))),
            observed_generation: None,
        };
        let conditions = self.is.conditions.get_or_insert_default();
        match conditions.iter_mut().find(|c| c.type_ == kind) {
            Some(old) => *old = condition,
            None => conditions.push(condition),
        }
    }

    pub fn is_scaled_to_zero(&self) -> bool {
        let mut was = self.was.conditions.iter().flatten();
        was.any(|c| c.type_ == SCALED_TO_ZERO && c.status == "True")
    }

    /// Whether the conditions have changed.
    pub fn has_changed(&self) -> bool {
        self.is.conditions != self.was.conditions
    }

    pub fn write(&self) -> Option<Action> {
        let mut is = self.is.clone();
        if are_similar(
            self.was.current_metrics.as_deref().unwrap_or_default(),
            is.current_metrics.as_deref().unwrap_or_default(),
        ) {
            is.current_metrics.clone_from(&self.was.current_metrics);
        }
        (is != self.was).then(|| Action::SetStatus {
            target: Target::of::<HorizontalPodAutoscaler>(&self.autoscaler.metadata),
            resource_version: self.autoscaler.metadata.resource_version.clone(),
            status: json!(is),
        })
    }
}

fn are_similar(was: &[MetricStatus], is: &[MetricStatus]) -> bool {
    was.len() == is.len() && was.iter().zip(is).all(|(a, b)| is_similar_metric(a, b))
}

fn is_similar_metric(was: &MetricStatus, is: &MetricStatus) -> bool {
    let (before, now) = (current_value(was), current_value(is));
    let are_similar = before
        .zip(now)
        .is_some_and(|(was, is)| is_similar_value(was, is));
    are_similar && without_value(was) == without_value(is)
}

fn current_value(status: &MetricStatus) -> Option<&MetricValueStatus> {
    let resource = status.resource.as_ref().map(|source| &source.current);
    let container = status.container_resource.as_ref();
    resource
        .or(container.map(|source| &source.current))
        .or(status.pods.as_ref().map(|source| &source.current))
        .or(status.object.as_ref().map(|source| &source.current))
        .or(status.external.as_ref().map(|source| &source.current))
}

/// The owner of the value.
fn without_value(status: &MetricStatus) -> Value {
    let mut status = json!(status);
    for source in status.as_object_mut().into_iter().flatten() {
        if let Some(source) = source.1.as_object_mut() {
            source.remove("current");
        }
    }
    status
}

fn is_similar_value(was: &MetricValueStatus, is: &MetricValueStatus) -> bool {
    match (was.average_utilization, is.average_utilization) {
        (Some(a), Some(b)) => i128::from(a.abs_diff(b)) < MIN_CHANGE_PERCENT,
        (None, None) => {
            let nano = |v: &MetricValueStatus| {
                let text = v.average_value.as_ref().or(v.value.as_ref())?;
                Quantity::parse(&text.0).ok().map(|q| q.nano)
            };
            match (nano(was), nano(is)) {
                (Some(a), Some(b)) => {
                    (a - b).abs().saturating_mul(100) < a.abs().saturating_mul(MIN_CHANGE_PERCENT)
                        || a == b
                }
                (a, b) => a == b,
            }
        }
        _ => false,
    }
}
