//! Simulated users, who create, change and delete objects.

use super::manifests::{self, CONTROLLER_CREATED, MANIFESTS, NAMES, NAMESPACES};
use crate::load_balancer::{POOL, POOL_KEY};
use coracle_client::Client;
use coracle_object::json_fields::{list, text};
use http::Method;
use serde_json::{Value, json};

/// One user action. Numbers select among existing objects.
#[derive(Debug, Clone)]
pub enum UserAction {
    /// Creates an object: index of the manifest, of the name, and of the namespace.
    Create(usize, usize, usize),
    /// Changes the number of replicas, if the object has one.
    Scale(usize, u8),
    /// Changes a pod template, so that its pods are replaced.
    Template(usize, u8),
    /// Suspends or pauses an object, or resumes it.
    Suspend(usize, bool),
    /// Deletes an object with one of the propagation policies.
    Delete(usize, usize),
    DeletePod(usize),
    Evict(usize),
    /// Removes a pod's label, so that its owner releases it.
    Unlabel(usize),
    /// Cordons or uncordons a node.
    Cordon(usize, bool),
    /// Deletes a node.
    DropNode(usize),
    /// Deletes the second namespace with its contents, or creates it.
    Namespace(bool),
}

const POLICIES: [&str; 3] = ["Background", "Foreground", "Orphan"];
const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";

async fn send(client: &Client, method: Method, path: &str, kind: &str, body: &Value) {
    // The API may refuse: the object may not exist, or the field may be immutable.
    drop(client.send_value(method, path, Some((kind, body))).await);
}

async fn patch(client: &Client, path: &str, patch: &Value) {
    send(client, Method::PATCH, path, MERGE, patch).await;
}

async fn items(client: &Client, path: &str) -> Vec<Value> {
    let answer = client.send_value(Method::GET, path, None).await;
    answer.map_or_else(|_| Vec::new(), |answer| list(&answer, "/items").to_vec())
}

/// All objects of kinds that users create, and of some that controllers create: (path, object).
async fn all(client: &Client) -> Vec<(String, Value)> {
    let created = CONTROLLER_CREATED.iter().copied();
    let own = MANIFESTS.iter().map(|m| (m.group, m.plural));
    let kinds: Vec<_> = own.chain(created).collect();
    let mut paths = Vec::new();
    for namespace in NAMESPACES {
        for (group, plural) in &kinds {
            let path = manifests::collection(group, plural, namespace);
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
    }
    let mut all = Vec::new();
    for path in paths {
        for object in items(client, &path).await {
            let name = text(&object, "/metadata/name");
            // Skip the built-in roles: they define what the controllers may do.
            if !path.ends_with("/clusterroles") || name.starts_with("sim-") {
                all.push((format!("{path}/{name}"), object));
            }
        }
    }
    all
}

/// The object at this index, modulo their number.
async fn any(client: &Client, index: usize) -> Option<(String, Value)> {
    let mut all = all(client).await;
    (!all.is_empty()).then(|| all.swap_remove(index % all.len()))
}

async fn pod(client: &Client, index: usize) -> Option<(String, String)> {
    let mut pods = Vec::new();
    for namespace in NAMESPACES {
        let path = manifests::collection("/api/v1", "pods", namespace);
        for pod in items(client, &path).await {
            let name = text(&pod, "/metadata/name").to_owned();
            pods.push((format!("{path}/{name}"), name));
        }
    }
    (!pods.is_empty()).then(|| pods.swap_remove(index % pods.len()))
}

/// The patch that suspends or resumes the object at `path`.
fn suspend_patch(path: &str, on: bool) -> Option<Value> {
    let (collection, _) = path.rsplit_once('/')?;
    let field = match collection.rsplit_once('/')?.1 {
        "jobs" | "cronjobs" => "suspend",
        "deployments" => "paused",
        _ => return None,
    };
    Some(json!({"spec": {field: on}}))
}

pub async fn act(client: &Client, action: &UserAction) {
    match action {
        UserAction::Create(kind, name, namespace) => {
            let manifest = &MANIFESTS[kind % MANIFESTS.len()];
            let object = manifest.object(NAMES[name % NAMES.len()]);
            let path = manifest.path(NAMESPACES[namespace % NAMESPACES.len()]);
            send(client, Method::POST, &path, JSON, &object).await;
        }
        UserAction::Scale(index, replicas) => {
            if let Some((path, object)) = any(client, *index).await
                && let Some(field) = ["replicas", "parallelism"]
                    .into_iter()
                    .find(|field| object["spec"][*field].is_number())
            {
                let change = json!({"spec": {field: replicas % 4}});
                patch(client, &path, &change).await;
            }
        }
        UserAction::Template(index, version) => {
            if let Some((path, object)) = any(client, *index).await
                && object["spec"]["template"].is_object()
            {
                let containers = json!([manifests::container(version % 3)]);
                let change = json!({"spec": {"template": {"spec": {"containers": containers}}}});
                patch(client, &path, &change).await;
            }
        }
        UserAction::Suspend(index, on) => {
            if let Some((path, _)) = any(client, *index).await
                && let Some(change) = suspend_patch(&path, *on)
            {
                patch(client, &path, &change).await;
            }
        }
        UserAction::Delete(index, policy) => {
            if let Some((path, _)) = any(client, *index).await {
                let options = json!({"propagationPolicy": POLICIES[policy % POLICIES.len()]});
                send(client, Method::DELETE, &path, JSON, &options).await;
            }
        }
        UserAction::DeletePod(index) => {
            if let Some((path, _)) = pod(client, *index).await {
                send(client, Method::DELETE, &path, JSON, &json!({})).await;
            }
        }
        UserAction::Evict(index) => {
            if let Some((path, name)) = pod(client, *index).await {
                let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
                let path = format!("{path}/eviction");
                send(client, Method::POST, &path, JSON, &eviction).await;
            }
        }
        UserAction::Unlabel(index) => {
            if let Some((path, _)) = pod(client, *index).await {
                patch(
                    client,
                    &path,
                    &json!({"metadata": {"labels": {"app": null}}}),
                )
                .await;
            }
        }
        UserAction::Cordon(index, on) => {
            let change = json!({"spec": {"unschedulable": on}});
            patch(client, &node(*index), &change).await;
        }
        UserAction::DropNode(index) => {
            send(client, Method::DELETE, &node(*index), JSON, &json!({})).await;
        }
        UserAction::Namespace(true) => make(client, NAMESPACES[1]).await,
        UserAction::Namespace(false) => {
            let path = format!("/api/v1/namespaces/{}", NAMESPACES[1]);
            send(client, Method::DELETE, &path, JSON, &json!({})).await;
        }
    }
}

fn node(index: usize) -> String {
    let nodes = super::actors::NODES;
    format!("/api/v1/nodes/{}", nodes[index % nodes.len()])
}

async fn make(client: &Client, namespace: &str) {
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    send(client, Method::POST, "/api/v1/namespaces", JSON, &object).await;
}

/// Creates the namespaces for the simulation.
pub async fn prepare(client: &Client) {
    for namespace in NAMESPACES {
        make(client, namespace).await;
    }
    let pool = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": POOL.1}, "data": {POOL_KEY: "192.0.2.100-192.0.2.109"}});
    let path = manifests::collection("/api/v1", "configmaps", POOL.0);
    send(client, Method::POST, &path, JSON, &pool).await;
}

/// Suspends CronJobs: with a new Job every minute the cluster would never converge.
pub async fn suspend_cron_jobs(client: &Client) {
    for namespace in NAMESPACES {
        let path = manifests::collection("/apis/batch/v1", "cronjobs", namespace);
        for object in items(client, &path).await {
            let path = format!("{path}/{}", text(&object, "/metadata/name"));
            patch(client, &path, &json!({"spec": {"suspend": true}})).await;
        }
    }
}
