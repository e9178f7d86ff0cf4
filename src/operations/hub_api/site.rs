//! The kind `Site`: a hub's record of one site.

use crate::report::Report;
use crate::secrets::StateError;
use anyhow::ensure;
use coracle_client::{Client, ClientError, DeleteParams, ListParams, PatchType};
use coracle_records::site::{FORGET_ANNOTATION, GROUP, PLURAL};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

pub const SITES: &str = "/apis/coracle.dev/v1/sites";

/// The ID of the token with which the site enrolled.
/// - On: Site
/// - Set by: The hub
/// - Section: Names that Coracle sets
pub const TOKEN_ANNOTATION: &str = "coracle.dev/site-token";
/// The IP address from which the site enrolled.
/// - On: Site
/// - Set by: The hub
/// - Section: Names that Coracle sets
pub const ADDRESS_ANNOTATION: &str = "coracle.dev/site-address";
/// Clusters with this revoked key make a new one.
/// - On: Site
/// - Set by: `site revoke --reenrol`
/// - Section: Names that Coracle sets
pub const REENROL_ANNOTATION: &str = "coracle.dev/site-reenrol";

pub const SILENT: &str = "Silent";
pub const CLONED: &str = "Cloned";

/// By name.
pub type Sites = BTreeMap<String, Arc<Site>>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    pub metadata: ObjectMeta,
    pub spec: SiteSpec,
    #[serde(deserialize_with = "status_or_unknown")]
    pub status: SiteStatus,
}

/// A status that cannot be read must not hide a revocation. It counts as that of a site without a report.
fn status_or_unknown<'de, D: serde::Deserializer<'de>>(input: D) -> Result<SiteStatus, D::Error> {
    let json = serde_json::Value::deserialize(input)?.to_string();
    Ok(serde_json::from_slice(json.as_bytes()).unwrap_or_default())
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteSpec {
    /// The fingerprint of the site's public key.
    pub key: String,
    pub approval: Approval,
}

/// If several Sites have one key, the greatest counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Approval {
    #[default]
    Pending,
    /// The approval comes from a snapshot. The site gets no more than a pending one until a person confirms it.
    Restored,
    Approved,
    #[serde(other)]
    Revoked,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteStatus {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<Report>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<Access>,
    /// The fingerprint of the hub's key that the site trusted at its last report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hub_key: Option<String>,
    /// How far the site's cluster time is ahead of the hub's, if that is notable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_skew_seconds: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub reason: String,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<String>,
    /// The last contact with a silent site, if a running server knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_heartbeat_time: Option<String>,
}

impl Site {
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub fn is_pending_with(&self, token_id: &str) -> bool {
        self.spec.approval == Approval::Pending
            && self.annotation(TOKEN_ANNOTATION) == Some(token_id)
    }

    pub fn is_outdated(&self) -> bool {
        self.status.report.as_ref().is_some_and(Report::is_outdated)
    }

    pub fn is_approved(&self) -> bool {
        self.spec.approval == Approval::Approved
    }

    /// Whether it is approved, or only waits for the confirmation after a restore.
    pub fn was_approved(&self) -> bool {
        matches!(self.spec.approval, Approval::Approved | Approval::Restored)
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata
            .annotations
            .as_ref()?
            .get(key)
            .map(String::as_str)
    }

    /// The condition of this type, if it is true.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        let mut conditions = self.status.conditions.iter();
        conditions.find(|condition| condition.kind == kind && condition.status == "True")
    }

    /// A site that is revoked or cloned needs `force`.
    pub fn ensure_approvable(&self, force: bool) -> Result<(), anyhow::Error> {
        if force || self.was_approved() {
            return Ok(());
        }

        let name = self.name();
        ensure!(
            self.spec.approval != Approval::Revoked,
            "the site {name} is revoked; --force lets everybody in who has its key"
        );
        ensure!(
            self.condition(CLONED).is_none(),
            "several clusters have the key of {name}; separate them with `coracle site revoke --reenrol {name}`"
        );
        Ok(())
    }

    /// Fails if another Site has taken the name, or if this one has been revoked since it was read.
    pub async fn delete(&self, client: &Client) -> Result<(), ClientError> {
        // The API refuses to delete a revoked site without this mark. It stays revoked if the caller ends in between.
        if self.spec.approval == Approval::Revoked {
            let patch = json!({"metadata": {"annotations": {FORGET_ANNOTATION: self.uid()}}});
            client
                .patch::<Site>(None, self.name(), None, PatchType::Merge, &patch)
                .await?;
        }

        let params = DeleteParams {
            precondition_uid: self.metadata.uid.clone(),
            ..DeleteParams::default()
        };
        client.delete::<Site>(None, self.name(), &params).await
    }
}

pub async fn all_sites(client: &Client) -> Result<Vec<Site>, StateError> {
    match client.list(None, &ListParams::default()).await {
        Err(error) if error.is_not_found() => Err(StateError::NoHub),
        listed => Ok(listed?.0),
    }
}

impl k8s_openapi::Resource for Site {
    const API_VERSION: &'static str = "coracle.dev/v1";
    const GROUP: &'static str = "coracle.dev";
    const KIND: &'static str = "Site";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "sites";
    type Scope = k8s_openapi::ClusterResourceScope;
}

/// The ceiling that a site sets for the hub's users.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    #[default]
    None,
    View,
    Admin,
}

#[derive(Debug, thiserror::Error)]
#[error("expected none, view or admin")]
pub struct InvalidAccess;

impl FromStr for Access {
    type Err = InvalidAccess;

    fn from_str(text: &str) -> Result<Access, InvalidAccess> {
        let mut all = [Access::None, Access::View, Access::Admin].into_iter();
        all.find(|access| access.to_string() == text)
            .ok_or(InvalidAccess)
    }
}

impl fmt::Display for Access {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Access::None => "none",
            Access::View => "view",
            Access::Admin => "admin",
        })
    }
}

/// The path below which a hub serves the API of `site`.
pub fn prefix(site: &str) -> String {
    format!("/apis/{GROUP}/v1/{PLURAL}/{site}/proxy")
}
