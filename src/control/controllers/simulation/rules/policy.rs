//! Rules for disruption budgets, quotas and autoscalers.

use super::{has_unpullable_image, named};
use crate::cluster_state::{ClusterState, key};
use crate::owner_references;
use coracle_object::quota;
use serde_json::json;

pub fn budgeted(state: &ClusterState) -> Vec<String> {
    let violations = state.disruption_budgets.iter().filter_map(|budget| {
        let (namespace, _) = key(&budget.metadata);
        let selector = owner_references::selector(budget.spec.as_ref()?.selector.as_ref()?)?;
        let pods = state.pods.in_namespace(&namespace);
        let healthy =
            pods.filter(|p| p.is_ready() && !p.is_terminating() && selector.matches(p.labels()));
        let Some(status) = budget.status.as_ref() else {
            return Some(format!("{} says nothing", named(&budget.metadata)));
        };
        let mut conditions = status.conditions.iter().flatten();
        let is_right = if conditions.any(|c| c.reason == "SyncFailed") {
            status.disruptions_allowed == Some(0)
        } else {
            i32::try_from(healthy.count()).ok() == status.current_healthy
        };
        (!is_right).then(|| format!("{}: {status:?}", named(&budget.metadata)))
    });
    violations.collect()
}

pub fn counted(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    for one in state.quotas.iter() {
        let (namespace, _) = key(&one.metadata);
        let pods = state.pods.in_namespace(&namespace);
        let pods = pods.filter(|pod| !pod.is_finished()).count();
        let services = state.services.in_namespace(&namespace).count();
        let claims = state.claims.in_namespace(&namespace).count();
        let counts = state.graph.counts(&namespace);
        let maps = counts.get(&("", "configmaps")).copied().unwrap_or(0);
        let value = json!(one.as_ref());
        let (hard, used) = (
            coracle_object::pod::parse_amounts(&value, "/spec/hard"),
            coracle_object::pod::parse_amounts(&value, "/status/used"),
        );
        let says = quota::to_json(&used);
        for (name, count) in [
            ("pods", pods),
            ("services", services),
            ("persistentvolumeclaims", claims),
            ("count/configmaps", maps),
        ] {
            if hard.contains_key(name) && says[name].as_str() != Some(&count.to_string()) {
                violations.push(format!(
                    "{} of {count} {name} says {says}",
                    named(&one.metadata)
                ));
            }
        }
    }
    violations
}

/// The utilization is near the target, or the replicas are at their limit.
pub fn scaled(state: &ClusterState) -> Vec<String> {
    const GOAL: i128 = 50;
    const REQUEST: i128 = 100_000_000;
    let mut violations = Vec::new();
    for one in state.autoscalers.iter() {
        let (namespace, name) = key(&one.metadata);
        let target = (namespace.clone(), one.spec.scale_target_ref.name.clone());
        let found = match one.spec.scale_target_ref.kind.as_str() {
            "Deployment" => state
                .deployments
                .get(&target)
                .map(|d| (d.replicas, d.selector().unwrap())),
            _ => state
                .stateful_sets
                .get(&target)
                .map(|s| (s.spec.replicas, s.spec.selector.clone())),
        };
        let Some((replicas, selector)) = found else {
            continue;
        };
        let replicas = replicas.unwrap_or(1);
        if replicas == 0 {
            continue;
        }
        let (least, most) = (one.spec.min_replicas.unwrap_or(1), one.spec.max_replicas);
        if !(least..=most).contains(&replicas) {
            violations.push(format!("{name} is for {replicas}"));
            continue;
        }
        let Some(selector) = owner_references::selector(&selector) else {
            continue;
        };
        let pods = state.pods.in_namespace(&namespace);
        let pods: Vec<_> = pods.filter(|p| selector.matches(p.labels())).collect();
        let count = i128::try_from(pods.len()).unwrap_or(0);
        let is_plain = pods
            .iter()
            .all(|p| p.is_active() && p.is_ready() && !has_unpullable_image(p));
        if !is_plain || count != i128::from(replicas) {
            continue;
        }
        let used = pods.iter().filter_map(|pod| {
            let measured = state.usage.measured.pods.get(&key(&pod.metadata))?;
            measured.containers.get("c")?.get("cpu").copied()
        });
        let percent = used.sum::<i128>() * 100 / (count * REQUEST);
        // ⌈count · percent / goal⌉
        let desired = (count * percent + GOAL - 1) / GOAL;
        let desired = desired.clamp(least.into(), most.into());
        let is_near = (percent * 10 - GOAL * 10).abs() <= GOAL;
        if desired != count && !is_near {
            violations.push(format!(
                "{name} has {count} at {percent} %: {:?}",
                one.status
            ));
        }
    }
    violations
}
