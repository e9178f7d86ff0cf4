//! Plans the writes for a claim or a volume.

use super::deletion::missing_record;
use super::replicated::has_copies_to_delete;
use super::{pods_with_claims_in, uses_claim};
use crate::action::{Action, Target};
use crate::clock;
use crate::cluster_state::{ClusterState, Key};
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_client::reasons::refusal::{WAIT_FOR_FIRST_CONSUMER, missing_class_message};
use coracle_client::recorder::Kind;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_object::storage::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, CLAIM_FINALIZER, DEFAULT_CLASS, LOCAL_PATH_PROVISIONER,
    NO_PROVISIONER, PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, STORAGE_PROVISIONER_BETA,
    VOLUME_FINALIZER,
};
use coracle_object::volume_matching::{find_volume, mismatch, refers_to};
use coracle_records::replacement::NEW_VOLUME_FOR;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

pub fn plan_claim(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Vec<Action> {
    let meta = &claim.metadata;
    if meta.deletion_timestamp.is_some() {
        return unprotect_claim(state, claim, now);
    }
    let spec = claim.spec.clone().unwrap_or_default();
    let volume_name = spec.volume_name.clone().filter(|name| !name.is_empty());
    if has_annotation(meta, BIND_COMPLETED) {
        return match volume_name.as_deref().map(|name| volume_named(state, name)) {
            Some(Some(volume)) if is_reserved_for(volume, claim) => bind(volume, claim, now),
            volume => mark_lost(claim, volume.flatten()),
        };
    }
    if let Some(name) = volume_name {
        return match volume_named(state, &name) {
            Some(volume) if free_for(volume, claim) => match mismatch(volume, claim) {
                None => bind(volume, claim, now),
                Some(why) => {
                    let message = format!("Cannot bind to requested volume {name:?}: {why}");
                    vec![event(claim, true, "VolumeMismatch", message)]
                }
            },
            Some(_) => {
                let message = format!("volume {name:?} already bound to a different claim.");
                vec![event(claim, true, "FailedBinding", message)]
            }
            None => Vec::new(),
        };
    }
    let Some(class_name) = spec.storage_class_name.clone() else {
        // The default class is also set later, when one appears (upstream since 1.28).
        return match default_class(state) {
            Some(class) => vec![patch_claim(
                claim,
                json!({"spec": {"storageClassName": class}}),
            )],
            None => sync_without_class(state, claim, now),
        };
    };
    if class_name.is_empty() {
        return sync_without_class(state, claim, now);
    }
    sync_with_class(state, claim, &class_name, now)
}

fn sync_without_class(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Vec<Action> {
    bind_best(state, claim, now).unwrap_or_else(|| {
        let message = "no persistent volumes available for this claim and no storage class is set";
        vec![event(claim, false, "FailedBinding", message.to_string())]
    })
}

fn sync_with_class(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    class_name: &str,
    now: Timestamp,
) -> Vec<Action> {
    let class = state.classes.get(&named(class_name));
    let delayed =
        class.and_then(|c| c.volume_binding_mode.as_deref()) == Some("WaitForFirstConsumer");
    if delayed {
        // The scheduler has selected a volume and named the claim on it.
        if let Some(volume) = state.volumes.iter().find(|v| is_named_by(v, claim)) {
            return bind(volume, claim, now);
        }
        if !has_annotation(&claim.metadata, SELECTED_NODE) {
            let message = "waiting for first consumer to be created before binding";
            return vec![event(
                claim,
                false,
                WAIT_FOR_FIRST_CONSUMER,
                message.to_string(),
            )];
        }
    } else if let Some(steps) = bind_best(state, claim, now) {
        return steps;
    }
    let Some(class) = class else {
        let message = missing_class_message(class_name);
        return vec![event(claim, true, "ProvisioningFailed", message)];
    };
    if class.provisioner == NO_PROVISIONER {
        let message = "no persistent volumes available for this claim and no storage class is set";
        return vec![event(claim, false, "FailedBinding", message.to_string())];
    }
    let mut steps = Vec::new();
    let provisioner = annotation(&claim.metadata, STORAGE_PROVISIONER);
    if provisioner != Some(class.provisioner.as_str()) {
        let patch = json!({"metadata": {"annotations": {
            STORAGE_PROVISIONER: class.provisioner, STORAGE_PROVISIONER_BETA: class.provisioner}}});
        steps.push(patch_claim(claim, patch));
    }
    let message = format!(
        "Waiting for a volume to be created either by the external provisioner '{}' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered.",
        class.provisioner
    );
    steps.push(event(claim, false, "ExternalProvisioning", message));
    steps
}

fn bind_best(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Option<Vec<Action>> {
    // If somebody else binds the same volume meanwhile, this write conflicts and is planned again.
    let volumes: Vec<&PersistentVolume> = state.volumes.iter().map(AsRef::as_ref).collect();
    let volume = find_volume(volumes.iter().copied(), claim)?;
    Some(bind(volume, claim, now))
}

/// The writes still missing to bind the two to each other.
fn bind(volume: &PersistentVolume, claim: &PersistentVolumeClaim, now: Timestamp) -> Vec<Action> {
    let mut steps = Vec::new();
    let name = volume.metadata.name.clone().unwrap_or_default();
    let spec = volume.spec.clone().unwrap_or_default();
    let refers_to_claim = spec
        .claim_ref
        .as_ref()
        .is_some_and(|r| r.uid.is_some() && refers_to(r, claim));
    if !refers_to_claim {
        let mut patch = json!({"spec": {"claimRef": {
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "namespace": claim.metadata.namespace, "name": claim.metadata.name, "uid": claim.metadata.uid,
        }}});
        if spec.claim_ref.is_none() {
            patch.set(
                "metadata",
                json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}}),
            );
        }
        steps.push(patch_volume(volume, patch));
    }
    if phase(volume) != "Bound" {
        steps.push(volume_phase(volume, "Bound", "", None, now));
    }
    let claimed = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref()) == Some(&name);
    if !claimed || !has_annotation(&claim.metadata, BIND_COMPLETED) {
        let mut annotations = json!({BIND_COMPLETED: "yes"});
        if !claimed {
            annotations.set(BOUND_BY_CONTROLLER, json!("yes"));
        }
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": name}});
        steps.push(patch_claim(claim, patch));
    }
    let mut desired = json!({"phase": "Bound", "accessModes": spec.access_modes});
    let now = json!(claim.status);
    if text(&now, "/phase") != "Bound" || now.get("capacity").is_none() {
        // Later the size changes only when a driver has grown the volume's file system too.
        desired.set("capacity", json!(spec.capacity));
        // From then on the driver's resizer reports it.
        if let Some(class) = &spec.volume_attributes_class_name {
            desired.set("currentVolumeAttributesClassName", class.as_str());
        }
    }
    let mut fields = desired.as_object().into_iter().flatten();
    if fields.any(|(field, value)| now.get(field).unwrap_or(&Value::Null) != value) {
        steps.push(claim_status(claim, desired));
    }
    steps
}

fn mark_lost(claim: &PersistentVolumeClaim, volume: Option<&PersistentVolume>) -> Vec<Action> {
    if claim.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Lost") {
        return Vec::new();
    }

    let mut steps = vec![claim_status(claim, json!({"phase": "Lost"}))];
    let has_passed_volume_on = volume.is_some() && has_annotation(&claim.metadata, NEW_VOLUME_FOR);
    if !has_passed_volume_on {
        let message = "Bound claim has lost its PersistentVolume. Data on the volume is lost!";
        steps.push(event(claim, true, "ClaimLost", message.to_string()));
    }
    steps
}

fn unprotect_claim(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Vec<Action> {
    let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let mut pods = pods_with_claims_in(state, namespace);
    let used = pods.any(|pod| uses_claim(pod, name));
    match without(&claim.metadata, CLAIM_FINALIZER) {
        Some(finalizers) if !used => {
            // A pod that uses the claim may not be in our cache yet.
            let target = Target::of::<PersistentVolumeClaim>(&claim.metadata);
            let mut steps = vec![Action::ConfirmUnused(target)];
            steps.extend(record_deletion(state, claim, now));
            steps.push(patch_claim(
                claim,
                json!({"metadata": {"finalizers": finalizers}}),
            ));
            steps
        }
        _ => Vec::new(),
    }
}

/// Stores the claim's manifest on its volume, while there still is one.
fn record_deletion(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Option<Action> {
    let volume = volume_named(state, claim.spec.as_ref()?.volume_name.as_ref()?)?;
    let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
    if reference.uid != claim.metadata.uid {
        return None;
    }
    let deletion = missing_record(state, volume, Some(claim), now)?;
    Some(patch_volume(volume, deletion.patch()))
}

pub fn plan_volume(state: &ClusterState, volume: &PersistentVolume, now: Timestamp) -> Vec<Action> {
    // The claim's reconcile may also write the volume. On a conflict this is planned again.
    let version = volume.metadata.resource_version.clone();
    let spec = volume.spec.clone().unwrap_or_default();
    let reference = spec.claim_ref.clone();
    let claim = reference.as_ref().and_then(|r| {
        let key: Key = (
            r.namespace.clone().unwrap_or_default(),
            r.name.clone().unwrap_or_default(),
        );
        state.claims.get(&key).filter(|claim| refers_to(r, claim))
    });
    // Such a volume is released first, like any other. That tells its nodes to set the data aside.
    let awaits_copies = has_copies_to_delete(volume) && phase(volume) != "Failed";
    let awaits_release = is_local(volume)
        && phase(volume) == "Bound"
        && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")
        && reference.as_ref().and_then(confirm_gone).is_some();
    if volume.metadata.deletion_timestamp.is_some() && !awaits_copies && !awaits_release {
        let finalizers = without(&volume.metadata, VOLUME_FINALIZER);
        return match finalizers {
            Some(finalizers) if claim.is_none() => {
                let confirm = reference.as_ref().and_then(confirm_gone);
                let patch = json!({"metadata": {"finalizers": finalizers}});
                confirm
                    .into_iter()
                    .chain([patch_volume(volume, patch)])
                    .collect()
            }
            _ => Vec::new(),
        };
    }
    let Some(reference) = reference else {
        return if phase(volume) == "Available" {
            Vec::new()
        } else {
            vec![volume_phase(volume, "Available", "", version, now)]
        };
    };
    let uid = reference.uid.clone().unwrap_or_default();
    if claim.is_some() || uid.is_empty() {
        // The volume is bound, being bound by the claim's reconcile, or reserved for a future claim.
        return if claim.is_none() && phase(volume) == "Pending" {
            vec![volume_phase(volume, "Available", "", version, now)]
        } else {
            Vec::new()
        };
    }
    let ours = annotation(&volume.metadata, PROVISIONED_BY).is_some();
    let delete = spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete");
    let name = volume.metadata.name.clone().unwrap_or_default();
    match phase(volume) {
        "Released" if delete && !ours => {
            let message = format!(
                "error getting deleter volume plugin for volume {name:?}: no volume plugin matched"
            );
            vec![volume_phase(volume, "Failed", &message, version, now)]
        }
        "Released" if delete => delete_if_node_is_gone(state, volume),
        "Released" | "Failed" => Vec::new(),
        _ => {
            let confirm = confirm_gone(&reference);
            let step = match missing_record(state, volume, None, now) {
                Some(deletion) => patch_volume(volume, deletion.patch()),
                None => volume_phase(volume, "Released", "", version, now),
            };
            confirm.into_iter().chain([step]).collect()
        }
    }
}

fn is_local(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, PROVISIONED_BY) == Some(LOCAL_PATH_PROVISIONER)
}

/// A local volume is deleted by its node. If a removed node returns, it reports the directory as an orphan.
fn delete_if_node_is_gone(state: &ClusterState, volume: &PersistentVolume) -> Vec<Action> {
    match nodes_with_data(volume).as_deref() {
        Some([node]) if is_local(volume) && state.nodes.get(&named(node)).is_none() => vec![
            Action::ConfirmGone(Target::named::<Node>("", node)),
            Action::Delete {
                target: Target::of::<PersistentVolume>(&volume.metadata),
                resource_version: volume.metadata.resource_version.clone(),
                grace_period_seconds: None,
                propagation: None,
            },
        ],
        _ => Vec::new(),
    }
}

/// Checks with the API that the claim is gone: if it is only missing in our cache, releasing the volume could destroy
/// data. A reference without a uid is for a future claim.
fn confirm_gone(reference: &ObjectReference) -> Option<Action> {
    let uid = reference.uid.clone().filter(|uid| !uid.is_empty())?;
    let namespace = reference.namespace.as_deref().unwrap_or_default();
    let name = reference.name.as_deref().unwrap_or_default();
    Some(Action::ConfirmGone(Target {
        uid,
        ..Target::named::<PersistentVolumeClaim>(namespace, name)
    }))
}

/// Whether the volume's `claimRef` refers to this claim.
fn is_reserved_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume
        .spec
        .as_ref()
        .and_then(|s| s.claim_ref.as_ref())
        .is_none_or(|r| refers_to(r, claim))
}

fn free_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.metadata.deletion_timestamp.is_none() && is_reserved_for(volume, claim)
}

fn is_named_by(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let reference = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
    volume.metadata.deletion_timestamp.is_none()
        && reference.is_some_and(|r| refers_to(r, claim))
        && mismatch(volume, claim).is_none()
}

fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

fn has_annotation(meta: &ObjectMeta, name: &str) -> bool {
    annotation(meta, name).is_some_and(|value| !value.is_empty())
}

/// The remaining finalizers. `None`: this finalizer is not set.
fn without(meta: &ObjectMeta, finalizer: &str) -> Option<Vec<String>> {
    let all = meta.finalizers.as_ref()?;
    let kept: Vec<String> = all.iter().filter(|f| *f != finalizer).cloned().collect();
    (kept.len() < all.len()).then_some(kept)
}

fn phase(volume: &PersistentVolume) -> &str {
    let status = volume.status.as_ref();
    status.and_then(|s| s.phase.as_deref()).unwrap_or("Pending")
}

fn volume_phase(
    volume: &PersistentVolume,
    phase: &str,
    message: &str,
    resource_version: Option<String>,
    now: Timestamp,
) -> Action {
    let failed = !message.is_empty();
    let (reason, message) = (
        failed.then_some("VolumeFailedDelete"),
        failed.then_some(message),
    );
    Action::Patch {
        target: Target::of::<PersistentVolume>(&volume.metadata),
        subresource: Some("status"),
        resource_version,
        patch: json!({"status": {"phase": phase, "message": message, "reason": reason,
            "lastPhaseTransitionTime": clock::to_time(now)}}),
    }
}

fn patch_volume(volume: &PersistentVolume, patch: Value) -> Action {
    Action::Patch {
        target: Target::of::<PersistentVolume>(&volume.metadata),
        subresource: None,
        resource_version: volume.metadata.resource_version.clone(),
        patch,
    }
}

fn patch_claim(claim: &PersistentVolumeClaim, patch: Value) -> Action {
    Action::Patch {
        target: Target::of::<PersistentVolumeClaim>(&claim.metadata),
        subresource: None,
        resource_version: claim.metadata.resource_version.clone(),
        patch,
    }
}

fn claim_status(claim: &PersistentVolumeClaim, status: Value) -> Action {
    Action::Patch {
        target: Target::of::<PersistentVolumeClaim>(&claim.metadata),
        subresource: Some("status"),
        resource_version: None,
        patch: json!({"status": status}),
    }
}

/// The event recorder counts repeated events.
fn event(
    claim: &PersistentVolumeClaim,
    warning: bool,
    reason: &'static str,
    message: String,
) -> Action {
    let target = Target::of::<PersistentVolumeClaim>(&claim.metadata);
    let kind = if warning { Kind::Warning } else { Kind::Normal };
    Action::event(&target, kind, reason, message)
}

fn named(name: &str) -> Key {
    (String::new(), name.to_owned())
}

fn volume_named<'a>(state: &'a ClusterState, name: &str) -> Option<&'a PersistentVolume> {
    state.volumes.get(&named(name)).map(AsRef::as_ref)
}

/// The newest of the classes marked as default, as upstream selects.
fn default_class(state: &ClusterState) -> Option<&str> {
    let is_default =
        |class: &&StorageClass| annotation(&class.metadata, DEFAULT_CLASS) == Some("true");
    let classes = state.classes.iter().map(AsRef::as_ref);
    classes
        .filter(is_default)
        .max_by_key(|class| class.metadata.creation_timestamp.as_ref().map(|t| t.0))
        .and_then(|class| class.metadata.name.as_deref())
}
