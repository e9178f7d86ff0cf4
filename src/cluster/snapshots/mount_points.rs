//! Refuses a snapshot directory whose disk is not mounted.

use super::BackupError;
use coracle_host::disks::FSTAB;
use coracle_host::disks::mount_points::MountPoints;
use std::path::Path;

/// Refuses a node's snapshot directory that is a mount point, or a link to one, without its disk.
pub fn check_mounted(directory: &Path) -> Result<(), BackupError> {
    let data_dir = directory.parent().unwrap_or(directory);
    let mounts =
        MountPoints::read(data_dir, Vec::new()).map_err(BackupError::file(Path::new(FSTAB)))?;
    match mounts.unmounted(directory) {
        Some(point) => Err(BackupError::NotMounted { point }),
        None => Ok(()),
    }
}
