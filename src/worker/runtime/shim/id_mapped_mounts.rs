//! ID-mapped mounts of the image's layers and volumes, for a pod with its own user namespace. They exist only while the
//! container is created; it gets copies of them.

use super::{idmap, user_namespace};
use crate::types::Mount;
use coracle_image::RootFs;
use nix::mount::{MntFlags, umount2};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The mounts. Unmounted when dropped.
#[derive(Debug)]
pub struct IdMappedMounts {
    directory: PathBuf,
    targets: Vec<PathBuf>,
    namespace: File,
    first_user: u32,
}

impl IdMappedMounts {
    /// `place` is the pod's run directory, `first` the host's ID of the pod's root.
    pub fn new(place: &Path, first: u32) -> Result<IdMappedMounts, String> {
        // Use a short name, because overlayfs' options for all layers must fit in one page. Include the process ID,
        // because several containers may start at once.
        let directory = place.join(format!("s{}", std::process::id()));
        let failed = |e: std::io::Error| format!("creating {}: {e}", directory.display());
        fs::create_dir_all(&directory).map_err(failed)?;
        Ok(IdMappedMounts {
            namespace: open_user_namespace(place)?,
            directory,
            targets: Vec::new(),
            first_user: first,
        })
    }

    /// Replaces the image's layers by ID-mapped mounts. The writable directory belongs to the pod, so its owner is
    /// changed instead.
    pub fn map_layers(&mut self, root: &mut RootFs) -> Result<(), String> {
        for layer in &mut root.lower {
            *layer = self.mount(layer)?;
        }
        let owned = fs::metadata(&root.upper).and_then(|data| {
            if data.uid() >= self.first_user {
                return Ok(());
            }
            let (uid, gid) = (self.first_user + data.uid(), self.first_user + data.gid());
            std::os::unix::fs::chown(&root.upper, Some(uid), Some(gid))
        });
        owned.map_err(|e| {
            format!(
                "changing the owner of {} to the pod's users: {e}",
                root.upper.display()
            )
        })
    }

    /// Replaces the sources of `mounts` by ID-mapped mounts.
    pub fn map_volumes(&mut self, mounts: &mut [Mount]) -> Result<(), String> {
        for mount in mounts {
            mount.source = self.mount(&mount.source)?;
        }
        Ok(())
    }

    fn mount(&mut self, source: &Path) -> Result<PathBuf, String> {
        let target = self.directory.join(self.targets.len().to_string());
        let created = fs::metadata(source).and_then(|data| {
            if data.is_dir() {
                fs::create_dir(&target)
            } else {
                File::create(&target).map(drop)
            }
        });
        created.map_err(|e| format!("creating a mount point for {}: {e}", source.display()))?;
        self.targets.push(target.clone());
        idmap::mount(source, &target, &self.namespace)?;
        Ok(target)
    }
}

impl Drop for IdMappedMounts {
    fn drop(&mut self) {
        for target in &self.targets {
            let _ = umount2(target, MntFlags::MNT_DETACH);
            // Remove only empty mount points, in case an unmount failed.
            let _ = fs::remove_file(target).or_else(|_| fs::remove_dir(target));
        }
        let _ = fs::remove_dir(&self.directory);
    }
}

/// Opens the pod's user namespace.
pub fn open_user_namespace(run_directory: &Path) -> Result<File, String> {
    let file = run_directory.join(user_namespace::FILE);
    File::open(&file).map_err(|e| format!("opening {}: {e}", file.display()))
}
