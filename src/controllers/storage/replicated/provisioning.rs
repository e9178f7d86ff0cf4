//! Creates the PersistentVolume of a replicated claim, once the scheduler has selected the node of its first pod.

use crate::action::{Action, Plan, Target};
use crate::cluster_state::{Change, ClusterState, Key, ObjectId};
use crate::runner::Controller;
use coracle_client::recorder::Kind;
use coracle_object::json_fields::FieldsMut;
use coracle_object::replication::{self, COPIES_DEFAULT, COPIES_PARAMETER, DRIVER, Record};
use coracle_object::storage::{
    PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, check_supported, requested_bytes,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::json;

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
            Change::Claim(diff) if diff.new.as_deref().and_then(selected_node).is_some() => {
                diff.key().into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan {
        Plan::of(Vec::from_iter(
            state
                .claims
                .get(key)
                .and_then(|claim| provision(state, claim, now)),
        ))
    }
}

/// The node for the first copy, if the claim waits for a replicated volume.
fn selected_node(claim: &PersistentVolumeClaim) -> Option<&String> {
    let annotations = claim.metadata.annotations.as_ref()?;
    let is_waiting = annotations.get(STORAGE_PROVISIONER)? == DRIVER
        && claim.metadata.deletion_timestamp.is_none()
        && claim
            .spec
            .as_ref()?
            .volume_name
            .as_ref()
            .is_none_or(String::is_empty);
    annotations.get(SELECTED_NODE).filter(|_| is_waiting)
}

pub fn too_large() -> String {
    format!(
        "a replicated volume has at most {} TiB",
        replication::BYTES_MAX >> 40
    )
}

fn provision(
    state: &ClusterState,
    claim: &PersistentVolumeClaim,
    now: Timestamp,
) -> Option<Action> {
    let (node, meta, spec) = (selected_node(claim)?, &claim.metadata, claim.spec.as_ref()?);
    let class = state
        .classes
        .get(&(String::new(), spec.storage_class_name.clone()?))?;
    let name = format!("pvc-{}", meta.uid.as_ref()?);
    if state.volumes.get(&(String::new(), name.clone())).is_some() {
        return None;
    }
    let bytes = match check_supported(claim)
        .and_then(|()| replication::volume_bytes(requested_bytes(claim)).ok_or_else(too_large))
    {
        Ok(bytes) => bytes,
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
