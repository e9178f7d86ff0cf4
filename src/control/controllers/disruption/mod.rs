//! PodDisruptionBudgets: calculates how many pods may be evicted now, for the eviction API.
//! <https://kubernetes.io/docs/concepts/workloads/pods/disruptions/>
//!
//! If the number of expected pods cannot be determined, no disruption is allowed. Pods without a controller count as
//! healthy pods, but not towards a percentage
//! (<https://kubernetes.io/docs/tasks/run-application/configure-pdb/#arbitrary-controllers-and-selectors>).

mod scale;
#[cfg(test)]
mod tests;

use super::action::{Action, Plan, Target};
use super::clock;
use super::cluster_state::{Change, ClusterState, Diff, Key, ObjectId, PodView, key};
use super::owner_references;
use super::runner::Controller;
use coracle_client::recorder::Kind;
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const ALLOWED: &str = "DisruptionAllowed";
/// Time after an eviction in which the pod's deletion must begin (upstream's `DeletionTimeout`).
const DELETION_SECONDS: i64 = 120;
/// Delay for changes, so that pods that change together are counted together.
const DEBOUNCE: Duration = Duration::from_millis(50);

pub struct Budgets;

impl Controller for Budgets {
    fn name(&self) -> &'static str {
        "controllermanager"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.disruption_budgets.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::DisruptionBudget(diff) => diff.key().into_iter().collect(),
            Change::Pod(diff) => budgets_for_pod(state, diff),
            other => match scale::namespace_of_scale_change(other) {
                Some(namespace) => budgets_in(state, &namespace),
                None => Vec::new(),
            },
        }
    }

    fn debounce(&self, _: &ClusterState, change: &Change) -> Duration {
        match change {
            Change::Pod(_) => DEBOUNCE,
            _ => Duration::ZERO,
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        match state.disruption_budgets.get(key) {
            Some(budget) if budget.metadata.deletion_timestamp.is_none() => {
                sync_budget(state, budget, now)
            }
            _ => Plan::default(),
        }
    }
}

fn budgets_in(state: &ClusterState, namespace: &str) -> Vec<Key> {
    let budgets = state.disruption_budgets.in_namespace(namespace);
    budgets.map(|budget| key(&budget.metadata)).collect()
}

fn budgets_for_pod(state: &ClusterState, diff: &Diff<PodView>) -> Vec<Key> {
    let relevant = |pod: &PodView| (pod.is_ready(), pod.is_terminating(), pod.labels().clone());
    if let (Some(old), Some(new)) = (&diff.old, &diff.new)
        && relevant(old) == relevant(new)
        && old.metadata.owner_references == new.metadata.owner_references
    {
        return Vec::new();
    }
    let Some(pod) = diff.latest() else {
        return Vec::new();
    };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let budgets = state.disruption_budgets.in_namespace(namespace);
    let pods = || [&diff.old, &diff.new].into_iter().flatten();
    budgets
        .filter(|budget| pods().any(|pod| selects(budget, pod)))
        .map(|budget| key(&budget.metadata))
        .collect()
}

/// An empty selector matches every pod; a missing selector matches none.
fn selects(budget: &PodDisruptionBudget, pod: &PodView) -> bool {
    let selector = budget.spec.as_ref().and_then(|s| s.selector.as_ref());
    selector
        .and_then(owner_references::selector)
        .is_some_and(|selector| selector.matches(pod.labels()))
}

fn sync_budget(state: &ClusterState, budget: &PodDisruptionBudget, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let target = Target::of::<PodDisruptionBudget>(&budget.metadata);
    let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
    let selector = budget.spec.as_ref().and_then(|s| s.selector.as_ref());
    let selector = selector.and_then(owner_references::selector);
    let pods = selector
        .iter()
        .flat_map(|selector| state.pods.selected(namespace, selector));
    let pods: Vec<Arc<PodView>> = pods.cloned().collect();
    let was = budget.status.clone().unwrap_or_default();
    let mut is = was.clone();
    is.observed_generation = budget.metadata.generation;
    let (status, reason, message) = match scale::expected_and_desired(state, budget, &pods) {
        Ok((expected, desired)) => {
            let disrupted = pending_evictions(&was, &pods, now, &target, &mut plan);
            let healthy = healthy(&pods, &disrupted);
            let allowed = if expected > 0 {
                (healthy - desired).max(0)
            } else {
                0
            };
            is.expected_pods = Some(expected);
            is.desired_healthy = Some(desired);
            is.current_healthy = Some(healthy);
            is.disruptions_allowed = Some(allowed);
            is.disrupted_pods = Some(disrupted).filter(|pods| !pods.is_empty());
            if allowed > 0 {
                ("True", "SufficientPods", String::new())
            } else {
                ("False", "InsufficientPods", String::new())
            }
        }
        Err(why) => {
            is.disruptions_allowed = Some(0);
            ("False", "SyncFailed", why)
        }
    };
    set_condition(&mut is, status, reason, &message, now);
    if is == was {
        return plan;
    }
    if reason == "SyncFailed" {
        let message = format!("Failed to calculate the number of expected pods: {message}");
        let reason = "CalculateExpectedPodCountFailed";
        plan.actions
            .push(Action::event(&target, Kind::Warning, reason, message));
    } else if pods.is_empty() {
        let message = "No matching pods found".to_owned();
        plan.actions
            .push(Action::event(&target, Kind::Normal, "NoPods", message));
    }
    plan.actions.push(Action::SetStatus {
        target,
        resource_version: budget.metadata.resource_version.clone(),
        status: json!(is),
    });
    plan
}

/// Evicted pods whose deletion has not begun yet, and the time of their eviction.
fn pending_evictions(
    was: &PodDisruptionBudgetStatus,
    pods: &[Arc<PodView>],
    now: Timestamp,
    target: &Target,
    plan: &mut Plan,
) -> BTreeMap<String, Time> {
    let mut pending = BTreeMap::new();
    for (name, since) in was.disrupted_pods.iter().flatten() {
        let pod = pods.iter().find(|p| p.metadata.name.as_ref() == Some(name));
        let Some(pod) = pod.filter(|pod| !pod.is_terminating()) else {
            continue;
        };
        let until = clock::after(since.0, DELETION_SECONDS);
        if until > now && !clock::is_ahead(since.0, now) {
            clock::requeue_at(plan, until, now);
            pending.insert(name.clone(), since.clone());
            continue;
        }
        let message = format!(
            "Pod was expected by PDB {}/{} to be deleted but it wasn't",
            target.namespace, target.name
        );
        let pod = Target::of::<PodView>(&pod.metadata);
        plan.actions
            .push(Action::event(&pod, Kind::Warning, "NotDeleted", message));
    }
    pending
}

fn healthy(pods: &[Arc<PodView>], disrupted: &BTreeMap<String, Time>) -> i32 {
    let counts = |pod: &&Arc<PodView>| {
        let name = pod.metadata.name.as_ref();
        !pod.is_terminating()
            && pod.is_ready()
            && name.is_none_or(|name| !disrupted.contains_key(name))
    };
    i32::try_from(pods.iter().filter(counts).count()).unwrap_or(i32::MAX)
}

fn set_condition(
    is: &mut PodDisruptionBudgetStatus,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) {
    let conditions = is.conditions.get_or_insert_default();
    let old = conditions.iter().position(|c| c.type_ == ALLOWED);
    let since = old
        .and_then(|index| conditions.get(index))
        .filter(|c| c.status == status)
        .map_or_else(|| clock::to_time(now), |c| c.last_transition_time.clone());
    let condition = Condition {
        type_: ALLOWED.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: is.observed_generation,
        last_transition_time: since,
    };
    match old.and_then(|index| conditions.get_mut(index)) {
        Some(old) => *old = condition,
        None => conditions.push(condition),
    }
}
