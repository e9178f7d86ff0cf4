//! Deletes the objects in a namespace, kind by kind, and counts what is left.

use coracle_client::discovery::Resource;
use coracle_client::{Client, ClientError, encode_segment, object_path};
use coracle_object::json_fields::{list, present, text};
use futures::stream::{self, StreamExt};
use http::Method;
use serde_json::Value;
use std::collections::BTreeMap;

/// Objects in memory at a time.
const PAGE_ITEMS: usize = 200;
/// Deletions that share a flush of the disk.
const CONCURRENT_DELETIONS: usize = 16;
/// Maximum number of failures to report.
const FAILURES_MAX: usize = 5;

/// The objects left after a round of deletions.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RemainingContents {
    /// `pods.` or `deployments.apps`, and the number of objects.
    pub kinds: BTreeMap<String, usize>,
    /// Finalizers that block deletion, and the number of objects with each.
    pub finalizers: BTreeMap<String, usize>,
    /// Errors of the API.
    pub failures: Vec<String>,
    /// Errors about kinds that could not be discovered.
    pub undiscovered: Vec<String>,
}

impl RemainingContents {
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty() && self.failures.is_empty() && self.undiscovered.is_empty()
    }

    /// Counts an object that still exists after its deletion was requested.
    fn count(&mut self, resource: &Resource, object: &Value) {
        let kind = format!("{}.{}", resource.plural, resource.group);
        *self.kinds.entry(kind).or_default() += 1;
        for finalizer in list(object, "/metadata/finalizers") {
            let name = finalizer.as_str().unwrap_or_default().to_owned();
            *self.finalizers.entry(name).or_default() += 1;
        }
    }

    fn fail(&mut self, error: &ClientError) {
        let message = error.to_string();
        if self.failures.len() < FAILURES_MAX && !self.failures.contains(&message) {
            self.failures.push(message);
        }
    }
}

/// Deletes all objects of these kinds, and counts what is left.
pub async fn delete_contents(
    client: &Client,
    kinds: &[Resource],
    namespace: &str,
    left: &mut RemainingContents,
) {
    for resource in kinds {
        if let Err(error) = delete_kind(client, resource, namespace, left).await {
            left.fail(&error);
        }
    }
}

async fn delete_kind(
    client: &Client,
    resource: &Resource,
    namespace: &str,
    left: &mut RemainingContents,
) -> Result<(), ClientError> {
    let path = object_path(
        &resource.group,
        &resource.version,
        &resource.plural,
        Some(namespace),
        None,
        None,
    );
    // What is left is counted anew when the list begins again.
    let (before, mut token, mut has_deleted) = (left.clone(), String::new(), false);
    loop {
        let encoded = encode_segment(&token);
        let page = format!("{path}?limit={PAGE_ITEMS}&continue={encoded}");
        let page = match client.send_value(Method::GET, &page, None).await {
            // The deletions have pushed the list's revision out of the history.
            Err(error) if error.code() == Some(410) && has_deleted => {
                (*left, token, has_deleted) = (before.clone(), String::new(), false);
                continue;
            }
            page => page?,
        };
        has_deleted |= delete_page(client, resource, &path, list(&page, "/items"), left).await;
        text(&page, "/metadata/continue").clone_into(&mut token);
        if token.is_empty() {
            return Ok(());
        }
    }
}

/// Returns whether the API accepted any deletion.
async fn delete_page(
    client: &Client,
    resource: &Resource,
    path: &str,
    objects: &[Value],
    left: &mut RemainingContents,
) -> bool {
    // Default options: pods get their own grace period.
    // By default, Jobs and ReplicationControllers wait until their pods are orphaned.
    let options = &serde_json::json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Background"});
    let mut deletions = Vec::new();
    for object in objects {
        if present(object, "/metadata/deletionTimestamp") {
            left.count(resource, object);
            continue;
        }
        deletions.push(async move {
            let path = format!("{path}/{}", text(object, "/metadata/name"));
            let content = Some(("application/json", options));
            (
                object,
                client.send_value(Method::DELETE, &path, content).await,
            )
        });
    }
    let mut answers = stream::iter(deletions).buffered(CONCURRENT_DELETIONS);
    let mut has_deleted = false;
    while let Some((object, answer)) = answers.next().await {
        has_deleted |= answer.is_ok();
        match answer {
            Ok(answer) if present(&answer, "/metadata/deletionTimestamp") => {
                left.count(resource, &answer);
            }
            // It was deleted immediately.
            Ok(_) => {}
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                left.count(resource, object);
                left.fail(&error);
            }
        }
    }
    has_deleted
}
