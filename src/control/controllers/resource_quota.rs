//! Recounts what a namespace uses, for the status of its ResourceQuotas. Admission adds new objects itself; deletions
//! are only counted here.
//! <https://kubernetes.io/docs/concepts/policy/resource-quotas/>

use super::action::{Action, Plan, Target};
use super::clock;
use super::cluster_state::{
    Change, ClusterState, ContainerView, Diff, Key, ObjectId, PodView, key,
};
use super::runner::Controller;
use coracle_object::formatted_quantity::FormattedQuantity;
use coracle_object::pod::{ResourceAmounts, parse_amounts};
use coracle_object::quota;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ResourceQuota;
use serde_json::{Value, json};
use std::time::Duration;

/// Delay for changes, so that several are counted together.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Delay before a changed status is checked. Admission counts a new object before it is stored, and an immediate
/// recount would undo that.
const STATUS_CHECK_DELAY: Duration = Duration::from_secs(30);
/// Kinds whose usage depends on their fields, not only on their number.
const COUNTED_BY_FIELDS: [(&str, &str); 3] = [
    ("", "persistentvolumeclaims"),
    ("", "pods"),
    ("", "services"),
];

pub struct Quotas;

impl Controller for Quotas {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.quotas.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Quota(diff) => diff.key().into_iter().collect(),
            Change::ObjectCount(namespace) => quotas_in(state, namespace),
            Change::Pod(diff) => {
                if usage_changed(diff) {
                    quotas_for(state, diff.key())
                } else {
                    Vec::new()
                }
            }
            Change::Service(diff) => quotas_for(state, diff.key()),
            Change::Claim(diff) => quotas_for(state, diff.key()),
            _ => Vec::new(),
        }
    }

    fn debounce(&self, _: &ClusterState, change: &Change) -> Duration {
        match change {
            Change::Quota(diff) if is_status_change(diff) => STATUS_CHECK_DELAY,
            Change::Quota(_) => Duration::ZERO,
            _ => DEBOUNCE,
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        match state.quotas.get(key) {
            Some(quota) if quota.metadata.deletion_timestamp.is_none() => count(state, quota, now),
            _ => Plan::default(),
        }
    }
}

fn quotas_in(state: &ClusterState, namespace: &str) -> Vec<Key> {
    let quotas = state.quotas.in_namespace(namespace);
    quotas.map(|quota| key(&quota.metadata)).collect()
}

fn quotas_for(state: &ClusterState, object: Option<Key>) -> Vec<Key> {
    object.map_or_else(Vec::new, |(namespace, _)| quotas_in(state, &namespace))
}

fn is_status_change(diff: &Diff<ResourceQuota>) -> bool {
    match (&diff.old, &diff.new) {
        (Some(old), Some(new)) => old.spec == new.spec,
        _ => false,
    }
}

/// Whether the pod's usage has changed.
fn usage_changed(diff: &Diff<PodView>) -> bool {
    match (&diff.old, &diff.new) {
        (Some(old), Some(new)) => quota_fields(old) != quota_fields(new),
        _ => true,
    }
}

/// The fields that quotas read, in the form of a Pod.
fn quota_fields(pod: &PodView) -> Value {
    let containers = |list: &[ContainerView]| -> Vec<Value> {
        let one = |c: &ContainerView| {
            json!({"restartPolicy": c.restart_policy,
                "resources": {"requests": c.resources.requests, "limits": c.resources.limits}})
        };
        list.iter().map(one).collect()
    };
    let spec = &pod.spec;
    let elsewhere = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"namespaces": [""]}]}});
    json!({
        "metadata": {"deletionTimestamp": pod.metadata.deletion_timestamp,
            "deletionGracePeriodSeconds": pod.metadata.deletion_grace_period_seconds},
        "spec": {
            "activeDeadlineSeconds": spec.active_deadline_seconds, "priorityClassName": spec.priority_class_name,
            "overhead": spec.overhead,
            "resources": {"requests": spec.resources.requests, "limits": spec.resources.limits},
            "containers": containers(&spec.containers), "initContainers": containers(&spec.init_containers),
            "affinity": spec.affinity.looks_elsewhere.then_some(elsewhere),
        },
        "status": {"phase": pod.phase(), "qosClass": pod.status.qos_class},
    })
}

fn count(state: &ClusterState, quota: &ResourceQuota, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let as_value = json!(quota);
    let hard = parse_amounts(&as_value, "/spec/hard");
    let mut used: ResourceAmounts = hard
        .keys()
        .map(|name| (name.clone(), FormattedQuantity::default()))
        .collect();
    let namespace = quota.metadata.namespace.as_deref().unwrap_or_default();
    let mut add = |plural: &str, object: &Value| {
        if !quota::matches(&as_value, "", plural, object) {
            return;
        }
        for (name, amount) in quota::usage("", plural, object, now.as_second()) {
            if let Some(sum) = used.get_mut(&name) {
                *sum = sum.plus(amount);
            }
        }
    };
    for pod in state.pods.in_namespace(namespace) {
        add("pods", &quota_fields(pod));
        // A pod that its node does not terminate in time stops counting.
        let deleted = pod.metadata.deletion_timestamp.as_ref();
        if let (Some(at), Some(grace)) = (deleted, pod.metadata.deletion_grace_period_seconds) {
            let over = clock::after(at.0, grace.saturating_add(1));
            if over > now {
                clock::requeue_at(&mut plan, over, now);
            }
        }
    }
    for claim in state.claims.in_namespace(namespace) {
        add("persistentvolumeclaims", &json!(claim.as_ref()));
    }
    for service in state.services.in_namespace(namespace) {
        add("services", &json!(service.as_ref()));
    }
    for ((group, plural), number) in state.graph.counts(namespace) {
        if COUNTED_BY_FIELDS.contains(&(group, plural))
            || !quota::matches(&as_value, group, plural, &Value::Null)
        {
            continue;
        }
        for name in quota::usage(group, plural, &Value::Null, now.as_second()).into_keys() {
            if let Some(sum) = used.get_mut(&name) {
                *sum = FormattedQuantity::count(number);
            }
        }
    }
    let same = |pointer: &str, is: &ResourceAmounts| {
        let was = parse_amounts(&as_value, pointer);
        let numbers = |amounts: &ResourceAmounts| -> Vec<(String, i128)> {
            let one = |(name, amount): (&String, &FormattedQuantity)| {
                (name.clone(), amount.quantity.nano)
            };
            amounts.iter().map(one).collect()
        };
        numbers(&was) == numbers(is)
    };
    if same("/status/hard", &hard) && same("/status/used", &used) {
        return plan;
    }
    plan.actions.push(Action::SetStatus {
        target: Target::of::<ResourceQuota>(&quota.metadata),
        resource_version: quota.metadata.resource_version.clone(),
        status: json!({"hard": as_value.pointer("/spec/hard"), "used": quota::to_json(&used)}),
    });
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn usage_is_counted() {
        let quota = |status: &Value| {
            json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"namespace": "a", "name": "q"},
                "spec": {"hard": {"pods": "4", "requests.cpu": "1", "limits.memory": "1Gi", "services": "2"}}, "status": status})
        };
        let pod = |name: &str, phase: &str| {
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "a", "name": name}, "status": {"phase": phase},
                "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "100m"}, "limits": {"memory": "64Mi"}}}]}})
        };
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "a", "name": "s"}});
        let now = Timestamp::UNIX_EPOCH;
        let key = ("a".to_owned(), "q".to_owned());
        let mut objects = vec![
            quota(&json!({})),
            pod("one", "Running"),
            pod("two", "Pending"),
            pod("over", "Failed"),
            service,
        ];
        let plan = Quotas.reconcile(&ClusterState::of(&objects), &key, now);
        let [Action::SetStatus { status, .. }] = plan.actions.as_slice() else {
            panic!("{plan:?}");
        };
        assert_eq!(
            status["used"],
            json!({"pods": "2", "requests.cpu": "200m", "limits.memory": "128Mi", "services": "1"})
        );
        assert_eq!(status["hard"]["pods"], "4");
        objects[0] = quota(status);
        assert_eq!(
            Quotas.reconcile(&ClusterState::of(&objects), &key, now),
            Plan::default()
        );
    }

    #[test]
    fn an_overwritten_status_is_restored_after_a_delay() {
        let quota = |hard: &str, used: &str| {
            json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"namespace": "a", "name": "q"},
                "spec": {"hard": {"pods": "4"}}, "status": {"hard": {"pods": hard}, "used": {"pods": used}}})
        };
        let decoded = |object: &Value| Arc::new(serde_json::from_value(object.clone()).unwrap());
        let right = quota("4", "0");

        for wrong in [quota("9", "0"), quota("4", "3")] {
            let change = Change::Quota(Diff {
                old: Some(decoded(&right)),
                new: Some(decoded(&wrong)),
            });
            let state = ClusterState::of(&[wrong]);
            let keys = Quotas.affected_keys(&state, &change);
            assert_eq!(keys.len(), 1);
            assert_eq!(Quotas.debounce(&state, &change), STATUS_CHECK_DELAY);

            let plan = Quotas.reconcile(&state, &keys[0], Timestamp::UNIX_EPOCH);
            let [Action::SetStatus { status, .. }] = plan.actions.as_slice() else {
                panic!("{plan:?}");
            };
            assert_eq!(*status, right["status"]);
        }
    }
}
