//! Prepares the claim of a Compose project for the start of a container.

use super::volumes::pod_volumes;
use crate::spec::build::{Draft, DraftMount};
use crate::spec::volumes::holds_files;
use crate::sync::worker::Worker;
use crate::volumes::compose::{ClaimMount, Request, SeedSource};
use crate::volumes::{self, VolumePath};
use coracle_client::Client;
use coracle_oci::Image;
use coracle_records::compose::{CLAIM, ContainerOptions, Seed};
use coracle_records::compose_runs::KEY_VOLUME;
use coracle_records::compose_volumes::{VOLUMES_FROM, VolumesFrom};
use coracle_runtime::{Propagation, normalize};
use k8s_openapi::api::core::v1::{Pod, Secret, Volume};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

async fn read_hash_key(client: &Client, pod: &Pod) -> Result<String, String> {
    let mut volumes = pod_volumes(pod).iter();
    let name = volumes
        .find(|volume| volume.name == KEY_VOLUME)
        .and_then(|volume| volume.secret.as_ref()?.secret_name.as_ref())
        .ok_or_else(|| format!("volume {KEY_VOLUME:?} must be a Secret"))?;

    let secret = client.get::<Secret>(pod.metadata.namespace.as_deref(), name);
    let secret = secret
        .await
        .map_err(|error| format!("cannot read Secret {name}: {error}"))?;
    Ok(secret.metadata.uid.unwrap_or_default())
}

impl Worker {
    /// Copies seeds and the image's files, and adds the volumes of the image and of `volumes_from` to the draft's mounts.
    pub(super) async fn prepare_claim(
        &mut self,
        container: &str,
        options: &ContainerOptions,
        image: &Image,
        scratch: &Path,
        draft: &mut Draft,
    ) -> Result<(), String> {
        let volumes_from = VolumesFrom::of(&self.pod.metadata, container)
            .map_err(|error| format!("invalid annotation {VOLUMES_FROM}: {error}"))?;
        // A container that only mounts the claim must not see half of another's interrupted copy either.
        let uses_claim = !image.config.volumes.is_empty()
            || draft.mounts.iter().any(|mount| mount.volume == CLAIM);
        let is_needed = !options.seeds.is_empty()
            || !options.filled_from_image.is_empty()
            || !volumes_from.is_empty()
            || options.image_volumes.is_some() && uses_claim;
        if !is_needed {
            return Ok(());
        }

        // A failed start may have left the directory.
        self.remove_dirs(vec![scratch.to_owned()]).await;
        let request = Request {
            volumes_from,
            ..self.claim_request(container, options, image, scratch, draft)?
        };
        let _writing = self.ctx.pauses.begin_writing(&self.pod).await;
        let added = volumes::prepare_claim(&request).await;
        let added = added.map_err(|error| error.to_string())?;

        draft
            .mounts
            .extend(added.into_iter().map(|mount| DraftMount {
                volume: CLAIM.to_owned(),
                sub_path: mount.sub_path,
                target: mount.target,
                read_only: mount.is_read_only,
                propagation: Propagation::None,
                recursive_read_only: false,
                options: Vec::new(),
            }));
        Ok(())
    }

    /// Fails if the claim could not take files with these hashes. Copies nothing.
    pub(super) async fn compare_files(
        &mut self,
        container: &str,
        image: &Image,
        files: BTreeMap<PathBuf, String>,
        is_keyed: bool,
    ) -> Result<(), String> {
        let hash_key = if is_keyed {
            Some(read_hash_key(&self.ctx.client, &self.pod).await?)
        } else {
            None
        };

        let scratch = self.ctx.dirs.writable(&self.uid, container, 0);
        self.remove_dirs(vec![scratch.clone()]).await;
        let request = Request {
            compared: Some(files),
            hash_key,
            ..self.empty_request(container, image, &scratch)?
        };
        let compared = volumes::prepare_claim(&request).await;
        compared.map(drop).map_err(|error| error.to_string())
    }

    fn empty_request(
        &self,
        container: &str,
        image: &Image,
        scratch: &Path,
    ) -> Result<Request, String> {
        let claim = self
            .volume_path(CLAIM, |volume| volume.persistent_volume_claim.is_some())
            .filter(|claim| !claim.is_block)
            .ok_or_else(|| format!("volume {CLAIM:?} must be a claim with a file system"))?;
        let root_fs = self.ctx.puller.images().root_fs(image, scratch);
        let root_fs = root_fs.map_err(|error| error.to_string())?;

        Ok(Request {
            claim: claim.path.clone(),
            is_read_only: claim.read_only,
            layers: root_fs.lower,
            scratch: root_fs.merged,
            service: container.to_owned(),
            ..Request::default()
        })
    }

    fn claim_request(
        &self,
        container: &str,
        options: &ContainerOptions,
        image: &Image,
        scratch: &Path,
        draft: &Draft,
    ) -> Result<Request, String> {
        let filled = options
            .filled_from_image
            .iter()
            .map(|target| claim_mount(draft, target));
        let seeds = options.seeds.iter().map(|seed| self.seed_source(seed));

        Ok(Request {
            security: draft.security.clone(),
            mounted: draft
                .mounts
                .iter()
                .map(|mount| mount.target.clone())
                .collect(),
            filled: filled.collect::<Result<_, _>>()?,
            declared: image.config.volumes.clone(),
            image_volumes: options.image_volumes.clone(),
            seeds: seeds.collect::<Result<_, _>>()?,
            ..self.empty_request(container, image, scratch)?
        })
    }

    fn seed_source(&self, seed: &Seed) -> Result<SeedSource, String> {
        let volume = self.volume_path(&seed.volume, holds_files);
        if volume.is_none() && !seed.volume.is_empty() {
            return Err(format!("volume {:?} must be a Secret", seed.volume));
        }
        Ok(SeedSource {
            seed: seed.clone(),
            volume: volume.map(|volume| volume.path.clone()),
        })
    }

    fn volume_path(&self, name: &str, is_allowed: fn(&Volume) -> bool) -> Option<&VolumePath> {
        let mut volumes = pod_volumes(&self.pod).iter();
        let volume = volumes.find(|volume| volume.name == name && is_allowed(volume))?;
        self.volume_updates.places.get(&volume.name)
    }
}

fn claim_mount(draft: &Draft, path: &str) -> Result<ClaimMount, String> {
    let target = normalize(Path::new(path));
    let mut mounts = draft.mounts.iter();
    let mount = mounts
        .find(|mount| mount.volume == CLAIM && normalize(&mount.target) == target)
        .ok_or_else(|| {
            format!("{path} is to be filled from the image, but is not a mount of volume {CLAIM:?}")
        })?;
    Ok(ClaimMount {
        sub_path: mount.sub_path.clone(),
        target,
        is_read_only: mount.read_only,
    })
}
