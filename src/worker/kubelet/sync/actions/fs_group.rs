//! Gives the claims on this node's disk to a pod's `fsGroup`, when upstream does so for `local` volumes: before the pod
//! starts, and only if no other pod uses the claim. Also decides which claims are exempt, whatever their storage.

use super::volumes::Failure;
use crate::inventory::events::Kind;
use crate::spec::backups::runs_backup_steps;
use crate::spec::volumes::Plan;
use crate::sync::exclusive::{ClaimKey, claims_of, uid};
use crate::sync::worker::Worker;
use crate::volumes::Ownership;
use coracle_records::compose::PROJECT;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// With `hostPath`, a claim asks k3s's provisioner for a volume without `fsGroup`.
const VOLUME_TYPE: &str = "volumeType";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Local,
    /// A storage driver, such as that of replicated volumes, applies the group when it mounts the volume.
    Driver,
}

/// The directories to which `fsGroup` applies, by volume.
pub(super) fn directories(plans: &[(String, Plan)]) -> BTreeMap<String, PathBuf> {
    plans
        .iter()
        .filter_map(|(volume, plan)| Some((volume.clone(), plan.fs_group_directory()?.into())))
        .collect()
}

impl Worker {
    pub(super) async fn apply_fs_group(
        &self,
        pod: &Pod,
        mut directories: BTreeMap<String, PathBuf>,
    ) -> Result<(), Failure> {
        let ownership = Ownership::of(pod);
        let Some(group) = ownership.group else {
            return Ok(());
        };
        // A new node process finds the volumes of running pods again.
        if self.has_sandbox() {
            return Ok(());
        }

        for (volume, claim) in claims_of(pod) {
            let Some(directory) = directories.remove(volume) else {
                continue;
            };
            if self.keeps_owners(pod, volume, Storage::Local).await? {
                continue;
            }
            if self.is_in_use(&claim).await {
                self.warn_of_other_group(volume, &directory, group).await?;
                continue;
            }

            let changing =
                coracle_containment::spawn_blocking(move || ownership.apply(&directory, false));
            let changed = changing.await.map_err(Failure::of_all)?;
            changed.map_err(|error| Failure::new(volume, error))?;
        }
        Ok(())
    }

    /// Whether the volume's claim is exempt. That of a Compose project is, because it has the files of all its services.
    pub(super) async fn keeps_owners(
        &self,
        pod: &Pod,
        volume: &str,
        storage: Storage,
    ) -> Result<bool, Failure> {
        let claim = claims_of(pod).find(|(name, _)| *name == volume);
        let (Some((_, (namespace, name))), Some(_)) = (claim, Ownership::of(pod).group) else {
            return Ok(false);
        };
        // A backup's pod may have its group from a webhook.
        if runs_backup_steps(pod) {
            return Ok(true);
        }

        let client = &self.ctx.client;
        let found = client.get::<PersistentVolumeClaim>(Some(&namespace), &name);
        let found = found.await.map_err(|error| Failure::new(volume, error))?;

        let labels = found.metadata.labels.unwrap_or_default();
        if labels.contains_key(PROJECT) {
            let message = format!(
                "fsGroup is not applied to the volume {volume}, because its claim belongs to a Compose project."
            );
            self.event(None, Kind::Warning, "FSGroupNotApplied", message);
            return Ok(true);
        }

        let annotations = found.metadata.annotations.unwrap_or_default();
        let volume_type = annotations.get(VOLUME_TYPE);
        Ok(storage == Storage::Local
            && volume_type.is_some_and(|name| name.eq_ignore_ascii_case("hostPath")))
    }

    /// Whether another pod runs with the claim. A backup does not count, or it would leave the application without access.
    async fn is_in_use(&self, claim: &ClaimKey) -> bool {
        self.ctx.pods.await_listed().await;
        for view in self.ctx.pods.views() {
            let has_claim = claims_of(&view.pod).any(|(_, other)| other == *claim);
            if has_claim
                && !view.is_finished
                && !runs_backup_steps(&view.pod)
                && uid(&view.pod) != self.uid
                && self.ctx.runtime.sandbox(uid(&view.pod)).await.is_some()
            {
                return true;
            }
        }
        false
    }

    async fn warn_of_other_group(
        &self,
        volume: &str,
        directory: &Path,
        group: u32,
    ) -> Result<(), Failure> {
        let found = tokio::fs::metadata(directory).await;
        let present = found.map_err(|error| Failure::new(volume, error))?.gid();
        if present != group {
            let message = format!(
                "The requested fsGroup is {group}, but the volume {volume} has GID {present}, and another pod uses it. Stop that pod, then recreate this one."
            );
            self.event(None, Kind::Warning, "AlreadyMountedVolume", message);
        }
        Ok(())
    }
}
