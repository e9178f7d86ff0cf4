//! PodDisruptionBudgets, which preemption respects if possible.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/#poddisruptionbudget-is-supported-but-not-guaranteed>

use super::cluster::TrackedPod;
use super::pod_and_node_info::{PodKey, object_key};
use coracle_client::cache::ObjectCache;
use coracle_client::informer::Event;
use coracle_object::selector::LabelSelector;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone)]
struct Budget {
    /// `None` selects nothing.
    selector: Option<LabelSelector>,
    allowed: i64,
    /// Evicted pods that `allowed` already accounts for.
    disrupted: BTreeSet<String>,
}

/// All budgets in the cluster.
#[derive(Debug, Default)]
pub struct Budgets {
    all: ObjectCache<PodKey, Budget>,
}

impl Budgets {
    pub fn apply(&mut self, event: Event<PodDisruptionBudget>) {
        self.all
            .apply(event, object_key, |budget| Some(read(budget)));
    }

    /// For each pod, whether its eviction would violate a budget if the pods are evicted in this order.
    pub fn violations(&self, pods: &[Arc<TrackedPod>]) -> Vec<bool> {
        let mut left: BTreeMap<&PodKey, i64> = BTreeMap::new();
        let breaks = |tracked: &Arc<TrackedPod>| {
            let pod = &tracked.pod;
            let mut broken = false;
            for (key, budget) in self.all.objects() {
                let is_selected = key.0 == pod.namespace
                    && budget
                        .selector
                        .as_ref()
                        .is_some_and(|s| s.matches(&pod.labels));
                if is_selected && !budget.disrupted.contains(&pod.name) {
                    let left = left.entry(key).or_insert(budget.allowed);
                    *left -= 1;
                    broken |= *left < 0;
                }
            }
            broken
        };
        pods.iter().map(breaks).collect()
    }
}

fn read(budget: PodDisruptionBudget) -> Budget {
    let status = budget.status.unwrap_or_default();
    let selector = budget.spec.and_then(|spec| spec.selector);
    let read = |selector| {
        let value = serde_json::to_value(selector).ok()?;
        LabelSelector::from_json(&value).ok()
    };
    Budget {
        selector: selector.and_then(read),
        allowed: i64::from(status.disruptions_allowed.unwrap_or(0)),
        disrupted: status
            .disrupted_pods
            .unwrap_or_default()
            .into_keys()
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod_and_node_info::PodInfo;
    use crate::topology_counts::PodCounters;
    use serde_json::json;

    #[test]
    fn each_eviction_reduces_the_budget() {
        let mut budgets = Budgets::default();
        budgets.apply(Event::Applied(serde_json::from_value(json!({
            "metadata": {"namespace": "n", "name": "b"},
            "spec": {"selector": {"matchLabels": {"app": "db"}}},
            "status": {"disruptionsAllowed": 1, "disruptedPods": {"gone": "2026-01-01T00:00:00Z"},
                "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}
        })).unwrap()));
        let pod = |name: &str, namespace: &str, app: &str| {
            let pod = PodInfo {
                name: name.to_owned(),
                namespace: namespace.to_owned(),
                labels: Arc::new([("app".to_owned(), app.to_owned())].into()),
                ..PodInfo::default()
            };
            Arc::new(TrackedPod {
                pod: Arc::new(pod),
                counters: PodCounters::default(),
            })
        };
        let pods = [
            pod("web", "n", "web"),
            pod("gone", "n", "db"),
            pod("other", "m", "db"),
            pod("first", "n", "db"),
            pod("second", "n", "db"),
        ];
        let want = [false, false, false, false, true];
        assert_eq!(budgets.violations(&pods), want);
    }
}
