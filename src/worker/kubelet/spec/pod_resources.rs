//! A pod's total requests and limits, and the limits of its cgroup.
//! <https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/>, and the kubelet's
//! `ResourceConfigForPod`.

use super::resources::{CPU_PERIOD_US, CPU_QUOTA_US_MIN, class, shares};
use crate::spec::containers;
use coracle_object::pod::{Amounts as _, containers_total};
use coracle_object::quantity::Quantity;
use coracle_runtime::cgroups::limits::{LimitValue, Limits};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use std::collections::{BTreeMap, BTreeSet};

/// By resource name: CPU in millicores, everything else in whole units.
pub type Amounts = BTreeMap<String, i64>;

/// Parses quantities. Invalid ones are skipped; the API has already validated them.
pub fn amounts(quantities: Option<&BTreeMap<String, Text>>) -> Amounts {
    let read = |(name, text): (&String, &Text)| {
        let quantity = Quantity::parse(&text.0).unwrap_or_default();
        let amount = if name == "cpu" {
            quantity.milli()
        } else {
            quantity.value()
        };
        (name.clone(), amount)
    };
    quantities.into_iter().flatten().map(read).collect()
}

/// Requests; a missing one defaults to the limit, as in the API.
pub fn requests_of(resources: Option<&ResourceRequirements>) -> Amounts {
    let mut all = limits_of(resources);
    all.extend(amounts(resources.and_then(|r| r.requests.as_ref())));
    all
}

pub fn limits_of(resources: Option<&ResourceRequirements>) -> Amounts {
    amounts(resources.and_then(|r| r.limits.as_ref()))
}

/// The pod's total requests, which the scheduler counts against a node.
pub fn pod_requests(pod: &Pod) -> Amounts {
    let mut all = total(pod, requests_of);
    all.add(&overhead(pod));
    all
}

/// The pod's total limits, for resources that all its containers limit.
pub fn pod_limits(pod: &Pod) -> Amounts {
    let mut all = total(pod, limits_of);
    let mut extra = overhead(pod);
    extra.retain(|name, _| all.contains_key(name));
    all.add(&extra);
    all
}

/// Overhead of the pod's runtime class.
fn overhead(pod: &Pod) -> Amounts {
    amounts(pod.spec.as_ref().and_then(|s| s.overhead.as_ref()))
}

/// The total of the containers. Pod-level values override it.
fn total(pod: &Pod, of: fn(Option<&ResourceRequirements>) -> Amounts) -> Amounts {
    let Some(spec) = &pod.spec else {
        return Amounts::new();
    };
    let init = spec.init_containers.as_deref().unwrap_or_default();
    let mut total = containers_total(init, &spec.containers, |container| {
        of(container.resources.as_ref())
    });
    total.extend(of(spec.resources.as_ref()));
    total
}

/// Limits of the pod's cgroup. `pids_max` is the node's limit per pod; `page_sizes` are the machine's huge pages, as
/// resource names.
pub fn pod_cgroup(
    pod: &Pod,
    pids_max: Option<i64>,
    page_sizes: impl Iterator<Item = impl AsRef<str>>,
) -> Limits {
    let (requests, limits) = (pod_requests(pod), pod_limits(pod));
    let of = |amounts: &Amounts, name: &str| amounts.get(name).copied().unwrap_or(0);
    let own = limits_of(pod.spec.as_ref().and_then(|s| s.resources.as_ref()));
    // The sum is a limit only if every container has one.
    let declared = |name: &str| {
        let limited = |(_, c): (bool, &Container)| of(&limits_of(c.resources.as_ref()), name) > 0;
        of(&own, name) > 0 || containers(pod).all(limited)
    };
    let best_effort = class(pod) == "BestEffort";
    let bound = |name: &str| {
        let amount = of(&limits, name);
        (!best_effort && amount > 0 && declared(name)).then_some(amount)
    };
    let cpu_milli = if best_effort { 0 } else { of(&requests, "cpu") };
    let mut pages: BTreeSet<String> = page_sizes.map(|name| name.as_ref().to_owned()).collect();
    let requested = requests.keys().filter(|name| page_size(name).is_some());
    pages.extend(requested.cloned());
    Limits {
        cpu_shares: Some(shares(cpu_milli)),
        cpu_quota_us: Some(bound("cpu").map(quota_us).into()),
        memory_bytes: Some(bound("memory").into()),
        // Only containers have a limit.
        swap_bytes: None,
        pids: Some(LimitValue::from(pids_max)),
        huge_pages: pages
            .iter()
            .filter_map(|name| Some((page_size(name)?, of(&requests, name))))
            .collect(),
    }
}

pub fn quota_us(cpu_milli: i64) -> i64 {
    (cpu_milli.saturating_mul(CPU_PERIOD_US) / 1000).max(CPU_QUOTA_US_MIN)
}

/// Converts `hugepages-2Mi` to `2MB`: the kernel's file names use decimal suffixes for binary sizes.
pub fn page_size(resource: &str) -> Option<String> {
    let size = resource.strip_prefix("hugepages-")?;
    let (number, unit) = size.split_at_checked(size.len().checked_sub(2)?)?;
    let letter = unit.strip_suffix('i')?;
    (!number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()))
        .then(|| format!("{number}{}B", letter.to_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"uid": "u"}, "spec": spec})).unwrap()
    }

    fn container(limits: Value, requests: Value) -> Value {
        json!({"name": "c", "resources": {"limits": limits, "requests": requests}})
    }

    #[test]
    fn init_containers_count_by_their_peak() {
        let pod = pod(json!({
            "initContainers": [
                {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}},
                {"name": "big", "resources": {"requests": {"cpu": "2"}}}],
            "containers": [{"name": "c", "resources": {"requests": {"cpu": "300m"}}}]}));
        assert_eq!(pod_requests(&pod)["cpu"], 2100);
    }

    #[test]
    fn cgroups_of_pods() {
        let none = json!({});
        let full = container(json!({"cpu": "100m", "memory": "64Mi"}), json!({}));
        let half = container(json!({"cpu": "200m"}), json!({"memory": "1Mi"}));
        for (spec, shares, quota, memory) in [
            (
                json!({"containers": [{"name": "c"}]}),
                2,
                LimitValue::Unlimited,
                LimitValue::Unlimited,
            ),
            (
                json!({"containers": [full, full]}),
                204,
                LimitValue::Value(20_000),
                LimitValue::Value(128 << 20),
            ),
            (
                json!({"containers": [full, half]}),
                307,
                LimitValue::Value(30_000),
                LimitValue::Unlimited,
            ),
            // The init container has no memory limit, so the pod has none.
            (
                json!({"initContainers": [half], "containers": [full]}),
                204,
                LimitValue::Value(20_000),
                LimitValue::Unlimited,
            ),
            (
                json!({"containers": [container(none.clone(), json!({"cpu": "1"}))]}),
                1024,
                LimitValue::Unlimited,
                LimitValue::Unlimited,
            ),
            // Pod-level values override the sum.
            (
                json!({"containers": [{"name": "c"}], "resources": {"limits": {"cpu": "1", "memory": "1Mi"}, "requests": {"cpu": "500m", "memory": "1Mi"}}}),
                512,
                LimitValue::Value(100_000),
                LimitValue::Value(1 << 20),
            ),
        ] {
            let cgroup = pod_cgroup(&pod(spec.clone()), Some(9), std::iter::empty::<&str>());
            assert_eq!(cgroup.cpu_shares, Some(shares), "{spec}");
            assert_eq!(cgroup.cpu_quota_us, Some(quota), "{spec}");
            assert_eq!(cgroup.memory_bytes, Some(memory), "{spec}");
            assert_eq!(cgroup.pids, Some(LimitValue::Value(9)));
        }
    }

    #[test]
    fn unrequested_huge_pages_are_limited_to_zero() {
        let limits = json!({"cpu": "1", "hugepages-2Mi": "4Mi"});
        let pod = pod(json!({"containers": [container(limits, json!({}))]}));
        let cgroup = pod_cgroup(&pod, None, ["hugepages-2Mi", "hugepages-1Gi"].into_iter());
        assert_eq!(
            cgroup.huge_pages,
            [("1GB".to_owned(), 0), ("2MB".to_owned(), 4 << 20)]
        );
        assert_eq!(cgroup.pids, Some(LimitValue::Unlimited));
        for (name, size) in [
            ("hugepages-64Ki", Some("64KB")),
            ("hugepages-2M", None),
            ("hugepages-", None),
            ("cpu", None),
        ] {
            assert_eq!(page_size(name).as_deref(), size, "{name}");
        }
    }
}
