//! Rules about pods that the API, scheduler, controllers, kubelet and command line must agree on.

use super::formatted_quantity::FormattedQuantity;
use super::json_fields::{Fields, at, list, map};
use super::quantity::Quantity;
use k8s_openapi::api::core::v1::Container;
use serde_json::Value;
use std::collections::BTreeMap;

/// Whether a pod in this phase has ended for good.
pub fn is_finished(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// The kind and name of the object that users know as a pod's workload: the Deployment instead of its ReplicaSet.
/// `template_hash` is the pod's label `pod-template-hash`, or empty.
pub fn workload<'a>(controller: (&'a str, &'a str), template_hash: &str) -> (&'a str, &'a str) {
    let (kind, name) = controller;
    let deployment = name
        .strip_suffix(template_hash)
        .and_then(|name| name.strip_suffix('-'));
    match deployment {
        Some(name) if kind == "ReplicaSet" && !template_hash.is_empty() => ("Deployment", name),
        _ => controller,
    }
}

/// A container in any of the object models.
pub trait ContainerSpec {
    fn restart_policy(&self) -> Option<&str>;

    /// Whether this init container keeps running beside the main containers.
    /// <https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/>
    fn is_sidecar(&self) -> bool {
        self.restart_policy() == Some("Always")
    }
}

impl ContainerSpec for Container {
    fn restart_policy(&self) -> Option<&str> {
        self.restart_policy.as_deref()
    }
}

impl ContainerSpec for Value {
    fn restart_policy(&self) -> Option<&str> {
        at(self, "/restartPolicy")?.as_str()
    }
}

/// Requests or limits of all resources.
pub trait Amounts: Default + Clone {
    fn add(&mut self, other: &Self);
    /// Raises each amount to that of `other`.
    fn raise_to(&mut self, other: &Self);
}

/// Amounts by resource name, such as `cpu`.
pub type ResourceAmounts = BTreeMap<String, FormattedQuantity>;

impl Amounts for ResourceAmounts {
    fn add(&mut self, other: &Self) {
        merge(self, other, FormattedQuantity::plus);
    }

    fn raise_to(&mut self, other: &Self) {
        merge(self, other, FormattedQuantity::max_of);
    }
}

impl Amounts for BTreeMap<String, i64> {
    fn add(&mut self, other: &Self) {
        merge(self, other, i64::saturating_add);
    }

    fn raise_to(&mut self, other: &Self) {
        merge(self, other, i64::max);
    }
}

fn merge<T: Copy + Default>(
    into: &mut BTreeMap<String, T>,
    other: &BTreeMap<String, T>,
    combine: fn(T, T) -> T,
) {
    for (name, amount) in other {
        let own = into.entry(name.clone()).or_default();
        *own = combine(*own, *amount);
    }
}

/// The peak of a pod's containers: main containers and sidecars together, or an init container with the sidecars that
/// start before it, whichever is more (upstream's `AggregateContainerRequests`).
pub fn containers_total<C: ContainerSpec, A: Amounts>(
    init_containers: &[C],
    containers: &[C],
    amounts: impl Fn(&C) -> A,
) -> A {
    let (mut total, mut sidecars, mut init_peak) = (A::default(), A::default(), A::default());
    for container in containers {
        total.add(&amounts(container));
    }
    for container in init_containers {
        if container.is_sidecar() {
            sidecars.add(&amounts(container));
        } else {
            let mut running = amounts(container);
            running.add(&sidecars);
            init_peak.raise_to(&running);
        }
    }
    total.add(&sidecars);
    total.raise_to(&init_peak);
    total
}

/// Parses a map of quantities, such as a quota's `hard`. Skips invalid ones.
pub fn parse_amounts(object: &Value, pointer: &str) -> ResourceAmounts {
    let parse = |value: &Value| FormattedQuantity::parse(value.as_str()?);
    map(object, pointer)
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), parse(value)?)))
        .collect()
}

/// [`containers_total`] of a pod's spec. `side` is `requests` or `limits`.
pub fn containers_resources(spec: &Value, side: &str) -> ResourceAmounts {
    let pointer = format!("/resources/{side}");
    containers_total(
        list(spec, "/initContainers"),
        list(spec, "/containers"),
        |container| parse_amounts(container, &pointer),
    )
}

/// The `requests` or `limits` of a pod: its own or else its containers', plus overhead (upstream's `PodRequests` and
/// `PodLimits`).
pub fn pod_resources(pod: &Value, side: &str) -> ResourceAmounts {
    let spec = pod.field("spec");
    let mut total = containers_resources(spec, side);
    total.extend(parse_amounts(spec, &format!("/resources/{side}")));
    let mut overhead = parse_amounts(spec, "/overhead");
    overhead.retain(|name, _| side == "requests" || total.contains_key(name));
    total.add(&overhead);
    total
}

/// One amount of [`pod_resources`].
pub fn pod_resource(pod: &Value, side: &str, resource: &str) -> Quantity {
    let amount = pod_resources(pod, side).remove(resource);
    amount.unwrap_or_default().quantity
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn requests_of_a_pod() {
        let cpu = |cores: &str| json!({"resources": {"requests": {"cpu": cores}}});
        let sidecar = |cores: &str| json!({"restartPolicy": "Always", "resources": {"requests": {"cpu": cores}}});
        for (spec, cores) in [
            (json!({"containers": [cpu("1"), cpu("2"), {}]}), 3),
            (
                json!({"initContainers": [cpu("5"), cpu("4")], "containers": [cpu("1")]}),
                5,
            ),
            (
                json!({"initContainers": [sidecar("30")], "containers": [cpu("30")]}),
                60,
            ),
            (
                json!({"initContainers": [sidecar("2"), cpu("5")], "containers": [cpu("1")]}),
                7,
            ),
            (
                json!({"initContainers": [cpu("5"), sidecar("2")], "containers": [cpu("1")]}),
                5,
            ),
            (
                json!({"containers": [cpu("1")], "overhead": {"cpu": "1"}}),
                2,
            ),
            (
                json!({"containers": [cpu("1")], "resources": {"requests": {"cpu": "4"}}, "overhead": {"cpu": "1"}}),
                5,
            ),
        ] {
            let pod = json!({"spec": spec});
            assert_eq!(
                pod_resource(&pod, "requests", "cpu").value(),
                cores,
                "{spec}"
            );
            // Overhead makes no limit where there is none.
            assert!(pod_resources(&pod, "limits").is_empty(), "{spec}");
        }
    }
}
