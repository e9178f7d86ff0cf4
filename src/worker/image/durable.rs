//! Writes that survive a power cut, and free disk space.

use coracle_oci::ImageError;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;

/// An ordinary card needs a tenth of a second for this.
const WRITE_BACK_STEP_BYTES: u32 = 1 << 20;
/// Smaller files are left to syncfs(2), which merges their requests. A card takes only 100 requests a second.
const LARGE_FILE_BYTES: u64 = 100_000;

/// When a new image or layer goes to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// Before it is used.
    Synced,
    /// Later, because a pod waits for it.
    Deferred,
}

pub(super) fn replace(path: &Path, bytes: &[u8]) -> Result<(), ImageError> {
    coracle_host::replace_durably(path, bytes).map_err(|error| ImageError::io("write", path, error))
}

/// Syncs the directory of a created, renamed or removed `path`.
pub(super) fn sync_parent(path: &Path) -> Result<(), ImageError> {
    let parent = path.parent().unwrap_or(path);
    File::open(parent)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| ImageError::io("flush", parent, error))
}

/// Writes the large files below `root` in small steps, so that the raft log never waits behind a long queue. The sync
/// that follows has less to do, and reports the errors.
pub(super) fn write_back_large_files(root: &Path) {
    for entry in coracle_host::walk(root).into_iter().flatten() {
        let metadata = entry
            .path()
            .symlink_metadata()
            .ok()
            .filter(std::fs::Metadata::is_file);
        // A sparse file may be far longer than its data.
        let bytes = metadata.map_or(0, |file| file.len().min(file.blocks() * 512));
        if bytes < LARGE_FILE_BYTES {
            continue;
        }

        let Ok(file) = File::open(entry.path()) else {
            continue;
        };
        for offset in (0..bytes).step_by(WRITE_BACK_STEP_BYTES as usize) {
            let _ = coracle_host::write_back_range(&file, offset, WRITE_BACK_STEP_BYTES);
        }
    }
}

pub(super) fn sync_file_system(directory: &Path) -> std::io::Result<()> {
    let open = File::open(directory)?;
    Ok(nix::unistd::syncfs(&open)?)
}

/// Disk space that images leave free, so that a full card still takes the cluster's log. On small disks 1/50 of the
/// size.
const RESERVE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Tries to free that many bytes on the disk of a path. It may block.
type Reclaimer = Box<dyn Fn(&Path, u64) + Send + Sync>;

static RECLAIMER: OnceLock<Reclaimer> = OnceLock::new();

/// Names who can give up space for images. Only the first call counts.
pub fn set_reclaimer(reclaimer: Reclaimer) {
    RECLAIMER.get_or_init(|| reclaimer);
}

/// Like [`free_bytes`], after an attempt to make that `needed_bytes`.
pub(super) fn make_room(path: &Path, needed_bytes: u64) -> Result<u64, ImageError> {
    let free = free_bytes(path)?;
    let Some(reclaim) = RECLAIMER.get().filter(|_| free < needed_bytes) else {
        return Ok(free);
    };
    coracle_containment::block_in_place(|| reclaim(path, needed_bytes - free));
    free_bytes(path)
}

/// Bytes that images may still use on the disk of `path`.
fn free_bytes(path: &Path) -> Result<u64, ImageError> {
    let stat = nix::sys::statvfs::statvfs(path)
        .map_err(|errno| ImageError::io("measure", path, errno.into()))?;
    #[allow(clippy::useless_conversion)] // Narrower on 32-bit boards.
    let bytes = |blocks| u64::from(blocks) * u64::from(stat.fragment_size());
    Ok(without_reserve(
        bytes(stat.blocks_available()),
        bytes(stat.blocks()),
    ))
}

fn without_reserve(available_bytes: u64, total_bytes: u64) -> u64 {
    available_bytes.saturating_sub(RESERVE_BYTES_MAX.min(total_bytes / 50))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_reserved_for_the_log() {
        const MIB: u64 = 1024 * 1024;
        for (available, total, left) in [
            (1000 * MIB, 32_000 * MIB, 936 * MIB),
            (10 * MIB, 32_000 * MIB, 0),
            (100 * MIB, 500 * MIB, 90 * MIB),
        ] {
            assert_eq!(without_reserve(available, total), left);
        }
    }
}
