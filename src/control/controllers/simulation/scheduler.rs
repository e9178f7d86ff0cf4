//! A simulated scheduler and volume provisioner, as far as the API server sees them.

use super::actors::{NODES, is_bound, items, path, pods};
use coracle_client::Client;
use coracle_object::json_fields::{list, present, text};
use coracle_object::storage::{
    BIND_COMPLETED, LOCAL_PATH_CLASS, LOCAL_PATH_PROVISIONER, PROVISIONED_BY, SELECTED_NODE,
    STORAGE_PROVISIONER,
};
use http::Method;
use serde_json::{Value, json};

/// The node that a DaemonSet's pod is pinned to.
const OWN_NODE: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchFields/0/values/0";
/// The node of a local volume.
const VOLUME_NODE: &str =
    "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";

/// Binds one pod that has no node.
pub async fn schedule(client: &Client, index: usize) {
    let waiting = |pod: &Value| !is_bound(pod) && !present(pod, "/metadata/deletionTimestamp");
    let waiting: Vec<Value> = pods(client).await.into_iter().filter(waiting).collect();
    if !waiting.is_empty() {
        place(client, &waiting[index % waiting.len()], index).await;
    }
}

/// The requirements of the pod's claims on its node.
enum NodeChoice {
    Any,
    Only(String),
    /// A claim without a volume, for which a node must be selected.
    Choose(String),
    /// No node is possible yet.
    Wait,
}

/// One step towards binding the pod. Returns false if there is none.
pub async fn place(client: &Client, pod: &Value, index: usize) -> bool {
    if present(pod, "/metadata/deletionTimestamp") || !list(pod, "/spec/schedulingGates").is_empty()
    {
        return false;
    }
    let own = text(pod, OWN_NODE);
    let node = if own.is_empty() {
        NODES[index % NODES.len()]
    } else {
        own
    };
    match choice(client, pod).await {
        NodeChoice::Wait => false,
        NodeChoice::Any => bind(client, pod, node).await,
        NodeChoice::Only(node) => bind(client, pod, &node).await,
        NodeChoice::Choose(claim) => {
            let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node}}});
            let content = Some(("application/merge-patch+json", &patch));
            let chosen = client.send_value(Method::PATCH, &claim, content).await;
            chosen.is_ok()
        }
    }
}

async fn choice(client: &Client, pod: &Value) -> NodeChoice {
    let namespace = text(pod, "/metadata/namespace");
    let mut choice = NodeChoice::Any;
    for volume in list(pod, "/spec/volumes") {
        let named = text(volume, "/persistentVolumeClaim/claimName");
        let name = match present(volume, "/ephemeral") {
            true => format!("{}-{}", text(pod, "/metadata/name"), text(volume, "/name")),
            false if named.is_empty() => continue,
            false => named.to_owned(),
        };
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
        let Ok(claim) = client.send_value(Method::GET, &path, None).await else {
            return NodeChoice::Wait;
        };
        if present(&claim, "/metadata/deletionTimestamp") {
            return NodeChoice::Wait;
        }
        let annotations = &claim["metadata"]["annotations"];
        if annotations[BIND_COMPLETED].is_string() {
            let volume = text(&claim, "/spec/volumeName");
            let path = format!("/api/v1/persistentvolumes/{volume}");
            let Ok(volume) = client.send_value(Method::GET, &path, None).await else {
                return NodeChoice::Wait;
            };
            let node = text(&volume, VOLUME_NODE);
            if !node.is_empty() {
                choice = NodeChoice::Only(node.to_owned());
            }
        } else if text(&claim, "/spec/storageClassName") == LOCAL_PATH_CLASS
            && !annotations[SELECTED_NODE].is_string()
        {
            return NodeChoice::Choose(path);
        } else {
            return NodeChoice::Wait;
        }
    }
    choice
}

async fn bind(client: &Client, pod: &Value, node: &str) -> bool {
    let nodes = items(client, "/api/v1/nodes").await;
    if !nodes.iter().any(|n| text(n, "/metadata/name") == node) {
        return false;
    }
    let binding = json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": text(pod, "/metadata/name")},
        "target": {"kind": "Node", "name": node}});
    let path = format!("{}/binding", path(pod));
    let content = Some(("application/json", &binding));
    let bound = client.send_value(Method::POST, &path, content).await;
    bound.is_ok()
}

/// Creates volumes for claims with a selected node, and deletes released ones.
pub async fn provision(client: &Client) -> bool {
    let mut moved = false;
    for claim in items(client, "/api/v1/persistentvolumeclaims").await {
        let annotations = &claim["metadata"]["annotations"];
        let needs_volume = annotations[STORAGE_PROVISIONER] == LOCAL_PATH_PROVISIONER
            && annotations[SELECTED_NODE].is_string()
            && text(&claim, "/spec/volumeName").is_empty()
            && !present(&claim, "/metadata/deletionTimestamp");
        if needs_volume {
            let volume = volume(&claim);
            let content = Some(("application/json", &volume));
            let result = client
                .send_value(Method::POST, "/api/v1/persistentvolumes", content)
                .await;
            moved |= result.is_ok();
        }
    }
    for volume in items(client, "/api/v1/persistentvolumes").await {
        let ours = volume["metadata"]["annotations"][PROVISIONED_BY] == LOCAL_PATH_PROVISIONER;
        if ours
            && text(&volume, "/status/phase") == "Released"
            && text(&volume, "/spec/persistentVolumeReclaimPolicy") == "Delete"
            && !present(&volume, "/metadata/deletionTimestamp")
        {
            let path = format!(
                "/api/v1/persistentvolumes/{}",
                text(&volume, "/metadata/name")
            );
            let options = json!({"preconditions": {"uid": text(&volume, "/metadata/uid")}});
            let content = Some(("application/json", &options));
            moved |= client
                .send_value(Method::DELETE, &path, content)
                .await
                .is_ok();
        }
    }
    moved
}

fn volume(claim: &Value) -> Value {
    let meta = &claim["metadata"];
    let node = &meta["annotations"][SELECTED_NODE];
    json!({"apiVersion": "v1", "kind": "PersistentVolume",
    "metadata": {"name": format!("pvc-{}", text(claim, "/metadata/uid")),
        "annotations": {PROVISIONED_BY: LOCAL_PATH_PROVISIONER}},
    "spec": {
        "capacity": {"storage": claim["spec"]["resources"]["requests"]["storage"]},
        "accessModes": claim["spec"]["accessModes"], "storageClassName": claim["spec"]["storageClassName"],
        "persistentVolumeReclaimPolicy": "Delete", "volumeMode": "Filesystem", "hostPath": {"path": "/tmp/x"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
            {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}},
        "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": meta["namespace"],
            "name": meta["name"], "uid": meta["uid"]},
    }})
}
