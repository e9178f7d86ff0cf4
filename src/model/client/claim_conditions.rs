//! The conditions of a claim by which its node reports on the file system. They outlive the mount and the node.

use crate::{Client, ClientError, PatchType};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

/// The reason and message of a condition that is true.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub reason: &'static str,
    pub message: String,
}

/// Sets a condition of the claim, or removes it. It writes nothing if the claim has that state.
pub async fn set_condition(
    client: &Client,
    claim: &PersistentVolumeClaim,
    kind: &str,
    finding: Option<&Finding>,
) -> Result<(), ClientError> {
    let old = condition(claim, kind).map(|old| (old.reason.as_deref(), old.message.as_ref()));
    if old == finding.map(|new| (Some(new.reason), Some(&new.message))) {
        return Ok(());
    }

    let entry = match finding {
        Some(Finding { reason, message }) => {
            let now = Time(coracle_object::clock::now());
            json!({"type": kind, "status": "True", "reason": reason, "message": message, "lastTransitionTime": now})
        }
        None => json!({"type": kind, "$patch": "delete"}),
    };
    let patch = json!({"status": {"conditions": [entry]}});
    let namespace = claim.metadata.namespace.as_deref();
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    client
        .patch::<PersistentVolumeClaim>(
            namespace,
            name,
            Some("status"),
            PatchType::StrategicMerge,
            &patch,
        )
        .await
        .map(drop)
}

pub fn condition<'a>(
    claim: &'a PersistentVolumeClaim,
    kind: &str,
) -> Option<&'a PersistentVolumeClaimCondition> {
    let conditions = claim.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind)
}
