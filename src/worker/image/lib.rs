//! Container images: pulled or imported, verified by digest, unpacked once and stacked as overlayfs root file systems.
//!
//! Inputs: image references from pod specs (kubelet) and the command line, layers from registries (`registry`) and
//! archives (`import`), and the node's own binary for the built-in image (`hello`). Outputs: images by ID with the
//! configuration for running them, and the directories of one overlay mount per container, which the runtime mounts.
//!
//! Invariants: a layer in `layers/` is complete, verified by both digests and synced to disk. An image's record is
//! written after its layers and removed before them; names are written last and removed first. Only a pod's pull returns
//! before the sync (`sync`). Until then its image is absent after a reboot, and the images that it replaces stay.
//! Layers used by a running
//! pull or import are pinned and not removed. Layers are streamed, never held in memory, and stored once, except for
//! the compressed spool of an archive during its import. Credentials are kept in memory only. This module does not know
//! pods, containers or the API.
//!
//! Other nodes of the cluster get layers from here, and this node from them: see `neighbours`.
//!
//! Layout of the directory: `layers/`, `l/` (short links), `images/`, `names.json`, `offers/`, `cluster.json`, `replaced/`, `tmp/`; see
//! `layers`, `records`, `image_offers` and `cluster_names`.

pub mod archive_folders;
mod artifact;
mod cluster_names;
mod compat32;
mod copy;
mod directory_metadata;
mod documents;
mod durable;
mod entry;
mod export;
pub mod formats;
mod health_check;
mod hello;
mod image_offers;
mod import;
mod inventory;
mod layer_checksum;
mod layer_stream;
mod layers;
mod migration;
pub mod neighbours;
mod pipeline;
mod platform;
mod pull;
mod records;
mod registry;
mod rootfs;
mod shared_libraries;
mod slots;
mod sources;
mod sparse;
mod sync;
mod tar_reader;
mod tar_record;
mod tree;
mod types;
mod unpack;
mod unsynced_layers;
mod verify;
mod wanted;
pub mod xattr;

pub use artifact::Artifact;
pub use cluster_names::{ClusterImage, ClusterImages, ClusterName, LocalImport, NameRule};
pub use copy::copy_directory;
use coracle_oci::{Image, ImageConfig, ImageError, Progress, Reference, archive};
pub use export::Export;
pub use health_check::HealthCheck;
pub use hello::built_in_image_id;
pub use inventory::ImageUsage;
pub use pull::{PullOrigin, PulledImage, WithoutRegistry};
pub use rootfs::upper_directory;
pub use slots::PULLS;
pub use sources::{ConfigFiles, Credentials, Keyring};
pub use types::RootFs;
pub use verify::LayerScrub;
pub use wanted::WantedImages;

use coracle_oci::digest::Digest;
use coracle_oci::temp_dir::TempDir;
use coracle_profile::ImageProfile;
use durable::Durability;
pub use durable::set_reclaimer;
use image_offers::Offers;
use layers::Layers;
use neighbours::{ArrivingLayers, GivenLayers, Neighbours};
use parking_lot::{Mutex, MutexGuard};
use pull::PullOptions;
use records::Records;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// This node's images. Shared; all methods take `&self`.
#[derive(Debug)]
pub struct Images {
    layers: Arc<Layers>,
    state: Mutex<State>,
    /// Locked before `state`.
    cluster: Mutex<cluster_names::ClusterNames>,
    /// This process has created the directory.
    is_new: bool,
    changed: Notify,
    unsynced_added: Notify,
    /// Locks on layers being fetched, so that two pulls do not fetch the same one.
    layer_locks: pull::LayerLocks,
    /// Limits the layers that all pulls fetch at once, because each needs buffers.
    layer_slots: Arc<slots::TransferSlots>,
    layers_parallel: usize,
    /// How long a registry may send nothing.
    stall_timeout: Duration,
    files: ConfigFiles,
    tokens: Arc<registry::TokenCache>,
    /// The cluster's other nodes; unset in a program without a node.
    neighbours: OnceLock<Arc<dyn Neighbours>>,
    /// The offers of this node's images to other nodes.
    offers: Arc<Offers>,
    arriving: Arc<ArrivingLayers>,
    given: GivenLayers,
    silence: pull::SilenceDetector,
    /// The binary for the built-in image.
    executable: PathBuf,
    damage_found: Notify,
    last_pull_progress: Mutex<Option<std::time::Instant>>,
}

#[derive(Debug)]
struct State {
    records: Records,
    /// The number of running pulls and imports that use a layer.
    pins: BTreeMap<Digest, usize>,
    /// When images were last used, by ID.
    uses: inventory::UsageTimes,
}

/// Protects layers from removal until dropped.
struct PinGuard<'a> {
    images: &'a Images,
    diff_ids: Vec<Digest>,
}

impl Images {
    /// Opens `dir`, removes what an interrupted pull or import left behind, and adds the built-in `coracle.local/hello`
    /// made from `executable`. `files` are read at each pull.
    pub fn open(
        dir: &Path,
        profile: &ImageProfile,
        executable: &Path,
        files: ConfigFiles,
    ) -> Result<Arc<Images>, ImageError> {
        let is_new = !dir.join("names.json").exists();
        let layers = Layers::open(dir)?;
        let mut records = Records::open(dir, layers.boot_dir()?)?;
        let may_be_whole = |layer: &Digest| {
            layers.check(layer).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot check a layer; its images are kept");
                true
            })
        };
        for id in records.remove_incomplete(may_be_whole)? {
            tracing::warn!(image = %id, "image removed because one of its layers is missing; pull or import it again");
        }
        let images = Images {
            layers: Arc::new(layers),
            state: Mutex::new(State {
                records,
                pins: BTreeMap::new(),
                uses: inventory::UsageTimes::default(),
            }),
            cluster: Mutex::new(cluster_names::ClusterNames::open(dir)),
            is_new,
            changed: Notify::new(),
            unsynced_added: Notify::new(),
            layer_locks: pull::LayerLocks::default(),
            layer_slots: slots::TransferSlots::new(profile.layers_parallel),
            layers_parallel: profile.layers_parallel.max(1),
            stall_timeout: Duration::from_millis(profile.stall_ms),
            files,
            tokens: Arc::default(),
            neighbours: OnceLock::new(),
            offers: Arc::new(Offers::open(dir)?),
            arriving: Arc::default(),
            given: GivenLayers::default(),
            silence: pull::SilenceDetector::default(),
            executable: executable.to_owned(),
            damage_found: Notify::new(),
            last_pull_progress: Mutex::default(),
        };
        // Report an invalid file now, not only at the first pull.
        if let Err(error) = images.files.read() {
            tracing::error!(%error, "images cannot be pulled until the registry configuration is corrected");
        }
        hello::ensure(&images, executable)?;
        drop(images.remove_unused_layers()?);
        Ok(Arc::new(images))
    }

    /// The local image for a pod spec's `image`, if present. Also takes an image ID, `sha256:…`.
    pub fn find(&self, reference: &str) -> Result<Option<Image>, ImageError> {
        let state = self.state();
        if is_id(reference) {
            return Ok(state.records.get(reference));
        }
        let name = Reference::parse(reference)?;
        if let Some(id) = state.records.resolve(&name.store_key()) {
            return Ok(state.records.get(id));
        }

        // Docker's archives have no manifests, so the digest of such an image is that of its configuration.
        let image = name
            .digest()
            .and_then(|digest| state.records.get(&digest.to_string()));
        drop(state);
        Ok(image.filter(|image| self.is_imported(image)))
    }

    pub fn is_imported(&self, image: &Image) -> bool {
        self.offers
            .read(&image.id)
            .is_some_and(|offer| offer.is_imported)
    }

    pub fn list(&self) -> Vec<Image> {
        self.state().records.list()
    }

    /// Lets pulls use the cluster's other nodes. Only the first call counts.
    pub fn set_neighbours(&self, neighbours: Arc<dyn Neighbours>) {
        let _ = self.neighbours.set(neighbours);
    }

    fn neighbours(&self) -> Option<Arc<dyn Neighbours>> {
        let neighbours = self.neighbours.get()?;
        (!neighbours.nodes().is_empty()).then(|| Arc::clone(neighbours))
    }

    /// Pulls what is missing. `keyring` holds credentials in addition to the node's own. `progress` is called often and
    /// must return quickly.
    ///
    /// Needs rustls' process-wide default provider (`install_default`) and a tokio runtime.
    pub async fn pull(
        &self,
        reference: &str,
        keyring: &Keyring,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Image, ImageError> {
        let pulled = self.pull_with(reference, keyring, PullOptions::for_user(), progress);
        pulled.await.map(|pulled| pulled.image)
    }

    /// When any pull last received and unpacked a part of a layer.
    pub fn last_pull_progress(&self) -> Option<std::time::Instant> {
        *self.last_pull_progress.lock()
    }

    /// Resolves while a layer's transfer waits for its link, which may take hours.
    pub async fn outage(&self) {
        self.layer_slots.outage().await;
    }

    /// Like [`Images::pull`]. If no registry can be reached, the image that this node has by the name is returned.
    /// The layers count against the share of `application`. A new image is synced later, by [`Images::run_sync_loop`].
    pub async fn pull_for_pod(
        &self,
        reference: &str,
        keyring: &Keyring,
        application: &str,
    ) -> Result<PulledImage, ImageError> {
        let options = PullOptions {
            application: application.into(),
            ..PullOptions::for_pod()
        };
        self.pull_with(reference, keyring, options, &|_| {}).await
    }

    /// Like [`Images::pull`], for an update. If the registry does not have the name or cannot be reached, only an
    /// imported image will do.
    pub async fn pull_update(
        &self,
        reference: &str,
        keyring: &Keyring,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Image, ImageError> {
        let pulled = self
            .pull_with(reference, keyring, PullOptions::for_update(), progress)
            .await?;
        match pulled.origin.without_registry {
            Some(without) if !self.is_imported(&pulled.image) => {
                Err(ImageError::NotUpdated { why: without.why })
            }
            _ => Ok(pulled.image),
        }
    }

    async fn pull_with(
        &self,
        reference: &str,
        keyring: &Keyring,
        options: PullOptions,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<PulledImage, ImageError> {
        let name = Reference::parse(reference)?;
        let progress = |step: Progress| {
            self.note_progress(&step);
            progress(step);
        };
        let result = pull::pull(self, &name, keyring, options, &progress).await;
        if let Err(error) = &result
            && !error.is_transient()
        {
            self.remove_unused_layers_aside().await;
        }
        self.changed.notify_one();
        result
    }

    fn note_progress(&self, step: &Progress) {
        if matches!(step, Progress::Layer { .. }) {
            *self.last_pull_progress.lock() = Some(std::time::Instant::now());
        }
    }

    /// This may delete gigabytes, so it must not block an async thread.
    async fn remove_unused_layers_aside(&self) {
        let removed = self.remove_unused_layers_or_warn();
        if let Err(error) = coracle_containment::spawn_blocking(move || drop(removed)).await {
            tracing::warn!(%error, "cannot remove unused layers; the next start tries again");
        }
    }

    /// Imports an OCI or docker archive (tar, also gzip or zstd) from `reader`. It blocks, so call it from a blocking
    /// thread. Either all images of the archive are imported, or an error is returned and no layer stays. The returned
    /// images have only their names in the archive.
    pub fn import(
        &self,
        reader: &mut dyn std::io::Read,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Vec<Image>, ImageError> {
        self.import_with(reader, import::Importer::Person(&|_| true), progress)
    }

    /// Like [`Images::import`], but garbage collection may remove the images, because their sender still has them.
    pub fn import_replaceable(
        &self,
        reader: &mut dyn std::io::Read,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Vec<Image>, ImageError> {
        self.import_with(reader, import::Importer::Node, progress)
    }

    /// Like [`Images::import_replaceable`], but a tag that names another image keeps doing so, for the pods that use it.
    pub fn import_keeping_tags(
        &self,
        reader: &mut dyn std::io::Read,
    ) -> Result<Vec<Image>, ImageError> {
        self.import_with(reader, import::Importer::Release, &|_| {})
    }

    fn import_with(
        &self,
        reader: &mut dyn std::io::Read,
        importer: import::Importer<'_>,
        progress: &(dyn Fn(Progress) + Send + Sync),
    ) -> Result<Vec<Image>, ImageError> {
        let spool = archive::Spool::read(&self.layers.tmp(), reader)?;
        let result = import::import(self, &spool, importer, progress);
        if result.is_err() {
            drop(self.remove_unused_layers_or_warn());
        }
        self.changed.notify_one();
        result
    }

    /// Removes a tag, and the image with its last tag. Fails if the image's ID is `in_use`, or its successor is not synced.
    pub fn remove(&self, reference: &str, in_use: &dyn Fn(&str) -> bool) -> Result<(), ImageError> {
        let absent = || ImageError::NotOnNode {
            reference: reference.to_owned(),
        };
        let image = self.find(reference)?.ok_or_else(absent)?;
        let name = if is_id(reference) {
            None
        } else {
            Some(Reference::parse(reference)?.store_key())
        };
        let mut state = self.state();
        // The waiter needs this lock, so it sees the result.
        self.changed.notify_one();
        if let Some(name) = name
            && image.tags.iter().any(|tag| *tag != name)
        {
            return state.records.remove_name(&name);
        }
        if in_use(&image.id) {
            return Err(ImageError::InUse {
                reference: reference.to_owned(),
            });
        }
        if state.records.predecessors().contains(&image.id) {
            return Err(ImageError::SuccessorUnsynced {
                reference: reference.to_owned(),
            });
        }
        state.records.remove_image(&image.id)?;
        drop(state);
        self.remove_unused_layers().map(drop)
    }

    /// The image's first layer that is missing or damaged on disk, by diff ID. Pulling the image again restores only
    /// such layers.
    pub fn damaged_layer(&self, image: &Image) -> Option<String> {
        let whole = |layer: &&String| {
            Digest::parse(layer, "layer").is_ok_and(|layer| self.layers.is_complete(&layer))
        };
        image.layers.iter().find(|layer| !whole(layer)).cloned()
    }

    /// Recreates the built-in image if it is damaged.
    pub fn repair_built_in(&self) -> Result<(), ImageError> {
        hello::ensure(self, &self.executable)
    }

    /// Prepares the directories of a container's root file system, with the writable part under `dir`, which is
    /// created.
    pub fn root_fs(&self, image: &Image, dir: &Path) -> Result<RootFs, ImageError> {
        self.state().uses.record_use(&image.id, inventory::now_ms());
        rootfs::prepare(&self.layers, image, dir)
    }

    // The records are valid even if another thread panicked with the lock held.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn pin(&self, diff_ids: &[Digest]) -> PinGuard<'_> {
        let mut state = self.state();
        for diff_id in diff_ids {
            *state.pins.entry(diff_id.clone()).or_default() += 1;
        }
        PinGuard {
            images: self,
            diff_ids: diff_ids.to_vec(),
        }
    }

    /// Records an image whose layers are all present.
    fn record(
        &self,
        id: &str,
        diff_ids: &[Digest],
        config: ImageConfig,
        names: &[String],
        durability: Durability,
    ) -> Result<Image, ImageError> {
        if durability == Durability::Synced {
            coracle_containment::block_in_place(|| self.sync_files(id, diff_ids))?;
        }

        let mut size_bytes = 0;
        for diff_id in diff_ids {
            size_bytes += self.layers.bytes(diff_id)?;
        }
        let result = self
            .state()
            .records
            .put(id, diff_ids, size_bytes, config, names, durability);
        self.unsynced_added.notify_one();
        result
    }

    /// Removes layers that no image and no running pull uses. Their files are deleted when the result is dropped.
    fn remove_unused_layers(&self) -> Result<Vec<TempDir>, ImageError> {
        let state = self.state();
        let mut keep = state.records.layers();
        keep.extend(state.pins.keys().cloned());
        self.offers.sweep(|id| state.records.get(id).is_some())?;
        self.layers.sweep(&keep)
    }

    /// For use after a failure, whose error is the one to return.
    fn remove_unused_layers_or_warn(&self) -> Vec<TempDir> {
        self.remove_unused_layers().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot remove unused layers; the next start tries again");
            Vec::new()
        })
    }
}

impl Drop for PinGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.images.state();
        for diff_id in &self.diff_ids {
            if let Some(count) = state.pins.get_mut(diff_id) {
                *count -= 1;
                if *count == 0 {
                    state.pins.remove(diff_id);
                }
            }
        }
    }
}

fn is_id(reference: &str) -> bool {
    reference
        .strip_prefix("sha256:")
        .and_then(Digest::from_hex)
        .is_some()
}
