//! Creates volumes before the sandbox and updates them while the pod runs.

use super::fs_group::Storage;
use super::retry_ms;
use super::volume_files::{Wanted, Written};
use crate::containers::images::{PullDecision, PullPolicy, pull_decision};
use crate::inventory::events::Kind;
use crate::pod::clock::now_ms;
use crate::pod::record::Blocked;
use crate::pod::state::{PodFailure, Volumes};
use crate::spec::backups::is_backup;
use crate::spec::containers;
use crate::spec::volumes::{Plan, used_volumes};
use crate::sync::worker::Worker;
use crate::volumes::disks::{self, DISK_NOT_MOUNTED};
use crate::volumes::{self, Ownership, VolumeError, VolumePath};
use coracle_oci::{Image, ImageConfig};
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

/// The reason of a pod whose local claim has lost its directory.
const CLAIM_MISSING: &str = "LocalVolumeMissing";
/// A pod starts within this time after its directory or disk is back.
const MISSING_RETRY_MS: i64 = 10_000;
/// Its event is repeated every ten minutes.
const MISSING_RETRIES_PER_EVENT: u32 = 60;

/// Why a volume was not set up.
pub struct Failure {
    /// `*` if no single one is the cause.
    pub volume: String,
    pub message: String,
    /// The pod is above a limit of the node's memory.
    pub is_too_large: bool,
    /// The waiting reason, if a local claim has lost its directory or a path its disk.
    pub missing: Option<&'static str>,
}

impl Failure {
    pub fn new(volume: &str, why: impl Display) -> Failure {
        Failure {
            volume: volume.to_owned(),
            message: why.to_string(),
            is_too_large: false,
            missing: None,
        }
    }

    fn of_creation(volume: &str, error: &VolumeError) -> Failure {
        let missing = match error {
            VolumeError::ClaimMissing { .. } => Some(CLAIM_MISSING),
            VolumeError::DiskMissing { .. } => Some(DISK_NOT_MOUNTED),
            _ => None,
        };
        Failure {
            missing,
            ..Failure::new(volume, error)
        }
    }

    /// The reason for the status of the first container. Other failures of volumes only have an event, as in upstream.
    fn blocked(&self) -> Option<Blocked> {
        let too_large = self.is_too_large.then_some("CreateContainerConfigError");
        let reason = self.missing.or(too_large)?;
        Some(Blocked {
            reason,
            message: self.message.clone(),
            retry_ms: 0,
        })
    }

    pub fn of_all(why: impl Display) -> Failure {
        Failure::new("*", why)
    }
}

impl Worker {
    /// Such a pod keeps its exclusive claims.
    pub(super) fn has_sandbox(&self) -> bool {
        matches!(self.state.sandbox, crate::pod::state::Sandbox::Alive { .. })
    }

    /// Waits for another pod to give up a claim. There is no back-off, because the check costs no request.
    fn waits_for_claim(&mut self) -> bool {
        const POLL_MS: i64 = 1000;
        const POLLS_PER_EVENT: u32 = 600;
        let pod = without_unused_volumes(&self.pod);
        let blocked = self.ctx.exclusive_claims.blocked_volume(&self.ctx, &pod);
        let Some(volume) = blocked.filter(|_| !self.has_sandbox()) else {
            return false;
        };

        if self.claim_polls.is_multiple_of(POLLS_PER_EVENT) {
            self.record_mount_failure(&Failure::new(volume, crate::sync::exclusive::IN_USE));
        }
        self.claim_polls = self.claim_polls.wrapping_add(1);
        self.state.volumes = Volumes::Retry {
            at_ms: now_ms() + POLL_MS,
            failures: 0,
        };
        true
    }

    pub(crate) async fn prepare_volumes(&mut self) {
        if self.waits_for_claim() {
            return;
        }
        let created = self.create_volumes().await;
        self.show_blocked(created.as_ref().err().and_then(Failure::blocked));
        match created {
            Ok(()) => self.state.volumes = Volumes::Ready,
            Err(failure) => {
                if failure.is_too_large {
                    self.volume_updates.clear();
                }
                let failures = match self.state.volumes {
                    Volumes::Retry { failures, .. } => failures + 1,
                    _ => 0,
                };
                if let Some(reason) = failure.missing {
                    return self.wait_for_directory(reason, failure, failures);
                }
                self.state.volumes = Volumes::Retry {
                    at_ms: now_ms() + retry_ms(failures),
                    failures,
                };
                self.record_mount_failure(&failure);
            }
        }
    }

    fn wait_for_directory(&mut self, reason: &str, failure: Failure, failures: u32) {
        self.state.volumes = Volumes::Retry {
            at_ms: now_ms() + retry_ms(failures).min(MISSING_RETRY_MS),
            failures,
        };
        let is_due = self.claim_polls.is_multiple_of(MISSING_RETRIES_PER_EVENT);
        self.claim_polls = self.claim_polls.wrapping_add(1);
        if is_due {
            self.record_mount_failure(&failure);
            self.ctx.local_volumes.check_now();
        }

        // A backup that waited would hide its failure for a day, and then save whatever took the directory's place.
        if is_backup(&self.pod) {
            self.state.failure.get_or_insert(PodFailure {
                reason: reason.to_owned(),
                message: failure.message,
            });
        }
    }

    /// Shows in the status of the first container why the pod does not start.
    fn show_blocked(&mut self, blocked: Option<Blocked>) {
        let first = containers(&self.pod).next();
        if let Some(record) =
            first.and_then(|(_, first)| self.state.containers.get_mut(&first.name))
        {
            record.blocked = blocked;
        }
    }

    fn record_mount_failure(
        &self,
        Failure {
            volume, message, ..
        }: &Failure,
    ) {
        let message = format!("MountVolume.SetUp failed for volume \"{volume}\" : {message}");
        self.event(None, Kind::Warning, "FailedMount", message);
    }

    async fn create_volumes(&mut self) -> Result<(), Failure> {
        let pod = without_unused_volumes(&self.pod);
        if pod_volumes(&pod).is_empty() {
            return Ok(());
        }
        let Written {
            mut paths,
            versions,
            others: mut plans,
        } = self.write_volume_files(&pod, Wanted::All).await?;
        paths.extend(self.take_volumes_without_disk(&pod, &mut plans).await?);
        let mut images = BTreeMap::new();
        for (name, plan) in &plans {
            if let Plan::Image {
                reference,
                pull_policy,
            } = plan
            {
                let image = self
                    .volume_image(&pod, reference, pull_policy.as_deref())
                    .await
                    .map_err(|message| Failure::new(name, message))?;
                // A volume needs only the layers.
                images.insert(
                    name.clone(),
                    Image {
                        config: ImageConfig::default(),
                        ..image
                    },
                );
            }
        }
        let mounting = Box::pin(self.mount_drivers_volumes(&pod, &plans));
        let drivers_volumes = mounting.await?;
        let group_directories = super::fs_group::directories(&plans);
        let on_disk = self.ctx.dirs.volumes(&self.uid);
        let in_memory = self.ctx.dirs.volumes_in_memory(&self.uid);
        let ownership = Ownership::of(&pod);
        let store = self.ctx.puller.images().clone();
        let creating = coracle_containment::spawn_blocking(move || {
            for (name, plan) in &plans {
                if let Some(path) = drivers_volumes.get(name) {
                    paths.insert(name.clone(), path.clone());
                    continue;
                }
                let at = on_disk.join(name);
                let mut path = volumes::create(plan, &at, &in_memory.join(name), &ownership)
                    .map_err(|e| Failure::of_creation(name, &e))?;
                if let Some(image) = images.get(name) {
                    path.layers = store
                        .root_fs(image, &at)
                        .map_err(|e| Failure::new(name, e))?
                        .lower;
                }
                paths.insert(name.clone(), path);
            }
            Ok(paths)
        });
        let places = creating.await.unwrap_or_else(|e| Err(Failure::of_all(e)))?;
        // Last, so that the retries for another volume do not repeat it.
        Box::pin(self.apply_fs_group(&pod, group_directories)).await?;

        let watched = self.ctx.watched.clone();
        self.volume_updates
            .volumes_created(&self.pod, places, &versions, &watched);
        Ok(())
    }

    /// Fails if a disk is missing. A pod that runs already must stay under control, so its volumes without a disk are taken out of
    /// `plans` and count as set up. Each start of a container checks them again.
    async fn take_volumes_without_disk(
        &self,
        pod: &Pod,
        plans: &mut Vec<(String, Plan)>,
    ) -> Result<BTreeMap<String, VolumePath>, Failure> {
        let mut places: BTreeMap<String, VolumePath> = BTreeMap::new();
        for (name, plan) in &*plans {
            places.extend(VolumePath::on_host(plan).map(|place| (name.clone(), place)));
        }
        let paths: BTreeMap<String, PathBuf> = places
            .iter()
            .map(|(name, place)| (name.clone(), place.path.clone()))
            .collect();
        let missing = disks::find_missing(&self.ctx.dirs, pod, paths).await;
        let missing = missing.map_err(Failure::of_all)?;

        if let Some((name, error)) = missing.first_key_value()
            && !self.has_sandbox()
        {
            return Err(Failure::of_creation(name, error));
        }
        plans.retain(|(name, _)| !missing.contains_key(name));
        places.retain(|name, _| missing.contains_key(name));
        Ok(places)
    }

    /// Mounts the volumes of storage drivers. Also grows those whose claims wait for a node.
    async fn mount_drivers_volumes(
        &mut self,
        pod: &Pod,
        plans: &[(String, Plan)],
    ) -> Result<BTreeMap<String, VolumePath>, Failure> {
        let mut mounted = BTreeMap::new();
        let mut republished = Vec::new();
        for (name, plan) in plans {
            let Plan::Csi(planned) = plan else {
                continue;
            };
            let failed = |message: String| Failure::new(name, message);
            let mut planned = planned.clone();
            // Boxed: few pods have such volumes, and the futures would enlarge every worker.
            planned.keeps_owners = Box::pin(self.keeps_owners(pod, name, Storage::Driver)).await?;
            let mounting = Box::pin(self.ctx.csi.mount(pod, &planned)).await;
            let (path, requires_republish) = mounting.map_err(failed)?;
            if requires_republish {
                republished.push((*planned).clone());
            }
            let volume = pod_volumes(pod).iter().find(|volume| volume.name == *name);
            if let Some(claim) = volume.and_then(|volume| volumes::claim_name(pod, volume)) {
                let namespace = coracle_object::storage::claim_namespace(&pod.metadata);
                let claim = self.ctx.client.get(Some(namespace), &claim).await;
                let claim = claim.map_err(|error| failed(error.to_string()))?;
                if crate::volumes::csi::is_expansion_pending(&claim) {
                    let recorder = self.ctx.recorder.clone();
                    let expanding = Box::pin(self.ctx.csi.expand_at_mount(
                        &planned.driver,
                        claim,
                        recorder,
                    ));
                    expanding.await.map_err(failed)?;
                }
            }
            let path = VolumePath {
                path,
                read_only: planned.read_only,
                is_remote: true,
                is_block: planned.is_block,
                ..VolumePath::default()
            };
            mounted.insert(name.clone(), path);
        }
        self.volume_updates.republish(republished, now_ms());
        Ok(mounted)
    }

    /// Has storage drivers unmount their volumes. False: not all did, and the next attempt is due later.
    pub(super) async fn unmount_drivers_volumes(&mut self) -> bool {
        let unmounting = Box::pin(self.ctx.csi.unmount_pod(&self.uid));
        let (reason, message) = match (
            unmounting.await,
            Box::pin(self.ctx.resource_claims.unprepare(&self.uid)).await,
        ) {
            (Err((volume, message)), _) => (
                "FailedUnmount",
                format!("UnmountVolume.TearDown failed for volume \"{volume}\" : {message}"),
            ),
            (_, Err(message)) => ("FailedUnprepareDynamicResources", message),
            _ => {
                self.unmount_failures = 0;
                return true;
            }
        };
        self.event(None, Kind::Warning, reason, message);
        self.pause_until_ms = Some(now_ms() + retry_ms(self.unmount_failures));
        self.unmount_failures += 1;
        false
    }

    /// The image of an image volume, pulled if its policy requires it.
    async fn volume_image(
        &self,
        pod: &Pod,
        reference: &str,
        pull_policy: Option<&str>,
    ) -> Result<Image, String> {
        let as_container = Container {
            image: Some(reference.to_string()),
            image_pull_policy: pull_policy.map(str::to_string),
            ..Container::default()
        };
        self.ctx.imported_images.prepare_start(reference).await;
        if let Ok(Some(present)) = self.ctx.puller.images().find_for_pod(reference) {
            self.ctx.puller.verify(&present).await;
        }
        match pull_decision(self.ctx.puller.images(), &as_container) {
            PullDecision::Present(image) => Ok(*image),
            PullDecision::Invalid(message)
            | PullDecision::Never(message)
            | PullDecision::Broken(message) => Err(message),
            PullDecision::Pull { .. } => {
                let keyring = super::image::pod_keyring(&self.ctx, pod).await;
                let policy = PullPolicy::of(&as_container);
                let pulled = self.ctx.puller.pull(pod, reference, policy, keyring).await;
                pulled
                    .result
                    .map(|pulled| pulled.image)
                    .map_err(|e| format!("failed to pull and unpack image \"{reference}\": {e}"))
            }
        }
    }

    /// Updates files when they are due. Returns when to call again.
    pub(crate) async fn update_volumes(&mut self) -> Option<i64> {
        let over = self.state.termination.is_some()
            || self.state.failure.is_some()
            || self.state.volumes != Volumes::Ready;
        if over {
            return None;
        }
        let now_ms = now_ms();
        if self.volume_updates.is_stale(&self.pod, now_ms) {
            self.refresh_files().await;
        }
        for volume in self.volume_updates.due_for_republish(now_ms) {
            if let Err(error) = Box::pin(self.ctx.csi.republish(&self.pod, &volume)).await {
                tracing::warn!(pod = %self.name(), volume = volume.name, error, "volume not published again; retrying");
            }
        }
        self.volume_updates.wake_ms()
    }

    async fn refresh_files(&mut self) {
        let pod = self.pod.clone();
        match self
            .write_volume_files(&without_unused_volumes(&pod), Wanted::Files)
            .await
        {
            Ok(written) => self.volume_updates.files_written(&pod, &written.versions),
            Err(failure) => {
                self.volume_updates.retry_ms =
                    Some(now_ms() + crate::sync::projections::REFRESH_RETRY_MS);
                // Keep the old content. Report a repeated failure only once.
                if self.volume_updates.reported_failure.as_ref() != Some(&failure.message) {
                    self.record_mount_failure(&failure);
                    self.volume_updates.reported_failure = Some(failure.message);
                }
            }
        }
    }

    /// Removes the volumes of a finished pod before the pod is deleted, as upstream's volume manager does.
    pub(crate) async fn remove_volumes(&mut self) {
        if !self.unmount_drivers_volumes().await {
            return;
        }
        let dirs = self.ctx.dirs.clone();
        let uid = self.uid.clone();
        let freed =
            coracle_containment::spawn_blocking(move || volumes::remove_volumes(&dirs, &uid)).await;
        match freed {
            Ok(Ok(())) => {
                self.volume_updates.clear();
                self.state.volumes = Volumes::Absent;
                self.state.volumes_freed = true;
            }
            Ok(Err(error)) => {
                tracing::warn!(pod = %self.name(), %error, "volumes of a finished pod not removed; retrying");
                self.pause();
            }
            Err(error) => {
                tracing::warn!(pod = %self.name(), %error, "volumes of a finished pod not removed; retrying");
                self.pause();
            }
        }
    }
}

pub fn pod_volumes(pod: &Pod) -> &[Volume] {
    pod.spec
        .as_ref()
        .and_then(|s| s.volumes.as_deref())
        .unwrap_or_default()
}

/// As upstream, a volume that no container uses is not created, so its source need not exist.
fn without_unused_volumes(pod: &Arc<Pod>) -> Arc<Pod> {
    let (used, mut result) = (used_volumes(pod), pod.clone());
    if used.len() < pod_volumes(pod).len() {
        let volumes = Arc::make_mut(&mut result)
            .spec
            .as_mut()
            .and_then(|spec| spec.volumes.as_mut());
        if let Some(volumes) = volumes {
            volumes.retain(|volume| used.contains(volume.name.as_str()));
        }
    }
    result
}
