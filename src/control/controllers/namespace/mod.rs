//! Deletes the contents of terminating namespaces, first pods and then everything else, and removes the namespace's
//! finalizer.
//! <https://kubernetes.io/docs/concepts/overview/working-with-objects/namespaces/>
//!
//! All kinds count, so objects are listed from the API and not from the cluster state. Invariants: unchanged conditions
//! are not written again. Other objects are deleted only after the last pod, because terminating programs may still
//! need their configuration and permissions.

mod conditions;
mod contents;
#[cfg(test)]
mod tests;

use super::action::{Action, Plan};
use super::cluster_state::{Change, ClusterState, Key, ObjectId};
use super::runner::Controller;
use contents::RemainingContents;
use coracle_client::discovery::{self, Resource};
use coracle_client::{Client, ClientError};
use coracle_object::json_fields::FieldsMut;
use http::Method;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;

/// Blocks the deletion of a namespace until it is empty.
const FINALIZER: &str = "kubernetes";

/// Whether the namespace exists and accepts new objects.
pub fn is_active(state: &ClusterState, name: &str) -> bool {
    let found = state.namespaces.get(&(String::new(), name.to_owned()));
    found.is_some_and(|namespace| !is_terminating(namespace))
}

pub fn is_terminating(namespace: &Namespace) -> bool {
    namespace.metadata.deletion_timestamp.is_some()
}

/// Whether the namespace is terminating and has our finalizer.
fn is_ours(namespace: &Namespace) -> bool {
    let finalizers = namespace
        .spec
        .as_ref()
        .and_then(|spec| spec.finalizers.as_ref());
    is_terminating(namespace) && finalizers.is_some_and(|all| all.iter().any(|f| f == FINALIZER))
}

/// Empties terminating namespaces.
pub struct Namespaces;

impl Controller for Namespaces {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.namespaces.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Namespace(diff) => diff.key().into_iter().collect(),
            // A terminating namespace waits for its last pod.
            Change::Pod(diff) if diff.new.is_none() => {
                let namespace = diff.key().map(|(namespace, _)| (String::new(), namespace));
                let ending = |key: &Key| {
                    state.namespaces.get(key).is_some_and(|n| is_terminating(n))
                        && state.pods.in_namespace(&key.1).next().is_none()
                };
                namespace.filter(ending).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        match state.namespaces.get(key) {
            Some(namespace) if is_ours(namespace) => Plan::of(vec![Action::EmptyNamespace(
                Box::new(Namespace::clone(namespace)),
            )]),
            _ => Plan::default(),
        }
    }
}

/// The result of one round.
pub struct RoundResult {
    /// The namespace is finished. Otherwise retry later.
    pub done: bool,
    /// The namespace with new conditions, as the API returned it.
    pub written: Option<serde_json::Value>,
}

/// Deletes the contents and reports what is left. If the namespace is empty, removes its finalizer.
pub async fn delete_contents(
    client: &Client,
    namespace: &Namespace,
    now: Timestamp,
) -> Result<RoundResult, ClientError> {
    let name = namespace.metadata.name.as_deref().unwrap_or_default();
    let mut left = RemainingContents::default();
    match discovery::discover(client).await {
        Ok(discovery) => {
            let (pods, others): (Vec<Resource>, Vec<Resource>) = discovery
                .resources
                .into_iter()
                .filter(|resource| resource.namespaced)
                .partition(|resource| resource.group.is_empty() && resource.plural == "pods");
            for kinds in [pods, others] {
                if left.is_empty() {
                    contents::delete_contents(client, &kinds, name, &mut left).await;
                }
            }
            // Their objects are unknown, so the namespace stays until they are served again.
            let failures = discovery.failures.into_iter();
            left.undiscovered = failures
                .map(|(name, why)| format!("{name}: {why}"))
                .collect();
        }
        Err(error) => left.undiscovered.push(error.to_string()),
    }
    if left.is_empty() {
        remove_finalizer(client, namespace, name).await?;
        return Ok(RoundResult {
            done: true,
            written: None,
        });
    }
    let written = match conditions::status(namespace, &left, now) {
        Some(status) => Some(write_status(client, name, &status).await?),
        None => None,
    };
    Ok(RoundResult {
        done: false,
        written,
    })
}

async fn write_status(
    client: &Client,
    name: &str,
    status: &serde_json::Value,
) -> Result<serde_json::Value, ClientError> {
    let path = format!("/api/v1/namespaces/{name}/status");
    let content = Some(("application/merge-patch+json", status));
    client.send_value(Method::PATCH, &path, content).await
}

/// Removes our finalizer.
async fn remove_finalizer(
    client: &Client,
    namespace: &Namespace,
    name: &str,
) -> Result<(), ClientError> {
    let mut free = namespace.clone();
    if let Some(list) = free.spec.as_mut().and_then(|spec| spec.finalizers.as_mut()) {
        list.retain(|f| f != FINALIZER);
    }
    let mut body = json!(free);
    body.set("apiVersion", json!("v1"));
    body.set("kind", json!("Namespace"));
    let path = format!("/api/v1/namespaces/{name}/finalize");
    let content = Some(("application/json", &body));
    match client.send_value(Method::PUT, &path, content).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}
