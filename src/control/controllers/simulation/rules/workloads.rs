//! Rules for workloads with long-running pods.

use super::{has_unpullable_image, is_owned, is_quota_exceeded, named};
use crate::cluster_state::{ClusterState, controller, key};
use crate::controller_revisions::LABEL;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

/// The pods and the status of a ReplicaSet or ReplicationController.
fn size(state: &ClusterState, meta: &ObjectMeta, object: &Value) -> Vec<String> {
    let uid = meta.uid.as_deref().unwrap_or_default();
    let (namespace, _) = key(meta);
    let pods = || state.pods.owned_by(uid).filter(|pod| pod.is_active());
    let (count, ready) = (pods().count(), pods().filter(|p| p.is_ready()).count());
    let mut violations = Vec::new();
    let desired = object["spec"]["replicas"].as_u64().unwrap_or(1);
    let short = u64::try_from(count).unwrap_or(u64::MAX) < desired;
    if count as u64 != desired && !(short && is_quota_exceeded(state, &namespace)) {
        violations.push(format!("{} has {count} of {desired}", named(meta)));
    }
    let status = &object["status"];
    let says = |field: &str| status[field].as_u64().unwrap_or(0);
    if says("replicas") != count as u64 || says("readyReplicas") != ready as u64 {
        violations.push(format!(
            "{} has {count}, {ready} ready, and says {status}",
            named(meta)
        ));
    }
    if status["observedGeneration"].as_i64() != meta.generation {
        violations.push(format!("{} is of another generation", named(meta)));
    }
    let fails = status["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|c| c["type"] == "ReplicaFailure" && c["status"] == "True");
    if fails != short {
        violations.push(format!("{} has {count} and says {status}", named(meta)));
    }
    violations
}

pub fn sized(state: &ClusterState) -> Vec<String> {
    let sets = state.replica_sets.iter();
    let sets = sets.map(|set| (&set.metadata, json!(set.unpack().unwrap())));
    let controllers = state.replication_controllers.iter();
    let controllers = controllers.map(|set| (&set.metadata, json!(set.as_ref())));
    let all = sets.chain(controllers);
    all.flat_map(|(meta, object)| size(state, meta, &object))
        .collect()
}

/// Only the newest ReplicaSet has pods, unless its image cannot be pulled. Then the Deployment reports no progress.
pub fn rolled_out(state: &ClusterState) -> Vec<String> {
    const REVISION: &str = "deployment.kubernetes.io/revision";
    let mut violations = Vec::new();
    for deployment in state
        .deployments
        .iter()
        .map(|packed| packed.unpack().unwrap())
    {
        let (namespace, name) = key(&deployment.metadata);
        let uid = deployment.metadata.uid.as_deref().unwrap_or_default();
        let status = json!(deployment.status);
        if status["observedGeneration"].as_i64() != deployment.metadata.generation {
            violations.push(format!("{name} is of another generation"));
        }
        if deployment.spec.paused == Some(true) || is_quota_exceeded(state, &namespace) {
            continue;
        }
        let number = |meta: &ObjectMeta| -> i64 {
            let annotations = meta.annotations.as_ref();
            let number = annotations.and_then(|a| a.get(REVISION)?.parse().ok());
            number.unwrap_or(0)
        };
        let mut sets: Vec<_> = state.replica_sets.owned_by(uid).collect();
        sets.sort_by_key(|set| number(&set.metadata));
        let Some(newest) = sets.pop() else {
            violations.push(format!("{name} has no set"));
            continue;
        };
        let its = newest.metadata.uid.as_deref().unwrap_or_default();
        let desired = deployment.spec.replicas.unwrap_or(1);
        let is_stuck = desired > 0
            && state
                .pods
                .owned_by(its)
                .any(|pod| has_unpullable_image(pod));
        let old: i32 = sets.iter().filter_map(|set| set.spec.replicas).sum();
        if !is_stuck && (old != 0 || newest.spec.replicas != Some(desired)) {
            violations.push(format!("{name} wants {desired}, has {old} old: {status}"));
        }
        let conditions = status["conditions"].as_array();
        let progress = conditions.and_then(|c| c.iter().find(|c| c["type"] == "Progressing"));
        let reason = progress.map_or(Value::Null, |c| c["reason"].clone());
        let expected = if is_stuck {
            "ProgressDeadlineExceeded"
        } else {
            "NewReplicaSetAvailable"
        };
        // A ReplicaSet that was complete before stays so even if it is scaled up with pods that cannot start.
        if reason != expected && !(is_stuck && reason == "NewReplicaSetAvailable") {
            violations.push(format!("{name} progresses as {reason}, not {expected}"));
        }
    }
    violations
}

pub fn named_pods(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    for set in state.stateful_sets.iter() {
        let (namespace, name) = key(&set.metadata);
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        let desired = set.spec.replicas.unwrap_or(1);
        let newest = set.status.as_ref().and_then(|s| s.update_revision.clone());
        let is_ordered = set.spec.pod_management_policy.as_deref() != Some("Parallel");
        let own = || state.pods.owned_by(uid);
        let is_stuck = own().any(|pod| !pod.is_ready());
        for ordinal in 0..desired {
            let pod = format!("{name}-{ordinal}");
            match state.pods.get(&(namespace.clone(), pod.clone())) {
                // The StatefulSet must not delete this pod of another owner. With ordered management, later pods wait
                // for it.
                Some(pod) if !is_owned(&pod.metadata, uid) && is_ordered => break,
                Some(pod) if !is_owned(&pod.metadata, uid) => {}
                Some(pod) if pod.labels().get(LABEL) == newest.as_ref() => {}
                // A pod that never becomes ready blocks the update.
                Some(_) if is_stuck => {}
                Some(_) => violations.push(format!("{pod} is of an old template")),
                None if is_quota_exceeded(state, &namespace) || (is_stuck && is_ordered) => {}
                None => violations.push(format!("{pod} is missing")),
            }
        }
        let count = i32::try_from(own().count()).unwrap_or(i32::MAX);
        if count > desired && !(is_stuck && is_ordered) {
            violations.push(format!("{name} has {count} of {desired}"));
        }
        let status = set.status.clone().unwrap_or_default();
        if status.replicas != count || status.observed_generation != set.metadata.generation {
            violations.push(format!("{name} has {count} and says {status:?}"));
        }
    }
    violations
}

pub fn daemons(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    for set in state.daemon_sets.iter() {
        let (namespace, name) = key(&set.metadata);
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        for node in state.nodes.iter() {
            let node = node.metadata.name.as_deref();
            let here = state.pods.owned_by(uid);
            let here: Vec<_> = here
                .filter(|pod| pod.spec.node_name.as_deref() == node)
                .collect();
            let surges = here.iter().any(|pod| has_unpullable_image(pod));
            let is_right = match here.len() {
                0 => is_quota_exceeded(state, &namespace),
                1 => true,
                2 => surges,
                _ => false,
            };
            if !is_right {
                violations.push(format!("{name} has {} on {node:?}", here.len()));
            }
        }
        let pods: Vec<_> = state.pods.owned_by(uid).collect();
        let mut revisions: Vec<_> = pods.iter().map(|pod| pod.labels().get(LABEL)).collect();
        revisions.sort();
        revisions.dedup();
        let is_held = pods.iter().any(|pod| has_unpullable_image(pod))
            || is_quota_exceeded(state, &namespace);
        if revisions.len() > 1 && !is_held {
            violations.push(format!("{name} has pods of several templates"));
        }
        let status = set.status.clone().unwrap_or_default();
        let nodes = i32::try_from(state.nodes.iter().count()).unwrap_or(i32::MAX);
        if status.desired_number_scheduled != nodes
            || status.observed_generation != set.metadata.generation
        {
            violations.push(format!("{name} has {nodes} nodes and says {status:?}"));
        }
    }
    let alone = |meta: &ObjectMeta| controller(meta).is_some_and(|o| o.kind == "DaemonSet");
    let lost = state
        .pods
        .iter()
        .filter(|pod| alone(&pod.metadata) && pod.spec.node_name.is_none());
    violations.extend(lost.map(|pod| format!("{} is nowhere", named(&pod.metadata))));
    violations
}
