//! Creates the PersistentVolume of a replicated claim: on the node of its first pod, or at once on the one with the most room.

use super::placement::is_open;
use super::room::room;
use crate::action::{Action, Plan, Target};
use crate::clock;
use crate::cluster_state::{Change, ClusterState, Key, ObjectId};
use crate::runner::Controller;
use coracle_client::recorder::Kind;
use coracle_object::json_fields::FieldsMut;
use coracle_object::storage::{
    PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, check_supported, requested_bytes,
};
use coracle_replication::{COPIES_DEFAULT, COPIES_PARAMETER, DRIVER, Record};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::json;

/// For a claim that binds immediately and has found no node.
const RETRY_SECONDS: i64 = 15;

pub struct ReplicatedClaims;

impl Controller for ReplicatedClaims {
    fn name(&self) -> &'static str {
        super::NAME
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.claims.identify(key)
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Claim(diff) if diff.new.as_deref().is_some_and(is_waiting) => {
                diff.key().into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        let claim = state.claims.get(key).filter(|claim| is_waiting(claim));
        let action = claim.and_then(|claim| provision(state, claim, now));
        let is_refused = !matches!(action, None | Some(Action::Create { .. }));

        let mut plan = Plan::of(Vec::from_iter(action));
        if is_refused {
            clock::requeue_at(&mut plan, clock::after(now, RETRY_SECONDS), now);
        }
        plan
    }
}

fn annotation<'a>(claim: &'a PersistentVolumeClaim, name: &str) -> Option<&'a str> {
    claim
        .metadata
        .annotations
        .as_ref()?
        .get(name)
        .map(String::as_str)
}

/// Whether the claim waits for a replicated volume.
fn is_waiting(claim: &PersistentVolumeClaim) -> bool {
    let volume = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.volume_name.as_ref());
    annotation(claim, STORAGE_PROVISIONER) == Some(DRIVER)
        && claim.metadata.deletion_timestamp.is_none()
        && volume.is_none_or(String::is_empty)
}

/// The size of the claim's volume, and the node of its first copy.
fn size_and_node<'a>(
    state: &'a ClusterState,
    claim: &'a PersistentVolumeClaim,
) -> Result<(u64, &'a str), String> {
    check_supported(claim)?;
    let bytes = coracle_replication::volume_bytes(requested_bytes(claim)).ok_or_else(too_large)?;
    if let Some(node) = annotation(claim, SELECTED_NODE) {
        return Ok((bytes, node));
    }

    let open = state.nodes.iter().filter(|node| is_open(node));
    let rooms = open.filter_map(|node| Some((room(state, node)?, node.metadata.name.as_deref()?)));
    match rooms.max() {
        Some((room, node)) if room >= bytes => Ok((bytes, node)),
        _ => Err("no ready node without a taint has enough free storage".to_owned()),
    }
}

pub fn too_large() -> String {
    format!(
        "a replicated volume has at most {} TiB",
        coracle_replication::BYTES_MAX >> 40
    )
}

fn provision(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Option<Action> {
    let (meta, spec) = (&claim.metadata, claim.spec.as_ref()?);
    let class = state
        .classes
        .get(&(String::new(), spec.storage_class_name.clone()?))?;
    let is_immediate = class.volume_binding_mode.as_deref() == Some("Immediate");
    if !is_immediate && annotation(claim, SELECTED_NODE).is_none() {
        return None;
    }

    let name = format!("pvc-{}", meta.uid.as_ref()?);
    if state.volumes.get(&(String::new(), name.clone())).is_some() {
        return None;
    }
    let (bytes, node) = match size_and_node(state, claim) {
        Ok(found) => found,
        Err(why) => {
            return Some(Action::event(
                &Target::of::<PersistentVolumeClaim>(meta),
                Kind::Warning,
                "ProvisioningFailed",
                why,
            ));
        }
    };
    let copies = class
        .parameters
        .as_ref()
        .and_then(|all| all.get(COPIES_PARAMETER)?.parse().ok());
    let mut object = Record::new(node, bytes, copies.unwrap_or(COPIES_DEFAULT)).patch(now);
    object.set("apiVersion", "v1");
    object.set("kind", "PersistentVolume");
    object.set(["metadata", "name"], name.as_str());
    object.set(["metadata", "annotations", PROVISIONED_BY], DRIVER);
    object.set(
        "spec",
        json!({
            "capacity": spec.resources.as_ref()?.requests,
            "accessModes": spec.access_modes,
            "storageClassName": spec.storage_class_name,
            "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "volumeMode": "Filesystem",
            "csi": {"driver": DRIVER, "volumeHandle": name, "fsType": "ext4"},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": meta.namespace, "name": meta.name, "uid": meta.uid},
        }),
    );
    Some(Action::Create {
        target: Target::named::<PersistentVolume>("", &name),
        object,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_replication::ANNOTATION;

    /// The node of the first copy, or whether the claim is tried again.
    fn outcome(mode: &str, size: &str) -> Result<String, bool> {
        let node = |name: &str, storage: &str, is_cordoned: bool| {
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {"unschedulable": is_cordoned},
                "status": {"allocatable": {"ephemeral-storage": storage}, "conditions": [{"type": "Ready", "status": "True"}]}})
        };
        let state = ClusterState::of(&[
            node("a", "2Gi", false),
            node("b", "1Gi", false),
            node("c", "9Gi", true),
            json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "own"}, "provisioner": DRIVER, "volumeBindingMode": mode}),
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c", "namespace": "n", "uid": "u", "annotations": {STORAGE_PROVISIONER: DRIVER}},
                "spec": {"storageClassName": "own", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}}),
        ]);
        let plan =
            ReplicatedClaims.reconcile(&state, &("n".into(), "c".into()), Timestamp::UNIX_EPOCH);
        let Some(Action::Create { object, .. }) = plan.actions.first() else {
            return Err(plan.requeue_after.is_some());
        };
        let record = object["metadata"]["annotations"][ANNOTATION]
            .as_str()
            .unwrap();
        Ok(Record::parse(record).unwrap().primary)
    }

    #[test]
    fn an_immediate_claim_takes_the_open_node_with_the_most_room() {
        assert_eq!(outcome("Immediate", "1Gi"), Ok("a".to_owned()));
        assert_eq!(outcome("Immediate", "3Gi"), Err(true));
        assert_eq!(outcome("WaitForFirstConsumer", "1Gi"), Err(false));
    }
}
