//! The writes for claims, as data, and how they are sent.

use super::{GROUP, key};
use crate::pod_and_node_info::PodKey;
use coracle_client::back_off::BackOff;
use coracle_client::{Client, ClientError, object_path};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Keeps a deleted claim while it has devices.
pub const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq)]
pub enum ClaimWrite {
    /// `ended`: consumers that the cache does not know. The write is dropped if one of them runs after all.
    Status {
        claim: Value,
        ended: Vec<Value>,
    },
    Create(Value),
    Delete(Value),
    NameInPod {
        pod: PodKey,
        uid: String,
        statuses: Vec<Value>,
    },
    Evict {
        pod: PodKey,
        uid: String,
    },
}

impl ClaimWrite {
    /// Gives `claim` these consumers. Without any it loses its devices.
    pub fn reserve(claim: &Value, consumers: Vec<Value>, ended: Vec<Value>) -> ClaimWrite {
        let mut claim = claim.clone();
        let mut finalizers = list(&claim, "/metadata/finalizers").to_vec();
        finalizers.retain(|name| name != FINALIZER);
        if consumers.is_empty() {
            claim.set("status", json!({}));
        } else {
            finalizers.push(FINALIZER.into());
            claim.set(["status", "reservedFor"], consumers);
        }
        claim.set(["metadata", "finalizers"], finalizers);
        ClaimWrite::Status { claim, ended }
    }

    pub fn path(&self) -> String {
        match self {
            ClaimWrite::Status { claim, .. }
            | ClaimWrite::Create(claim)
            | ClaimWrite::Delete(claim) => {
                let (namespace, name) = key(claim);
                object_path(
                    GROUP,
                    "v1",
                    "resourceclaims",
                    Some(&namespace),
                    Some(&name),
                    matches!(self, ClaimWrite::Status { .. }).then_some("status"),
                )
            }
            ClaimWrite::NameInPod { pod, .. } => pod_path(&pod.0, &pod.1) + "/status",
            ClaimWrite::Evict { pod, .. } => pod_path(&pod.0, &pod.1),
        }
    }

    /// Returns whether it was written. Each has a precondition, so it is sent again until its outcome is known.
    pub async fn send(&self, client: &Client) -> bool {
        let mut back_off = BackOff::default();
        loop {
            match self.try_send(client).await {
                Ok(is_written) => return is_written,
                Err(error) if matches!(error.code(), Some(404 | 409)) => return false,
                Err(error) => {
                    tracing::warn!(path = self.path(), %error, "Cannot write for a ResourceClaim; retrying");
                    tokio::time::sleep(back_off.next_between(RETRY_DELAY, RETRY_DELAY_MAX)).await;
                    if matches!(error.code(), Some(400..500)) {
                        return false;
                    }
                }
            }
        }
    }

    async fn try_send(&self, client: &Client) -> Result<bool, ClientError> {
        const JSON: &str = "application/json";
        let mut path = self.path();
        let (method, media, body) = match self {
            ClaimWrite::Status { claim, ended } => {
                for consumer in ended {
                    match client
                        .send_value(
                            Method::GET,
                            &pod_path(text(claim, "/metadata/namespace"), text(consumer, "/name")),
                            None,
                        )
                        .await
                    {
                        Ok(pod)
                            if *pod.field(["metadata", "uid"]) == consumer["uid"]
                                && !coracle_object::pod::is_finished(text(
                                    &pod,
                                    "/status/phase",
                                )) =>
                        {
                            return Ok(false);
                        }
                        Err(error) if !error.is_not_found() => return Err(error),
                        _ => {}
                    }
                }
                (Method::PUT, JSON, claim.clone())
            }
            ClaimWrite::Create(claim) => {
                path.truncate(path.rfind('/').unwrap_or(0));
                (Method::POST, JSON, claim.clone())
            }
            ClaimWrite::Delete(claim) => (
                Method::DELETE,
                JSON,
                json!({"preconditions": {"uid": text(claim, "/metadata/uid")}}),
            ),
            ClaimWrite::Evict { uid, .. } => {
                (Method::DELETE, JSON, json!({"preconditions": {"uid": uid}}))
            }
            ClaimWrite::NameInPod { uid, statuses, .. } => (
                Method::PATCH,
                "application/strategic-merge-patch+json",
                json!({"metadata": {"uid": uid}, "status": {"resourceClaimStatuses": statuses}}),
            ),
        };
        client
            .send_value(method, &path, Some((media, &body)))
            .await
            .map(|_| true)
    }
}

fn pod_path(namespace: &str, name: &str) -> String {
    object_path("", "v1", "pods", Some(namespace), Some(name), None)
}
