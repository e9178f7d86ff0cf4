//! Finds layers that have changed on disk: before a layer's first use by this process, when a container fails, and in
//! the scrub. A damaged layer is marked as incomplete, so that the next pull or import replaces it.

use super::layer_checksum::{Checksums, Reading, WrittenFiles};
use super::layers::{Layers, SIZE_FILE, list_directory};
use super::{Images, tar_record};
use coracle_host::mirror::is_damage;
use coracle_node_health::storage::report_repair;
use coracle_oci::digest::{Digest, HashingReader};
use coracle_oci::media::LAYER_BYTES_MAX;
use coracle_oci::{Image, ImageError};
use parking_lot::{FairMutex, Mutex};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// A container in a crash loop has its image read this often.
const RECHECK_INTERVAL: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub struct Verified {
    layers: Mutex<BTreeMap<Digest, LayerTrust>>,
    /// Held while a layer is read for a container: pods that start together read a shared one once.
    /// Fair, so that a small image does not wait for all layers of a large one.
    reading: FairMutex<()>,
}

#[derive(Debug, Default)]
struct LayerTrust {
    is_verified: bool,
    suspected: Option<Instant>,
}

impl Verified {
    pub fn insert(&self, diff_id: &Digest) {
        self.layers
            .lock()
            .entry(diff_id.clone())
            .or_default()
            .is_verified = true;
    }

    pub fn retain(&self, is_kept: impl Fn(&Digest) -> bool) {
        self.layers.lock().retain(|diff_id, _| is_kept(diff_id));
    }

    fn contains(&self, diff_id: &Digest) -> bool {
        self.layers
            .lock()
            .get(diff_id)
            .is_some_and(|layer| layer.is_verified)
    }
}

fn diff_ids(image: &Image) -> impl Iterator<Item = Digest> {
    image
        .layers
        .iter()
        .filter_map(|layer| Digest::parse(layer, "layer").ok())
}

impl Layers {
    pub(super) fn is_intact(&self, diff_id: &Digest, reading: Reading<'_>) -> io::Result<bool> {
        let directory = self.layer_dir(diff_id);
        let found = Checksums::compute(&directory, reading, WrittenFiles::default())?;
        match Checksums::read(&directory) {
            Some(stored) if stored == found => return Ok(true),
            Some(stored) if stored.tree != found.tree => return Ok(false),
            // Containers do not need the record; without it, other nodes get this layer elsewhere.
            Some(_) => {
                coracle_host::remove_if_present(directory.join(tar_record::FILE))?;
                return Checksums { record: 0, ..found }
                    .write(&directory)
                    .map(|()| true);
            }
            None => {}
        }
        if let Some(recorded) = self.recorded(diff_id) {
            let replay = recorded.read_from(0, Box::new(|| Ok(())));
            let hashed =
                replay.and_then(|replay| HashingReader::new(replay).drain(2 * LAYER_BYTES_MAX));
            if !hashed.is_ok_and(|(digest, _)| digest == *diff_id) {
                return Ok(false);
            }
        }
        found.write(&directory).map(|()| true)
    }

    /// Returns a description if the layer is damaged. One that cannot be read for another reason is left alone.
    fn find_damage(&self, diff_id: &Digest, reading: Reading<'_>) -> Option<String> {
        let directory = self.layer_dir(diff_id);
        let inode = || {
            fs::symlink_metadata(&directory)
                .map(|metadata| metadata.ino())
                .ok()
        };
        let before = inode();
        let is_intact = self.is_intact(diff_id, reading).unwrap_or_else(|error| {
            tracing::warn!(layer = %diff_id, %error, "cannot verify a layer");
            !is_damage(&error) && error.kind() != ErrorKind::NotFound
        });
        // It may have been removed, replaced or moved by its sync meanwhile.
        if is_intact || before.is_none() || inode() != before {
            return None;
        }
        Some(self.mark_damaged(diff_id))
    }

    /// Returns a description.
    pub(super) fn mark_damaged(&self, diff_id: &Digest) -> String {
        let directory = self.layer_dir(diff_id);
        if let Err(error) = coracle_host::remove_if_present(directory.join(SIZE_FILE)) {
            tracing::warn!(layer = %diff_id, %error, "cannot mark a layer as damaged");
        }
        self.verified.retain(|known| known != diff_id);
        let damage = format!(
            "the image layer {} was damaged; it is fetched again before the next container uses it",
            directory.display()
        );
        report_repair(damage.clone());
        damage
    }

    fn all(&self) -> Result<Vec<Digest>, ImageError> {
        let directories = list_directory(&self.dir().join("layers"))?;
        let names = directories
            .iter()
            .filter_map(|path| path.file_name()?.to_str());
        Ok(names.filter_map(Digest::from_hex).collect())
    }
}

/// The layers of an image directory, for a scrub. A node may be using them.
#[derive(Debug)]
pub struct LayerScrub(Layers);

impl LayerScrub {
    pub fn new(dir: &Path) -> LayerScrub {
        LayerScrub(Layers::at(dir))
    }

    /// About what [`LayerScrub::run`] reads.
    pub fn bytes(&self) -> u64 {
        let layers = self.0.all().unwrap_or_default();
        layers
            .iter()
            .filter_map(|layer| self.0.bytes(layer).ok())
            .sum()
    }

    /// Reads all layers from the disk, and describes the damaged ones. Blocks.
    pub fn run(&self, progress: &dyn Fn(u64)) -> Result<Vec<String>, ImageError> {
        let reading = Reading {
            is_uncached: true,
            progress,
        };
        let mut layers = self.0.all()?;
        // These are known to be damaged, and count as absent.
        layers.retain(|layer| {
            !matches!(
                self.0.layer_dir(layer).join(SIZE_FILE).try_exists(),
                Ok(false)
            )
        });
        Ok(layers
            .iter()
            .filter_map(|layer| self.0.find_damage(layer, reading))
            .collect())
    }
}

impl Images {
    /// Whether [`Images::verify`] has nothing to read.
    pub fn is_verified(&self, image: &Image) -> bool {
        diff_ids(image).all(|layer| self.layers.verified.contains(&layer))
    }

    /// Reads the image's layers, unless this process has. Returns whether all are intact. Blocks.
    pub fn verify(&self, image: &Image) -> bool {
        let verified = &self.layers.verified;
        let mut is_intact = true;
        for layer in diff_ids(image) {
            let _reading = verified.reading.lock();
            if verified.contains(&layer) {
                continue;
            }
            if self.layers.find_damage(&layer, Reading::QUICK).is_none() {
                verified.insert(&layer);
            } else {
                is_intact = false;
            }
        }
        is_intact
    }

    /// Makes the next [`Images::verify`] read the image again, because one of its containers has failed.
    pub fn suspect(&self, image: &Image) {
        let mut layers = self.layers.verified.layers.lock();
        for diff_id in diff_ids(image) {
            let layer = layers.entry(diff_id).or_default();
            if layer
                .suspected
                .is_none_or(|at| at.elapsed() > RECHECK_INTERVAL)
            {
                *layer = LayerTrust {
                    is_verified: false,
                    suspected: Some(Instant::now()),
                };
            }
        }
    }

    /// Resolves after [`Images::announce_damage`].
    pub async fn damage_found(&self) {
        self.damage_found.notified().await;
    }

    /// Wakes those who can supply a damaged image again.
    pub fn announce_damage(&self) {
        self.damage_found.notify_one();
        self.changed.notify_one();
    }
}
