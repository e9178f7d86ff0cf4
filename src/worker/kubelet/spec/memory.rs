//! Decides how much a container may swap, and what the OOM killer ends: by Docker's rules for a Compose service, and by
//! the kubelet's for others. <https://kubernetes.io/docs/concepts/cluster-administration/swap-memory-management/>

use super::pod_resources::{limits_of, requests_of};
use super::resources::class;
use coracle_records::compose::ContainerOptions;
use coracle_runtime::MemoryPolicy;
use k8s_openapi::api::core::v1::{Container, Pod};

/// The node's memory and swap, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Capacity {
    pub memory: i64,
    pub swap: i64,
}

/// The kernel kills only the process that has run out of memory.
pub fn of_service(container: &Container, options: &ContainerOptions) -> MemoryPolicy {
    let limits = limits_of(container.resources.as_ref());
    let limit = limits.get("memory").copied().filter(|bytes| *bytes > 0);
    MemoryPolicy {
        swap_bytes: options.swap_bytes.or(limit).filter(|bytes| *bytes >= 0),
        is_oom_group: false,
    }
}

/// `LimitedSwap`: a container of a Burstable pod has the share of the swap that it requests of the memory.
pub fn with_limited_swap(pod: &Pod, container: &Container, node: Capacity) -> MemoryPolicy {
    let resources = container.resources.as_ref();
    let request = requests_of(resources).get("memory").copied().unwrap_or(0);
    let limit = limits_of(resources).get("memory").copied();
    if class(pod) != "Burstable" || limit == Some(request) || !(1..=node.memory).contains(&request)
    {
        return MemoryPolicy::default();
    }

    let share = i128::from(request) * i128::from(node.swap) / i128::from(node.memory);
    MemoryPolicy {
        swap_bytes: Some(i64::try_from(share).unwrap_or(node.swap)),
        ..MemoryPolicy::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn container(resources: &Value) -> Container {
        serde_json::from_value(json!({"name": "a", "resources": resources})).unwrap()
    }

    #[test]
    fn a_service_swaps_as_under_docker() {
        let limited = json!({"limits": {"memory": "100"}});
        for (resources, swap_bytes, expected) in [
            (&json!({}), None, None),
            (&limited, None, Some(100)),
            (&limited, Some(0), Some(0)),
            (&limited, Some(30), Some(30)),
            (&limited, Some(-1), None),
        ] {
            let options = ContainerOptions {
                swap_bytes,
                ..ContainerOptions::default()
            };
            let policy = of_service(&container(resources), &options);
            assert_eq!((policy.swap_bytes, policy.is_oom_group), (expected, false));
        }
    }

    #[test]
    fn only_a_burstable_request_gives_a_share_of_the_swap() {
        let node = Capacity {
            memory: 1000,
            swap: 500,
        };
        for (resources, expected) in [
            (json!({}), 0),
            (json!({"requests": {"cpu": "1"}}), 0),
            (json!({"requests": {"memory": "100"}}), 50),
            (
                json!({"requests": {"memory": "100"}, "limits": {"memory": "400"}}),
                50,
            ),
            (
                json!({"requests": {"memory": "100"}, "limits": {"memory": "100"}}),
                0,
            ),
            (json!({"requests": {"memory": "2000"}}), 0),
        ] {
            let container = container(&resources);
            let pod = serde_json::from_value(json!({"spec": {"containers": [container]}})).unwrap();
            let policy = with_limited_swap(&pod, &container, node);
            assert_eq!(
                (policy.swap_bytes, policy.is_oom_group),
                (Some(expected), true),
                "{resources}"
            );
        }
    }
}
