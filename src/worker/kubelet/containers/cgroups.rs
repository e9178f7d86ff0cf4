//! The cgroups above containers: the root of all pods, the QoS classes, and each pod.
//!
//! Pod workers call this when a pod starts, ends or is resized. It writes limits, as granted, below the runtime's
//! cgroup root. All three levels are set after the sandbox is created and before the first container starts, because
//! the parent cgroups disappear with the last pod. It does not decide what a pod is granted.
//! <https://kubernetes.io/docs/tasks/administer-cluster/reserve-compute-resources/>,
//! <https://github.com/kubernetes/design-proposals-archive/blob/main/node/pod-resource-management.md>

use crate::host::settings::{Reserved, SwapBehavior};
use crate::host::usage::node;
use crate::inventory::Pods;
use crate::spec::pod_resources::{Amounts, pod_cgroup, pod_requests};
use crate::spec::resources::{
    cgroup, class, container_resources, is_critical, live_limits, shares,
};
use crate::spec::{ConfigError, NodeInfo, compose, containers, memory};
use coracle_runtime::MemoryPolicy;
use coracle_runtime::cgroups::limits::{
    LimitError, LimitValue, Limiter, Limits, MissingController,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;
use std::sync::Arc;

const BURSTABLE: &str = "burstable";
const BEST_EFFORT: &str = "besteffort";

pub struct Cgroups {
    limiter: Limiter,
    pods: Arc<Pods>,
    facts: NodeInfo,
    /// Limits of all pods together (upstream's enforceNodeAllocatable: pods).
    node_limits: Limits,
    /// Maximum processes and threads of one pod.
    pids_max: Option<i64>,
    pub swap_behavior: SwapBehavior,
    /// Serializes writes, so that an older sum never overwrites a newer one.
    write_lock: Mutex<()>,
}

/// Capacity minus reservations. Like upstream, hard eviction thresholds are not subtracted, so that eviction acts
/// before the cgroup limit.
pub fn node_limits(
    cpu_milli: i64,
    memory_bytes: i64,
    pids_max: Option<i64>,
    reserved: &Reserved,
) -> Limits {
    let left = |all: i64, reserved_part: i64| all.saturating_sub(reserved_part).max(0);
    let memory = left(memory_bytes, reserved.memory_bytes);
    Limits {
        cpu_shares: Some(shares(left(cpu_milli, reserved.cpu_milli))),
        memory_bytes: (memory > 0).then_some(LimitValue::Value(memory)),
        pids: pids_max.map(|all| LimitValue::Value(left(all, reserved.pids).max(1))),
        ..Limits::default()
    }
}

/// The cgroups directly below the root that together contain all containers, and no shim.
pub fn top_pod_cgroups(limiter: &Limiter) -> std::io::Result<Vec<String>> {
    let mut names = limiter.freezable_children()?;
    names.retain(|name| {
        [BURSTABLE, BEST_EFFORT].contains(&name.as_str()) || name.starts_with("pod")
    });
    Ok(names)
}

impl Cgroups {
    pub fn new(
        limiter: Limiter,
        pods: Arc<Pods>,
        facts: NodeInfo,
        node_limits: Limits,
        pids_max: Option<i64>,
        swap_behavior: SwapBehavior,
    ) -> Cgroups {
        if swap_behavior == SwapBehavior::LimitedSwap && !limiter.is_unified() {
            tracing::warn!("LimitedSwap needs cgroup v2, so pods get no swap on this host");
        }
        Cgroups {
            limiter,
            pods,
            facts,
            node_limits,
            pids_max,
            swap_behavior,
            write_lock: Mutex::default(),
        }
    }

    pub fn limits_of(&self, pod: &Pod) -> Limits {
        pod_cgroup(pod, self.pids_max, self.facts.huge_pages.keys())
    }

    pub fn memory_policy(
        &self,
        pod: &Pod,
        container: &Container,
    ) -> Result<MemoryPolicy, ConfigError> {
        if let Some(options) = compose::options(pod, &container.name)? {
            return Ok(memory::of_service(container, &options));
        }
        if self.swap_behavior == SwapBehavior::NoSwap
            || !self.limiter.is_unified()
            || is_critical(pod)
        {
            return Ok(MemoryPolicy::default());
        }

        // Swap may have been added since the node's start.
        let capacity = memory::Capacity {
            memory: self.facts.memory_capacity_bytes,
            swap: node::memory().swap_total.cast_signed(),
        };
        Ok(memory::with_limited_swap(pod, container, capacity))
    }

    /// Sets the limits of `pod`, as granted, and of its parent cgroups. The pod's cgroup must exist.
    pub async fn apply(self: &Arc<Self>, pod: &Pod) -> Result<(), LimitError> {
        let own = self.limits_of(pod);
        self.apply_with(pod, own).await
    }

    /// Like `apply`, with other limits for the pod itself.
    pub async fn apply_with(self: &Arc<Self>, pod: &Pod, own: Limits) -> Result<(), LimitError> {
        let (this, below) = (self.clone(), cgroup(pod));
        let mut sum = self.burstable_milli(pod.metadata.uid.as_deref().unwrap_or_default());
        if class(pod) == "Burstable" {
            sum = sum.saturating_add(cpu(&pod_requests(pod)));
        }
        blocking(move || {
            let _guard = this.write_lock.lock();
            this.limiter
                .set("", &this.node_limits, MissingController::Skip)?;
            this.share(sum)?;
            this.limiter.set(&below, &own, MissingController::Skip)
        })
        .await
    }

    /// Removes a finished pod's share from its QoS class.
    pub async fn release(self: &Arc<Self>, pod: &Pod) {
        if class(pod) != "Burstable" {
            return;
        }
        let sum = self.burstable_milli(pod.metadata.uid.as_deref().unwrap_or_default());
        let this = self.clone();
        let shared = blocking(move || {
            let _guard = this.write_lock.lock();
            this.share(sum)
        });
        if let Err(error) = shared.await {
            tracing::debug!(%error, "CPU shares of burstable pods not lowered; retrying when the next pod starts");
        }
    }

    fn share(&self, burstable_milli: i64) -> Result<(), LimitError> {
        for (class, milli) in [(BURSTABLE, burstable_milli), (BEST_EFFORT, 0)] {
            let limits = Limits {
                cpu_shares: Some(shares(milli)),
                ..Limits::default()
            };
            self.limiter.set(class, &limits, MissingController::Skip)?;
        }
        Ok(())
    }

    /// CPU requests of all burstable pods except `uid`, in millicores.
    fn burstable_milli(&self, uid: &str) -> i64 {
        let views = self.pods.views();
        let others = views.iter().filter(|view| {
            !view.is_finished
                && view.pod.metadata.uid.as_deref() != Some(uid)
                && class(&view.pod) == "Burstable"
        });
        others.fold(0, |sum: i64, view| sum.saturating_add(cpu(&view.requests)))
    }

    /// Changes the limits of a running container.
    pub async fn update_container(
        self: &Arc<Self>,
        pod: &Pod,
        container: &Container,
        id: &str,
    ) -> Result<(), UpdateError> {
        let resources = container_resources(pod, container, self.facts.memory_capacity_bytes);
        let (this, below) = (self.clone(), format!("{}/{id}", cgroup(pod)));
        if let (Some(bytes), Some(used)) = (
            resources.memory_limit_bytes,
            self.limiter.memory_usage(&below),
        ) && used > bytes
        {
            return Err(UpdateError::InUse {
                container: container.name.clone(),
                bytes,
                used,
            });
        }
        let limits = Limits {
            swap_bytes: Some(self.memory_policy(pod, container)?.swap_bytes.into()),
            ..live_limits(&resources)
        };
        Ok(blocking(move || this.limiter.set(&below, &limits, MissingController::Refuse)).await?)
    }
}

/// Why a container's limits were not changed.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// Upstream's message.
    #[error(
        "attempting to set container {container:?} memory limit ({bytes}) below current usage ({used})"
    )]
    InUse {
        container: String,
        bytes: i64,
        used: i64,
    },
    #[error(transparent)]
    Limit(#[from] LimitError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// The larger of two limits, for each resource.
pub fn max_limits(one: &Limits, other: &Limits) -> Limits {
    let bound = |a: Option<LimitValue>, b: Option<LimitValue>| match (a, b) {
        (Some(LimitValue::Value(a)), Some(LimitValue::Value(b))) => {
            Some(LimitValue::Value(a.max(b)))
        }
        (None, None) => None,
        _ => Some(LimitValue::Unlimited),
    };
    Limits {
        cpu_quota_us: bound(one.cpu_quota_us, other.cpu_quota_us),
        memory_bytes: bound(one.memory_bytes, other.memory_bytes),
        ..one.clone()
    }
}

fn cpu(requests: &Amounts) -> i64 {
    requests.get("cpu").copied().unwrap_or(0)
}

async fn blocking(
    work: impl FnOnce() -> Result<(), LimitError> + Send + 'static,
) -> Result<(), LimitError> {
    match coracle_containment::spawn_blocking(work).await {
        Ok(result) => result,
        // The task is only cancelled when the runtime shuts down.
        Err(_) => Ok(()),
    }
}

/// The containers of `pod` by name.
pub fn container<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    containers(pod).map(|(_, c)| c).find(|c| c.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_reduce_the_limits() {
        let reserved = Reserved {
            cpu_milli: 500,
            memory_bytes: 24,
            pids: 100,
            ..Reserved::default()
        };
        let limits = node_limits(2000, 1024, Some(32_768), &reserved);
        assert_eq!(limits.cpu_shares, Some(1536));
        assert_eq!(limits.memory_bytes, Some(LimitValue::Value(1000)));
        assert_eq!(limits.pids, Some(LimitValue::Value(32_668)));
        assert_eq!(node_limits(1, 24, None, &reserved).memory_bytes, None);
    }

    #[test]
    fn the_widest_of_two() {
        let of = |quota, memory| Limits {
            cpu_quota_us: Some(quota),
            memory_bytes: Some(memory),
            ..Limits::default()
        };
        let wide = max_limits(
            &of(LimitValue::Value(5), LimitValue::Value(1)),
            &of(LimitValue::Value(3), LimitValue::Unlimited),
        );
        assert_eq!(wide, of(LimitValue::Value(5), LimitValue::Unlimited));
    }
}
