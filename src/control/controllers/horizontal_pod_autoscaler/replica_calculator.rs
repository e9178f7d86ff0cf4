//! Calculates the number of replicas for one metric (upstream's `ReplicaCalculator`).

use super::target::Scale;
use crate::clock;
use crate::cluster_state::{ClusterState, PodView, key};
use coracle_object::pod::ContainerSpec;
use coracle_object::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A starting container may use more CPU than later (`--horizontal-pod-autoscaler-cpu-initialization-period`).
const START_SECONDS: i64 = 300;
/// A pod that became unready within this time after its start was never ready (`…-initial-readiness-delay`).
const FIRST_READY_SECONDS: i64 = 30;

pub enum UsageTarget {
    /// Percent of the request.
    Utilization(i32),
    /// Average per pod, in billionths of the unit.
    Average(i128),
}

/// The known facts about each pod.
pub enum PodMetric<'a> {
    /// How much it uses of a resource. Without a container: the sum of all containers.
    Resource {
        name: &'a str,
        container: Option<&'a str>,
    },
    /// Values of another metric, by the pod's name.
    Values(&'a [(String, i128)]),
}

pub struct MetricQuery<'a> {
    pub metric: PodMetric<'a>,
    pub target: UsageTarget,
    /// Relative deviation from the target that is ignored: downwards and upwards.
    pub tolerances: (f64, f64),
    pub current: i32,
    pub now: Timestamp,
}

#[derive(Debug, PartialEq)]
pub struct Recommendation {
    pub replicas: i32,
    pub utilization: Option<i32>,
    /// Average per pod, in billionths of the unit.
    pub average: i128,
}

#[derive(Default)]
struct PodGroups {
    ready: usize,
    unready: Vec<String>,
    missing: Vec<String>,
    /// Usage by pod name.
    used: BTreeMap<String, i128>,
}

pub fn replicas(
    state: &ClusterState,
    pods: &[Arc<PodView>],
    question: &MetricQuery<'_>,
) -> Result<Recommendation, String> {
    if pods.is_empty() {
        return Err("no pods returned by selector while calculating replica count".to_owned());
    }
    let groups = group(state, pods, question);
    if groups.used.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
    }
    let requests = match question.target {
        UsageTarget::Utilization(_) => requests(pods, question)?,
        UsageTarget::Average(_) => BTreeMap::new(),
    };
    let (ratio, utilization, average) = ratio(&groups.used, &requests, &question.target)?;
    let replicas = decide(question, &groups, &requests, ratio)?;
    Ok(Recommendation {
        replicas,
        utilization,
        average,
    })
}

/// The target of a metric with one value for all pods, in billionths of the unit.
pub enum ValueTarget {
    /// The value itself.
    Value(i128),
    /// The value divided by the number of pods.
    Average(i128),
}

/// The replicas for a metric of another object or from outside, and the value to report.
#[allow(clippy::cast_precision_loss)]
pub fn replicas_for_value(
    pods: &[Arc<PodView>],
    scale: &Scale,
    tolerances: (f64, f64),
    value: i128,
    target: &ValueTarget,
) -> Result<(i32, i128), String> {
    match *target {
        ValueTarget::Value(target) => {
            let ratio = value as f64 / target.max(1) as f64;
            if scale.replicas == 0 {
                return Ok((scaled_pods(ratio, 1), value));
            }
            if is_within(tolerances, ratio) {
                return Ok((scale.replicas, value));
            }
            if pods.is_empty() {
                let why = "no pods returned by selector while calculating replica count";
                return Err(format!("unable to calculate ready pods: {why}"));
            }
            let is_ready = |pod: &&Arc<PodView>| {
                let ready = pod.condition("Ready");
                pod.phase() == "Running" && ready.is_some_and(|ready| &*ready.status == "True")
            };
            let ready = pods.iter().filter(is_ready).count();
            Ok((scaled_pods(ratio, ready), value))
        }
        ValueTarget::Average(target) => {
            let (pods, target) = (scale.status_replicas, target.max(1) as f64);
            let ratio = value as f64 / (target * f64::from(pods));
            let average = value.checked_div(pods.into()).unwrap_or_default();
            let replicas = if is_within(tolerances, ratio) {
                pods
            } else {
                scaled_pods(value as f64 / target, 1)
            };
            Ok((replicas, average))
        }
    }
}

fn decide(
    question: &MetricQuery<'_>,
    groups: &PodGroups,
    requests: &BTreeMap<String, i128>,
    first: f64,
) -> Result<i32, String> {
    let current = question.current;
    let with_unready = !groups.unready.is_empty() && first > 1.0;
    if !with_unready && groups.missing.is_empty() {
        if is_within_tolerance(question, first) {
            return Ok(current);
        }
        return Ok(scaled_pods(first, groups.ready));
    }
    let mut used = groups.used.clone();
    // For pods without metrics, assume usage that reduces the change.
    for name in &groups.missing {
        let request = requests.get(name).copied().unwrap_or_default();
        let guess = match (first.total_cmp(&1.0), &question.target) {
            (Ordering::Equal, _) => continue,
            (Ordering::Greater, _) => 0,
            (Ordering::Less, UsageTarget::Utilization(target)) => {
                request.saturating_mul((*target).max(100).into()) / 100
            }
            (Ordering::Less, UsageTarget::Average(target)) => *target,
        };
        used.insert(name.clone(), guess);
    }
    if with_unready {
        used.extend(groups.unready.iter().map(|name| (name.clone(), 0)));
    }
    let (second, ..) = ratio(&used, requests, &question.target)?;
    let turned = (first < 1.0 && second > 1.0) || (first > 1.0 && second < 1.0);
    if is_within_tolerance(question, second) || turned {
        return Ok(current);
    }
    let replicas = scaled_pods(second, used.len());
    let against = (second < 1.0 && replicas > current) || (second > 1.0 && replicas < current);
    Ok(if against { current } else { replicas })
}

fn is_within_tolerance(question: &MetricQuery<'_>, ratio: f64) -> bool {
    is_within(question.tolerances, ratio)
}

/// `tolerances`: how far the ratio may be below and above 1.
fn is_within((down, up): (f64, f64), ratio: f64) -> bool {
    (1.0 - down..=1.0 + up).contains(&ratio)
}

/// ⌈ratio · pods⌉
#[allow(clippy::cast_possible_truncation, clippy::cast_precision_loss)]
fn scaled_pods(ratio: f64, pods: usize) -> i32 {
    // The cast saturates.
    (ratio * pods as f64).ceil() as i32
}

fn group(state: &ClusterState, pods: &[Arc<PodView>], question: &MetricQuery<'_>) -> PodGroups {
    let mut groups = PodGroups::default();
    for pod in pods {
        if pod.is_terminating() || pod.phase() == "Failed" {
            continue;
        }
        let name = pod.metadata.name.clone().unwrap_or_default();
        if pod.phase() == "Pending" {
            groups.unready.push(name);
            continue;
        }
        let Some((used, is_representative)) = usage(state, pod, question) else {
            groups.missing.push(name);
            continue;
        };
        if !is_representative {
            groups.unready.push(name);
            continue;
        }
        groups.ready += 1;
        groups.used.insert(name, used);
    }
    groups
}

/// The pod's value, and whether it is representative.
fn usage(state: &ClusterState, pod: &PodView, question: &MetricQuery<'_>) -> Option<(i128, bool)> {
    let (resource, container) = match question.metric {
        PodMetric::Resource { name, container } => (name, container),
        PodMetric::Values(values) => {
            let mut values = values.iter();
            let name = pod.metadata.name.as_deref();
            let value = values.find(|(of, _)| Some(of.as_str()) == name)?;
            return Some((value.1, true));
        }
    };
    let measured = state.usage.measured.pods.get(&key(&pod.metadata))?;
    let of_container = |usage: &BTreeMap<String, i128>| usage.get(resource).copied();
    let used = match container {
        Some(container) => of_container(measured.containers.get(container)?),
        None => measured.containers.values().map(of_container).sum(),
    };
    let is_representative =
        resource != "cpu" || is_representative(pod, measured.at, measured.window, question.now);
    Some((used?, is_representative))
}

/// Whether the pod's CPU usage is representative: it is not just starting.
fn is_representative(
    pod: &PodView,
    measured: Timestamp,
    window: SignedDuration,
    now: Timestamp,
) -> bool {
    let ready = pod.condition("Ready");
    let since = ready.and_then(|c| c.last_transition_time.as_ref());
    let (Some(ready), Some(since), Some(start)) = (ready, since, &pod.status.start_time) else {
        return false;
    };
    let is_down = &*ready.status == "False";
    if clock::after(start.0, START_SECONDS) > now {
        let window_end = since.0.saturating_add(window).unwrap_or(Timestamp::MAX);
        !is_down && measured >= window_end
    } else {
        !(is_down && clock::after(start.0, FIRST_READY_SECONDS) > since.0)
    }
}

fn requests(
    pods: &[Arc<PodView>],
    question: &MetricQuery<'_>,
) -> Result<BTreeMap<String, i128>, String> {
    let PodMetric::Resource {
        name: resource,
        container: only,
    } = question.metric
    else {
        return Ok(BTreeMap::new());
    };
    let mut requests = BTreeMap::new();
    for pod in pods {
        let name = pod.metadata.name.clone().unwrap_or_default();
        let sidecars = pod.spec.init_containers.iter();
        let sidecars = sidecars.filter(|c| c.is_sidecar());
        let containers = pod.spec.containers.iter().chain(sidecars);
        let mut sum = 0_i128;
        for container in containers.filter(|c| only.is_none_or(|n| n == c.name)) {
            let request = container.resources.requests.get(resource);
            let request = request.and_then(|r| Quantity::parse(r).ok());
            let Some(request) = request else {
                return Err(format!(
                    "missing request for {resource} in container {} of Pod {name}",
                    container.name
                ));
            };
            sum = sum.saturating_add(request.nano);
        }
        requests.insert(name, sum);
    }
    Ok(requests)
}

/// Usage relative to the target, utilization in percent, and average per pod.
#[allow(clippy::cast_precision_loss)]
fn ratio(
    used: &BTreeMap<String, i128>,
    requests: &BTreeMap<String, i128>,
    target: &UsageTarget,
) -> Result<(f64, Option<i32>, i128), String> {
    let sum: i128 = used.values().sum();
    let pods = i128::try_from(used.len()).unwrap_or(i128::MAX).max(1);
    let average = sum / pods;
    match target {
        UsageTarget::Utilization(target) => {
            let requested: i128 = used.keys().filter_map(|name| requests.get(name)).sum();
            if requested <= 0 {
                return Err("no metrics returned matched known pods".to_owned());
            }
            let percent = i32::try_from(sum.saturating_mul(100) / requested).unwrap_or(i32::MAX);
            let ratio = f64::from(percent) / f64::from((*target).max(1));
            Ok((ratio, Some(percent), average))
        }
        UsageTarget::Average(target) => {
            Ok((average as f64 / (*target).max(1) as f64, None, average))
        }
    }
}
