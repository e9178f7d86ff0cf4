//! The PersistentVolume of a local claim.

use crate::storage::{LOCAL_PATH_PROVISIONER, PROVISIONED_BY};
use crate::topology::HOSTNAME;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};
use std::path::Path;

/// Maximum length of a file name on Linux.
const NAME_BYTES_MAX: usize = 255;

pub fn directory_name(volume: &str, claim: &PersistentVolumeClaim) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let meta = &claim.metadata;
    let name = format!("{volume}_{}_{}", text(&meta.namespace), text(&meta.name));
    // API names are ASCII.
    name.chars().take(NAME_BYTES_MAX).collect()
}

/// The PersistentVolume for a claim. `root` holds the directories of the node's volumes.
pub fn local_volume(
    name: &str,
    claim: &PersistentVolumeClaim,
    root: &Path,
    node_name: &str,
) -> Value {
    let directory = root.join(directory_name(name, claim));
    let meta = &claim.metadata;
    let spec = claim.spec.clone().unwrap_or_default();
    let requests = spec.resources.and_then(|r| r.requests).unwrap_or_default();
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": name,
            "annotations": {PROVISIONED_BY: LOCAL_PATH_PROVISIONER},
        },
        "spec": {
            "capacity": {"storage": requests.get("storage")},
            "accessModes": spec.access_modes,
            "storageClassName": spec.storage_class_name,
            "persistentVolumeReclaimPolicy": "Delete",
            "volumeMode": "Filesystem",
            // The type applies only to ephemeral volumes, which may start empty again.
            "hostPath": {"path": directory, "type": "DirectoryOrCreate"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": HOSTNAME, "operator": "In", "values": [node_name]}]}]}},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "namespace": meta.namespace, "name": meta.name, "uid": meta.uid},
        },
    })
}

/// Begins the name of a volume that `coracle volume adopt` has made of a deleted claim.
pub const ADOPTED_PREFIX: &str = "pvc-adopted-";
