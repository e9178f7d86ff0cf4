//! Rules for claims and volumes.

use super::{is_quota_exceeded, named};
use crate::cluster_state::{ClusterState, controller, key};
use coracle_object::storage::{PROVISIONED_BY, RESERVED_FOR_JOB, SELECTED_NODE};
use coracle_object::volume_matching::{find_volume, refers_to};
use coracle_records::replacement::STOPPED_FOR;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeSet;

pub fn bound(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    let volumes: Vec<_> = state.volumes.iter().map(AsRef::as_ref).collect();
    for claim in state.claims.iter() {
        if claim.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let spec = claim.spec.clone().unwrap_or_default();
        let name = spec.volume_name.clone().unwrap_or_default();
        let volume = state.volumes.get(&(String::new(), name));
        let phase = claim.status.as_ref().and_then(|s| s.phase.as_deref());
        let annotations = claim.metadata.annotations.as_ref();
        let is_selected = annotations.is_some_and(|a| a.contains_key(SELECTED_NODE));
        let is_mutual = volume.is_some_and(|volume| {
            let spec = volume.spec.as_ref();
            let reference = spec.and_then(|s| s.claim_ref.as_ref());
            let phase = volume.status.as_ref().and_then(|s| s.phase.as_deref());
            reference.is_some_and(|r| refers_to(r, claim)) && phase == Some("Bound")
        });
        let is_right = match phase {
            Some("Bound") => is_mutual,
            Some("Lost") => !is_mutual,
            // A claim with a class waits for a pod, one without for a volume.
            _ if spec.storage_class_name.as_deref() == Some("") => {
                find_volume(volumes.iter().copied(), claim).is_none()
            }
            _ => !is_selected,
        };
        if !is_right {
            violations.push(format!("{} is {phase:?}: {spec:?}", named(&claim.metadata)));
        }
    }
    for volume in state.volumes.iter() {
        let spec = volume.spec.clone().unwrap_or_default();
        let reference = spec.claim_ref.as_ref();
        let has_claim = reference.is_some_and(|r| state.claims.iter().any(|c| refers_to(r, c)));
        let annotations = volume.metadata.annotations.as_ref();
        let is_provisioned = annotations.is_some_and(|a| a.contains_key(PROVISIONED_BY));
        let phase = volume.status.as_ref().and_then(|s| s.phase.as_deref());
        let is_right = match phase {
            Some("Available") => reference.is_none(),
            Some("Bound") => has_claim,
            Some("Released") => {
                !has_claim && spec.persistent_volume_reclaim_policy.as_deref() != Some("Delete")
            }
            // Nothing in the simulation can delete the storage of a user's volume.
            Some("Failed") => !has_claim && !is_provisioned,
            _ => false,
        };
        if !is_right {
            violations.push(format!(
                "{} is {phase:?}: {spec:?}",
                named(&volume.metadata)
            ));
        }
    }
    violations
}

pub fn released(state: &ClusterState) -> Vec<String> {
    let has = |meta: &ObjectMeta, name| meta.annotations.iter().any(|all| all.contains_key(name));
    let claims = state.claims.iter().map(|claim| &claim.metadata);
    let sets = state.stateful_sets.iter().map(|set| &set.metadata);
    let deployments = state.deployments.iter();
    claims
        .chain(sets)
        .filter(|meta| has(meta, RESERVED_FOR_JOB) || has(meta, STOPPED_FOR))
        .chain(
            deployments
                .filter(|one| one.stopped_for.is_some())
                .map(|one| &one.identity),
        )
        .map(named)
        .collect()
}

pub fn ephemeral(state: &ClusterState) -> Vec<String> {
    let mut violations = Vec::new();
    for pod in state.pods.iter().filter(|pod| !pod.is_terminating()) {
        let (namespace, name) = key(&pod.metadata);
        for volume in pod.spec.volumes.iter().filter(|v| v.ephemeral.is_some()) {
            let claim = format!("{name}-{}", volume.name);
            let claim = state.claims.get(&(namespace.clone(), claim));
            let owner = claim.and_then(|c| controller(&c.metadata));
            let is_own = owner.is_some_and(|o| Some(&o.uid) == pod.metadata.uid.as_ref());
            if !is_own && !is_quota_exceeded(state, &namespace) {
                violations.push(format!("{name} lacks {}", volume.name));
            }
        }
    }
    violations
}

pub fn attached(state: &ClusterState) -> Vec<String> {
    let mut used = BTreeSet::new();
    for pod in state.pods.iter().filter(|pod| !pod.is_finished()) {
        let Some(node) = &pod.spec.node_name else {
            continue;
        };
        let (namespace, _) = key(&pod.metadata);
        for claim in pod
            .spec
            .volumes
            .iter()
            .filter_map(|v| v.persistent_volume_claim.as_ref())
        {
            let claim = state
                .claims
                .get(&(namespace.clone(), claim.claim_name.clone()));
            let volume = claim
                .and_then(|c| c.spec.as_ref()?.volume_name.clone())
                .unwrap_or_default();
            let bound = state.volumes.get(&(String::new(), volume.clone()));
            if bound.is_some_and(|v| v.spec.as_ref().is_some_and(|spec| spec.csi.is_some())) {
                used.insert((volume, node.clone()));
            }
        }
    }
    let attached = state.attachments.iter().map(|attachment| {
        let volume = attachment.spec.source.persistent_volume_name.clone();
        (
            volume.unwrap_or_default(),
            attachment.spec.node_name.clone(),
        )
    });
    let attached: BTreeSet<_> = attached.collect();
    let difference = used.symmetric_difference(&attached);
    difference
        .map(|(volume, node)| format!("{volume} on {node}"))
        .collect()
}
