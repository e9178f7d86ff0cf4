//! Converts requests and limits to cgroup values, and computes the QoS class and OOM score.
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-qos/>

use super::pod_resources::{amounts, limits_of, page_size, quota_us, requests_of};
use crate::spec::containers;
use coracle_object::pod::ContainerSpec;
use coracle_runtime as runtime;
use coracle_runtime::cgroups::limits::Limits;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use std::collections::BTreeMap;

/// Priorities from here on are reserved for system pods (upstream's `SystemCriticalPriority`).
const PRIORITY_CRITICAL_MIN: i32 = 2_000_000_000;
/// Limits of cgroup v1's `cpu.shares`.
const SHARES_MIN: i64 = 2;
const SHARES_MAX: i64 = 262_144;
pub use coracle_runtime::cgroups::limits::CPU_PERIOD_US;
/// The kernel refuses quotas below 1 ms.
pub const CPU_QUOTA_US_MIN: i64 = 1_000;

/// A pod's QoS class. Pod-level resources, if set, decide alone.
pub fn qos_class(pod: &Pod) -> &'static str {
    let mut any = false;
    let mut guaranteed = true;
    let mut judge = |resources: Option<&ResourceRequirements>| {
        for resource in ["cpu", "memory"] {
            let of = |set| amounts(set).get(resource).copied().unwrap_or(0);
            let limit = of(resources.and_then(|r| r.limits.as_ref()));
            let request = of(resources.and_then(|r| r.requests.as_ref()));
            any |= limit > 0 || request > 0;
            guaranteed &= limit > 0 && (request == 0 || request == limit);
        }
    };
    match pod_level(pod) {
        Some(own) => judge(Some(own)),
        None => containers(pod).for_each(|(_, container)| judge(container.resources.as_ref())),
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

/// Pod-level requests and limits, if set.
fn pod_level(pod: &Pod) -> Option<&ResourceRequirements> {
    let own = pod.spec.as_ref()?.resources.as_ref()?;
    let is_set = |set: &Option<BTreeMap<String, _>>| set.as_ref().is_some_and(|s| !s.is_empty());
    (is_set(&own.limits) || is_set(&own.requests)).then_some(own)
}

/// Converts a CPU request to `cpu.shares`.
pub fn shares(cpu_milli: i64) -> u64 {
    (cpu_milli.saturating_mul(1024) / 1000)
        .clamp(SHARES_MIN, SHARES_MAX)
        .unsigned_abs()
}

/// The pod's cgroup path below the root.
pub fn cgroup(pod: &Pod) -> String {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    match class(pod) {
        "BestEffort" => format!("besteffort/pod{uid}"),
        "Burstable" => format!("burstable/pod{uid}"),
        _ => format!("pod{uid}"),
    }
}

pub fn class(pod: &Pod) -> &str {
    pod.status
        .as_ref()
        .and_then(|s| s.qos_class.as_deref())
        .unwrap_or_else(|| qos_class(pod))
}

/// Limits of one container; unset ones are bounded by the pod's cgroup.
pub fn container_resources(
    pod: &Pod,
    container: &Container,
    node_memory_bytes: i64,
) -> runtime::Resources {
    let of_pod = limits_of(pod_level(pod));
    let limits = limits_of(container.resources.as_ref());
    let requests = requests_of(container.resources.as_ref());
    let limit = |name: &str| {
        let own = limits.get(name).copied().filter(|amount| *amount > 0);
        own.or(of_pod.get(name).copied().filter(|amount| *amount > 0))
    };
    runtime::Resources {
        cpu_shares: shares(requests.get("cpu").copied().unwrap_or(0)),
        cpu_quota_us: limit("cpu").map(quota_us),
        cpu_period_us: CPU_PERIOD_US.unsigned_abs(),
        memory_limit_bytes: limit("memory"),
        // The pod's cgroup has the limit, like upstream's podPidsLimit.
        pids_max: None,
        oom_score_adj: oom_score_adj(pod, container, node_memory_bytes),
        huge_pages: limits
            .iter()
            .filter_map(|(name, bytes)| Some((page_size(name)?, *bytes)))
            .collect(),
    }
}

/// The limits to apply to a running container.
pub fn live_limits(resources: &runtime::Resources) -> Limits {
    Limits {
        cpu_shares: Some(resources.cpu_shares),
        cpu_quota_us: Some(resources.cpu_quota_us.into()),
        memory_bytes: Some(resources.memory_limit_bytes.into()),
        swap_bytes: None,
        pids: None,
        huge_pages: Vec::new(),
    }
}

/// Upstream's `GetContainerOOMScoreAdjust`: -997 for Guaranteed and node-critical pods, 1000 for BestEffort, 3 to 999
/// for Burstable, depending on the requested share of memory. A sidecar's score is at most that of the main container
/// with the smallest request.
fn oom_score_adj(pod: &Pod, container: &Container, node_memory_bytes: i64) -> i32 {
    let spec = pod.spec.as_ref();
    let is_vital =
        spec.is_some_and(|s| s.priority_class_name.as_deref() == Some("system-node-critical"));
    match class(pod) {
        _ if is_vital => -997,
        "Guaranteed" => -997,
        "BestEffort" => 1000,
        _ => {
            let memory = |c: &Container| {
                let all = requests_of(c.resources.as_ref());
                all.get("memory").copied().unwrap_or(0)
            };
            let score = |request: i64| {
                1000 - i128::from(request) * 1000 / i128::from(node_memory_bytes.max(1))
            };
            // Pod-level requests beyond the containers' sum are divided equally among them.
            let of_pod = requests_of(pod_level(pod)).get("memory").copied();
            let (mut count, mut sum) = (0_i64, 0_i64);
            for (init, c) in containers(pod).filter(|(init, c)| !init || c.is_sidecar()) {
                count += i64::from(!init || c.is_sidecar());
                sum = sum.saturating_add(memory(c));
            }
            let rest = of_pod.map_or(0, |all| all.saturating_sub(sum).max(0) / count.max(1));
            let mut adjusted = score(memory(container).saturating_add(rest));
            if container.is_sidecar() {
                let mains = containers(pod).filter(|(init, _)| !init);
                let least = mains.map(|(_, c)| memory(c)).min().unwrap_or(0);
                adjusted = adjusted.min(score(least.saturating_add(rest)));
            }
            i32::try_from(adjusted.clamp(3, 999)).unwrap_or(999)
        }
    }
}

/// True for pods that are never evicted or swapped: static pods, mirror pods and system-critical priorities.
pub fn is_critical(pod: &Pod) -> bool {
    let annotated = |key: &str| {
        pod.metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(key))
    };
    let is_static = annotated("kubernetes.io/config.mirror").is_some()
        || annotated("kubernetes.io/config.source").is_some_and(|source| source != "api");
    let priority = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.priority)
        .unwrap_or(0);
    is_static || priority >= PRIORITY_CRITICAL_MIN
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(resources: serde_json::Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "p", "uid": "u"},
            "spec": {"containers": [{"name": "c", "resources": resources}]}
        }))
        .unwrap()
    }

    #[test]
    fn classes_and_cgroups() {
        for (resources, class, path) in [
            (json!({}), "BestEffort", "besteffort/podu"),
            (
                json!({"requests": {"cpu": "100m"}}),
                "Burstable",
                "burstable/podu",
            ),
            (
                json!({"limits": {"cpu": "1", "memory": "64Mi"}}),
                "Guaranteed",
                "podu",
            ),
            (
                json!({"limits": {"cpu": "1", "memory": "64Mi"}, "requests": {"cpu": "1", "memory": "32Mi"}}),
                "Burstable",
                "burstable/podu",
            ),
        ] {
            let pod = pod(resources);
            assert_eq!(qos_class(&pod), class);
            assert_eq!(cgroup(&pod), path);
        }
    }

    #[test]
    fn cgroup_values() {
        let gib = 1_i64 << 30;
        for (resources, shares, quota, memory, oom) in [
            (json!({}), 2, None, None, 1000),
            (
                json!({"requests": {"cpu": "100m", "memory": "256Mi"}}),
                102,
                None,
                None,
                750,
            ),
            (
                json!({"limits": {"cpu": "250m", "memory": "64Mi"}}),
                256,
                Some(25_000),
                Some(64 << 20),
                -997,
            ),
            (json!({"limits": {"cpu": "1m"}}), 2, Some(1_000), None, 999),
            (json!({"requests": {"memory": "1Gi"}}), 2, None, None, 3),
        ] {
            let pod = pod(resources.clone());
            let container = &pod.spec.as_ref().unwrap().containers[0];
            let actual = container_resources(&pod, container, gib);
            assert_eq!(
                (
                    actual.cpu_shares,
                    actual.cpu_quota_us,
                    actual.memory_limit_bytes,
                    actual.oom_score_adj
                ),
                (shares, quota, memory, oom),
                "{resources}"
            );
        }
    }
}
