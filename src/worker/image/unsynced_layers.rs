//! Layers that containers may use before they are on the disk.
//!
//! Such a layer is in the directory of the current boot, and `layers/<hex>` is a symbolic link to it. The next boot
//! removes that directory, so no release ever finds a layer that a power cut has torn. After the sync, the link and the
//! layer swap places. The layer's paths and mounts stay valid.

use super::durable::{sync_parent, write_back_large_files};
use super::layer_checksum::Reading;
use super::layers::{Layers, NewLayer};
use coracle_oci::ImageError;
use coracle_oci::digest::Digest;
use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub struct UnsyncedLayers {
    /// [`NewLayer::disk`] of those that this process has unpacked. Held while a layer is put in its place.
    pub disks: Mutex<BTreeMap<Digest, File>>,
    /// Held during a sync, because a descriptor reports each error only once.
    syncing: Mutex<()>,
}

impl Layers {
    fn is_unsynced(&self, diff_id: &Digest) -> Result<bool, ImageError> {
        let path = self.layer_dir(diff_id);
        let metadata = fs::symlink_metadata(&path);
        Ok(metadata
            .map_err(|error| ImageError::io("read", &path, error))?
            .is_symlink())
    }

    pub(super) fn unsynced_dir(&self, diff_id: &Digest) -> Result<PathBuf, ImageError> {
        Ok(self.boot_dir()?.join(format!("{}.unsynced", diff_id.hex())))
    }

    /// False if an earlier copy is in the way: its sync has failed, and containers may still run on it.
    pub(super) fn may_stay_unsynced(&self, diff_id: &Digest) -> Result<bool, ImageError> {
        Ok(fs::symlink_metadata(self.unsynced_dir(diff_id)?).is_err())
    }

    /// Makes a finished layer available without a sync.
    pub(super) fn commit_unsynced(
        &self,
        diff_id: &Digest,
        layer: NewLayer,
    ) -> Result<(), ImageError> {
        let (link, directory) = (self.layer_dir(diff_id), self.unsynced_dir(diff_id)?);
        let mut disks = self.unsynced.disks.lock();
        // Another pull added the same verified layer first.
        if self.is_complete(diff_id) {
            return Ok(());
        }
        let _damaged = self.discard(diff_id)?;

        let target = Path::new("..").join(directory.strip_prefix(self.dir()).unwrap_or(&directory));
        fs::create_dir_all(self.boot_dir()?)
            .and_then(|()| fs::rename(layer.scratch.path(), &directory))
            .and_then(|()| std::os::unix::fs::symlink(target, &link))
            .map_err(|error| ImageError::io("create", &link, error))?;
        disks.insert(diff_id.clone(), layer.disk);
        drop(disks);

        self.verified.insert(diff_id);
        Ok(())
    }

    /// Makes pinned layers durable. One whose sync fails counts as damaged. Blocks.
    pub(super) fn sync(&self, diff_ids: &[Digest]) -> Result<(), ImageError> {
        let mut unsynced = Vec::new();
        for diff_id in diff_ids {
            if self.is_unsynced(diff_id)? {
                unsynced.push(diff_id);
            }
        }
        if unsynced.is_empty() {
            return Ok(());
        }

        let _only_one = self.unsynced.syncing.lock();
        for diff_id in unsynced.iter().filter(|layer| self.is_complete(layer)) {
            write_back_large_files(&self.tree(diff_id));
        }

        // Go on after a failure, so that one pull replaces all layers that it has hit.
        let mut result = Ok(());
        for diff_id in unsynced {
            result = result.and(self.sync_layer(diff_id));
        }
        result
    }

    fn sync_layer(&self, diff_id: &Digest) -> Result<(), ImageError> {
        let (link, directory) = (self.layer_dir(diff_id), self.unsynced_dir(diff_id)?);
        if !self.is_unsynced(diff_id)? {
            return Ok(());
        }
        if self.check(diff_id)?
            && let Err(error) = self.flush(diff_id)
        {
            // The kernel does not repeat a failed write, so a later sync would succeed without the data.
            self.mark_damaged(diff_id);
            return Err(ImageError::io("flush", &link, error));
        }

        // The layer may have been replaced or found damaged meanwhile.
        let placing = self.unsynced.disks.lock();
        if !self.is_unsynced(diff_id)? {
            return Ok(());
        }
        if !self.check(diff_id)? {
            let damage = io::Error::other("a write has failed, or the layer is damaged");
            return Err(ImageError::io("flush", &link, damage));
        }
        renameat_with(CWD, &directory, CWD, &link, RenameFlags::EXCHANGE)
            .map_err(|errno| ImageError::io("create", &link, errno.into()))?;
        // It is now the link, which the next boot would also remove.
        let _ = fs::remove_file(&directory);
        drop(placing);

        sync_parent(&link)
    }

    fn flush(&self, diff_id: &Digest) -> io::Result<()> {
        let disk = self.unsynced.disks.lock().remove(diff_id);
        if let Some(disk) = disk {
            return Ok(nix::unistd::syncfs(&disk)?);
        }

        // An earlier process has unpacked it, and the report of a failed write may have been lost with that process.
        nix::unistd::syncfs(&File::open(self.dir())?)?;
        let from_disk = Reading {
            is_uncached: true,
            ..Reading::QUICK
        };
        if self.is_intact(diff_id, from_disk)? {
            Ok(())
        } else {
            Err(io::Error::other("the disk returns other data"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::Durability;
    use crate::layers::ExpectedLayer;
    use std::os::unix::fs::OpenOptionsExt;

    #[test]
    fn a_layer_whose_sync_has_failed_is_durable_only_after_another_pull() {
        let dir = tempfile::tempdir().unwrap();
        let layers = Layers::open(dir.path()).unwrap();
        let empty_tar = [0; 1024];
        let diff_id = Digest::of(&empty_tar);
        let expected = ExpectedLayer {
            diff_id: diff_id.clone(),
            transferred: None,
            transferred_bytes: 0,
        };
        let pull = || layers.add(&expected, &empty_tar[..], None, Durability::Deferred);
        let sync = || layers.sync(std::slice::from_ref(&diff_id));
        pull().unwrap();

        // Such a descriptor refuses a sync.
        let mut options = File::options();
        let broken = options.read(true).custom_flags(libc::O_PATH).open("/");
        (layers.unsynced.disks.lock()).insert(diff_id.clone(), broken.unwrap());
        assert!(sync().is_err());
        assert!(sync().is_err(), "a second sync proves nothing");
        assert!(!layers.is_complete(&diff_id));

        pull().unwrap();
        assert!(layers.is_complete(&diff_id) && !layers.is_unsynced(&diff_id).unwrap());
        let first = layers.unsynced_dir(&diff_id).unwrap();
        assert!(first.join("fs").exists(), "containers may run on it");
    }
}
