//! Evaluates all metrics of an autoscaler; the largest recommendation counts.

use super::replica_calculator::{
    self, MetricQuery, PodMetric, Recommendation, UsageTarget, ValueTarget,
};
use super::target::Scale;
use crate::cluster_state::custom_metrics::{CustomMetric, Values};
use crate::cluster_state::{ClusterState, PodView};
use coracle_object::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HPAScalingRules,
    HorizontalPodAutoscalerSpec, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
    ObjectMetricStatus, PodsMetricSource, PodsMetricStatus, ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource;
use std::sync::Arc;

/// Upstream's `--horizontal-pod-autoscaler-tolerance`.
const TOLERANCE: f64 = 0.1;
const NANO: f64 = 1e9;

#[derive(Debug, Default)]
pub struct MetricsResult {
    /// The number, and the metric that asks for it. `None`: no recommendation is possible.
    pub replicas: Option<(i32, String)>,
    pub statuses: Vec<MetricStatus>,
    /// Reason and message of the ScalingActive condition.
    pub condition: (String, String),
    /// The error about metrics that are not available.
    pub error: Option<String>,
}

/// `None`: a metric was not requested yet; the next measurement has it.
pub fn replicas(
    state: &ClusterState,
    namespace: &str,
    spec: &HorizontalPodAutoscalerSpec,
    scale: &Scale,
    now: Timestamp,
) -> Option<MetricsResult> {
    let metrics = spec.metrics.as_deref().unwrap_or_default();
    let known = &state.usage.measured.custom_metrics;
    let mut custom = metrics
        .iter()
        .filter_map(|metric| CustomMetric::of(namespace, metric));
    if custom.any(|metric| !known.contains_key(&metric)) {
        return None;
    }
    let pods = state.pods.selected(namespace, &scale.selector);
    let pods: Vec<Arc<PodView>> = pods.cloned().collect();
    let mut found = MetricsResult::default();
    let mut invalid: Vec<(String, String)> = Vec::new();
    let evaluation = Evaluation {
        state,
        namespace,
        pods: &pods,
        scale,
        tolerances: tolerances(spec),
        now,
    };
    for metric in metrics {
        match evaluation.evaluate(metric) {
            Ok((replicas, name, status)) => {
                found.statuses.push(status);
                if found
                    .replicas
                    .as_ref()
                    .is_none_or(|(most, _)| replicas > *most)
                {
                    found.replicas = Some((replicas, name));
                }
            }
            Err(why) => invalid.push(why),
        }
    }
    // An unavailable metric might need more replicas, so do not scale down without it.
    let shrinks = found
        .replicas
        .as_ref()
        .is_some_and(|(n, _)| *n < scale.replicas);
    if let Some((reason, first)) = invalid.first() {
        let (count, all) = (invalid.len(), metrics.len());
        let error =
            format!("invalid metrics ({count} invalid out of {all}), first error is: {first}");
        found.error = Some(error);
        if shrinks || found.replicas.is_none() {
            let message = format!("the HPA was unable to compute the replica count: {first}");
            found.condition = (reason.clone(), message);
            found.replicas = None;
            return Some(found);
        }
    }
    let name = found.replicas.as_ref().map_or("", |(_, name)| name);
    let message = format!("the HPA was able to successfully calculate a replica count from {name}");
    found.condition = ("ValidMetricFound".to_owned(), message);
    Some(found)
}

/// The replicas that a metric asks for, its name and its status.
type MetricResult = (i32, String, MetricStatus);

/// How far usage may be below and above the target without a change.
fn tolerances(spec: &HorizontalPodAutoscalerSpec) -> (f64, f64) {
    let tolerance = |rules: Option<&HPAScalingRules>| {
        let own = rules.and_then(|r| r.tolerance.as_ref());
        own.and_then(|t| Quantity::parse(&t.0).ok())
            .map_or(TOLERANCE, quantity_to_ratio)
    };
    let behavior = spec.behavior.as_ref();
    (
        tolerance(behavior.and_then(|b| b.scale_down.as_ref())),
        tolerance(behavior.and_then(|b| b.scale_up.as_ref())),
    )
}

/// The inputs that all metrics of an autoscaler share.
struct Evaluation<'a> {
    state: &'a ClusterState,
    namespace: &'a str,
    pods: &'a [Arc<PodView>],
    scale: &'a Scale,
    tolerances: (f64, f64),
    now: Timestamp,
}

impl Evaluation<'_> {
    /// An error has the reason of the condition and the message.
    fn evaluate(&self, metric: &MetricSpec) -> Result<MetricResult, (String, String)> {
        let result = match CustomMetric::of(self.namespace, metric) {
            Some(custom) => self.evaluate_custom(metric, &custom),
            None => self.evaluate_resource(metric),
        };
        result.map_err(|why| (format!("FailedGet{}Metric", metric.type_), why))
    }

    fn evaluate_resource(&self, metric: &MetricSpec) -> Result<MetricResult, String> {
        let (resource, container, target) = match (&metric.resource, &metric.container_resource) {
            (Some(source), _) => (&source.name, None, &source.target),
            (_, Some(source)) => (
                &source.name,
                Some(source.container.as_str()),
                &source.target,
            ),
            _ => return Err(format!("unknown metric source type {:?}", metric.type_)),
        };
        let question = self.question(
            PodMetric::Resource {
                name: resource,
                container,
            },
            goal(target)?,
        );
        let answer = replica_calculator::replicas(self.state, self.pods, &question);
        let kind = question.goal_name();
        let answer = answer.map_err(|why| format!("failed to get {resource} {kind}: {why}"))?;
        let name = match container {
            Some(container) => format!("{resource} container resource {kind} of {container}"),
            None => format!("{resource} resource {kind}"),
        };
        Ok((answer.replicas, name, status(metric, &answer)))
    }

    fn question<'q>(&self, metric: PodMetric<'q>, target: UsageTarget) -> MetricQuery<'q> {
        MetricQuery {
            metric,
            target,
            tolerances: self.tolerances,
            current: self.scale.replicas,
            now: self.now,
        }
    }

    fn evaluate_custom(
        &self,
        metric: &MetricSpec,
        custom: &CustomMetric,
    ) -> Result<MetricResult, String> {
        let known = self.state.usage.measured.custom_metrics.get(custom);
        let values = known.ok_or("the metric was not requested yet")?.as_ref();
        let values = values.map_err(|why| format!("unable to get {}: {why}", custom.description()));
        let answer = values.and_then(|values| match &metric.pods {
            Some(source) => self.evaluate_pods(metric, source, values),
            None => self.evaluate_value(metric, custom, values),
        });
        answer.map_err(|why| {
            let kind = metric.type_.to_lowercase();
            format!("failed to get {kind} metric value: {why}")
        })
    }

    /// For a metric with one value for each pod.
    fn evaluate_pods(
        &self,
        metric: &MetricSpec,
        source: &PodsMetricSource,
        values: &Values,
    ) -> Result<MetricResult, String> {
        let question = self.question(PodMetric::Values(values), goal(&source.target)?);
        let answer = replica_calculator::replicas(self.state, self.pods, &question)?;
        let name = format!("pods metric {}", source.metric.name);
        Ok((answer.replicas, name, status(metric, &answer)))
    }

    /// For a metric with one value for all pods: of another object, or from outside.
    fn evaluate_value(
        &self,
        metric: &MetricSpec,
        custom: &CustomMetric,
        values: &Values,
    ) -> Result<MetricResult, String> {
        let object = metric.object.as_ref();
        let external = metric.external.as_ref().map(|source| &source.target);
        let target = object.map(|source| &source.target).or(external);
        let goal = target.and_then(value_goal);
        let goal = goal.ok_or("neither a value target nor an average value target was set")?;
        let value = values.iter().map(|(_, value)| value);
        let value = value.fold(0_i128, |sum, value| sum.saturating_add(*value));
        let (pods, scale, tolerances) = (self.pods, self.scale, self.tolerances);
        let (replicas, shown) =
            replica_calculator::replicas_for_value(pods, scale, tolerances, value, &goal)?;
        let shown = Some(in_thousandths(shown));
        let mut current = MetricValueStatus::default();
        let name = match (goal, object) {
            (ValueTarget::Value(_), Some(source)) => {
                current.value = shown;
                format!("{} metric {}", source.described_object.kind, custom.name)
            }
            (ValueTarget::Value(_), None) => {
                current.value = shown;
                format!("external metric {}", custom.name)
            }
            // Upstream uses this name for objects, too.
            (ValueTarget::Average(_), _) => {
                current.average_value = shown;
                format!("external metric {}", custom.name)
            }
        };
        Ok((replicas, name, status_with(metric, &current)))
    }
}

#[allow(clippy::cast_precision_loss)]
fn quantity_to_ratio(quantity: Quantity) -> f64 {
    quantity.nano as f64 / NANO
}

fn goal(target: &MetricTarget) -> Result<UsageTarget, String> {
    if let Some(percent) = target.average_utilization {
        return Ok(UsageTarget::Utilization(percent));
    }
    let value = target.average_value.as_ref();
    let value = value.and_then(|v| Quantity::parse(&v.0).ok());
    let value = value.ok_or("invalid resource metric source: neither an average utilization nor an average value was set")?;
    Ok(UsageTarget::Average(value.nano))
}

impl MetricQuery<'_> {
    /// As named in conditions and events.
    fn goal_name(&self) -> &'static str {
        match self.target {
            UsageTarget::Utilization(_) => "utilization (percentage of request)",
            UsageTarget::Average(_) => "usage",
        }
    }
}

/// The target of a metric that has one value for all pods.
fn value_goal(target: &MetricTarget) -> Option<ValueTarget> {
    let nano = |quantity: &resource::Quantity| Some(Quantity::parse(&quantity.0).ok()?.nano);
    // Validation allows both for objects; the type decides.
    let value = target
        .value
        .as_ref()
        .filter(|_| target.type_ != "AverageValue");
    match value {
        Some(value) => nano(value).map(ValueTarget::Value),
        None => nano(target.average_value.as_ref()?).map(ValueTarget::Average),
    }
}

/// Rounded as upstream shows it.
fn in_thousandths(nano: i128) -> resource::Quantity {
    const MILLI: i128 = 1_000_000;
    let nano = nano - nano.rem_euclid(MILLI);
    resource::Quantity(Quantity { nano }.to_string())
}

fn status(metric: &MetricSpec, answer: &Recommendation) -> MetricStatus {
    let current = MetricValueStatus {
        average_utilization: answer.utilization,
        average_value: Some(in_thousandths(answer.average)),
        value: None,
    };
    status_with(metric, &current)
}

fn status_with(metric: &MetricSpec, current: &MetricValueStatus) -> MetricStatus {
    let current = || current.clone();
    let resource = metric.resource.as_ref().map(|source| ResourceMetricStatus {
        name: source.name.clone(),
        current: current(),
    });
    let container = metric.container_resource.as_ref();
    let container_resource = container.map(|source| ContainerResourceMetricStatus {
        name: source.name.clone(),
        container: source.container.clone(),
        current: current(),
    });
    let pods = metric.pods.as_ref().map(|source| PodsMetricStatus {
        metric: source.metric.clone(),
        current: current(),
    });
    let object = metric.object.as_ref().map(|source| ObjectMetricStatus {
        described_object: source.described_object.clone(),
        metric: source.metric.clone(),
        current: current(),
    });
    let external = metric.external.as_ref().map(|source| ExternalMetricStatus {
        metric: source.metric.clone(),
        current: current(),
    });
    MetricStatus {
        type_: metric.type_.clone(),
        resource,
        container_resource,
        pods,
        object,
        external,
    }
}
