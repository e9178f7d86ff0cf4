//! The node's part of growing a volume: its file system. The driver's controller has then grown the volume itself.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#csi-volume-expansion>

use super::Csi;
use super::driver::capability;
use crate::inventory::events::{Kind, Recorder};
use crate::spec::volumes::CsiVolume;
use coracle_client::PatchType;
use coracle_client::claim_conditions::{Finding, set_condition};
use coracle_host::back_off;
use coracle_object::quantity::Quantity;
use coracle_volumes::GrowthError;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// The condition of a claim that waits for a node.
const PENDING: &str = "FileSystemResizePending";
const RESIZING: &str = "Resizing";
/// The condition that says why the node has failed.
const NODE_ERROR: &str = "NodeResizeError";
/// How long a pod waits for its replicated claim to show the new size.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pauses after failures; doubles with each.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_mins(2);

/// Whether a node has to do something before the claim has its new size.
pub fn is_pending(claim: &PersistentVolumeClaim) -> bool {
    let status = claim.status.as_ref();
    let mut conditions = status.iter().flat_map(|s| s.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == PENDING && condition.status == "True")
}

/// Why a volume has not grown.
#[derive(Debug, thiserror::Error)]
enum ExpansionError {
    #[error(transparent)]
    Replicated(#[from] GrowthError),
    #[error("{0}")]
    Other(String),
}

impl From<String> for ExpansionError {
    fn from(message: String) -> ExpansionError {
        ExpansionError::Other(message)
    }
}

impl Csi {
    /// Starts growing the volume of a claim that waits for that, in place of any earlier attempt.
    pub fn follow_expansion(self: &Arc<Csi>, claim: PersistentVolumeClaim, recorder: Recorder) {
        let uid = claim.metadata.uid.clone().unwrap_or_default();
        let mut expansions = self.expansions.lock();
        expansions.retain(|_, task| !task.is_finished());
        if is_pending(&claim) {
            let expanding = self.clone().expand_in_background(Box::new(claim), recorder);
            expansions.insert(
                uid,
                AbortOnDropHandle::new(coracle_containment::spawn(expanding)),
            );
        }
    }

    pub fn stop_expansions(&self) {
        self.expansions.lock().clear();
    }

    /// As upstream, a pod waits until a driver has grown its volume. A replicated volume is usable at its old size.
    pub async fn expand_at_mount(
        self: &Arc<Csi>,
        driver: &str,
        claim: PersistentVolumeClaim,
        recorder: Recorder,
    ) -> Result<(), String> {
        if self.built_in(driver).is_none() {
            return self
                .expand(&claim)
                .await
                .map(drop)
                .map_err(|error| error.to_string());
        }

        let expanded = tokio::time::timeout(MOUNT_TIMEOUT, self.expand(&claim)).await;
        if !matches!(expanded, Ok(Ok(_))) {
            self.follow_expansion(claim, recorder);
        }
        Ok(())
    }

    /// Tries until the claim's volume has grown or no pod on this node uses it. The claim's events say what happens.
    async fn expand_in_background(
        self: Arc<Csi>,
        mut claim: Box<PersistentVolumeClaim>,
        recorder: Recorder,
    ) {
        let mut retry = RETRY_MIN;
        loop {
            let result = self.expand(&claim).await;
            let (kind, reason, message) = match &result {
                Ok(false) => return,
                Ok(true) => (
                    Kind::Normal,
                    "FileSystemResizeSuccessful",
                    format!("NodeExpandVolume succeeded on node {}", self.node_name),
                ),
                Err(error) => (
                    Kind::Warning,
                    "VolumeResizeFailed",
                    format!(
                        "NodeExpandVolume failed on node {}: {error}",
                        self.node_name
                    ),
                ),
            };
            let about = ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("PersistentVolumeClaim".to_owned()),
                name: claim.metadata.name.clone(),
                namespace: claim.metadata.namespace.clone(),
                uid: claim.metadata.uid.clone(),
                ..ObjectReference::default()
            };
            recorder.record(about, kind, reason, message);
            let Err(error) = result else {
                return;
            };
            if let ExpansionError::Replicated(error) = error {
                self.report_growth_error(&claim, &error).await;
            }

            tokio::time::sleep(retry).await;
            retry = back_off::doubled(retry, RETRY_MAX);
            match self.reread(&claim).await {
                Some(newest) if !is_pending(&newest) => return,
                Some(newest) => *claim = newest,
                None => {}
            }
        }
    }

    async fn reread(&self, claim: &PersistentVolumeClaim) -> Option<PersistentVolumeClaim> {
        let name = claim.metadata.name.as_deref()?;
        self.client
            .get(claim.metadata.namespace.as_deref(), name)
            .await
            .ok()
    }

    /// If this fails, the next attempt reports again.
    async fn report_growth_error(&self, claim: &PersistentVolumeClaim, error: &GrowthError) {
        let finding = Finding {
            reason: match error {
                GrowthError::NoRoom(_) => "NoRoom",
                GrowthError::Failed(_) => "GrowthFailed",
            },
            message: error.to_string(),
        };
        if let Err(error) = set_condition(&self.client, claim, NODE_ERROR, Some(&finding)).await {
            tracing::warn!(%error, "a claim does not show why it has not grown");
        }
    }

    /// Grows the claim's volume. False: no pod on this node uses it.
    async fn expand(&self, claim: &PersistentVolumeClaim) -> Result<bool, ExpansionError> {
        let spec = claim.spec.as_ref();
        let name = spec.and_then(|spec| spec.volume_name.as_deref());
        let name = name.unwrap_or_default();
        let mut records = self.paths.records(&self.node_name)?.into_iter();
        let is_its = |record: &super::paths::Record| {
            record.name == name && record.volume_lifecycle_mode == "Persistent" && record.is_ready
        };
        let Some(found) = records.find(|found| is_its(&found.record)) else {
            return Ok(false);
        };
        let volume = self.client.get::<PersistentVolume>(None, name).await;
        let volume = volume.map_err(|error| error.to_string())?;
        let spec = volume.spec.clone().unwrap_or_default();
        let size = spec.capacity.as_ref().and_then(|c| c.get("storage"));
        let (Some(source), Some(size)) = (&spec.csi, size) else {
            return Ok(false);
        };
        let bytes = Quantity::parse(&size.0)?.value();
        let wanted = CsiVolume::of_persistent(source, &volume, false);
        if let Some(volumes) = self.built_in(&wanted.driver) {
            volumes.grow(name, bytes.unsigned_abs()).await?;
        } else if let driver = self.driver(&wanted.driver)?
            && let capabilities = driver.capabilities().await?
            && capabilities.expands
        {
            let staging = if capabilities.stages {
                self.paths.staging(&found.record)
            } else {
                PathBuf::new()
            };
            let target = self.paths.target(&found.pod_uid, &found.record);
            let secret = source.node_expand_secret_ref.as_ref().map(Into::into);
            let secrets = self.secret(secret.as_ref()).await?;
            let lock = self.lock(&wanted.driver, &wanted.handle);
            let _guard = lock.lock().await;
            let capability = capability(&wanted, capabilities, None);
            let paths = (&*staging, &*target);
            driver
                .expand(&wanted, paths, bytes, &capability, &secrets)
                .await?;
        }
        // By their keys, because the claim may have got other conditions meanwhile.
        let conditions =
            [PENDING, RESIZING, NODE_ERROR].map(|kind| json!({"type": kind, "$patch": "delete"}));
        let patch = json!({"status": {"capacity": {"storage": size}, "conditions": conditions,
            "allocatedResourceStatuses": null}});
        let (namespace, claim) = (&claim.metadata.namespace, &claim.metadata.name);
        let patched = self.client.patch::<PersistentVolumeClaim>(
            namespace.as_deref(),
            claim.as_deref().unwrap_or_default(),
            Some("status"),
            PatchType::StrategicMerge,
            &patch,
        );
        patched.await.map_err(|error| error.to_string())?;
        tracing::info!(volume = name, size = size.0, "volume grown");
        Ok(true)
    }
}
