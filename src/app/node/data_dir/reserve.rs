//! Space and inodes that the node keeps for a start on a full disk: empty files with allocated blocks. They hold no data,
//! so making them writes little, and a copy of the data directory does not grow.

use coracle_store::StdDisk;
use coracle_store::disk::{Disk, DiskFile};
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const DIRECTORY: &str = "reserve";
/// Half of the reserve is twice what the store needs to take writes, in both bytes and inodes.
const FILES: u64 = 512;
const FILE_BYTES: u64 = 128 << 10;
/// The reserve takes at most one part in this many of the free space and inodes.
const SHARE: u64 = 8;

/// Makes what is missing of the reserve. False: the disk has no room for all of it yet.
pub fn fill(data_dir: &Path) -> io::Result<bool> {
    let disk = statfs(data_dir)?;
    // There it would take memory.
    if [TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC].contains(&disk.filesystem_type()) {
        return Ok(true);
    }

    let mut count = FILES.min(StdDisk.free_bytes(data_dir)? / SHARE / FILE_BYTES);
    if disk.files() > 0 {
        #[allow(clippy::useless_conversion)] // It is narrower on some architectures.
        let free_inodes = u64::from(disk.files_free());
        count = count.min(free_inodes / SHARE);
    }
    if count == 0 {
        return Ok(false);
    }

    let directory = data_dir.join(DIRECTORY);
    if !directory.try_exists()? {
        fs::create_dir(&directory)?;
    }
    for number in 0..count {
        let file = File::options()
            .create(true)
            .append(true)
            .open(directory.join(number.to_string()))?;
        if file.metadata()?.blocks() == 0 {
            file.reserve(FILE_BYTES)?;
        }
    }
    Ok(count == FILES)
}

/// Frees half of what is left, so that later starts get some too. Returns the bytes.
pub fn release_half(data_dir: &Path) -> io::Result<u64> {
    let directory = data_dir.join(DIRECTORY);
    let files: Vec<_> = fs::read_dir(&directory)?.collect::<Result<_, _>>()?;

    let mut bytes = 0;
    for file in files.iter().step_by(2) {
        fs::remove_file(file.path())?;
        bytes += FILE_BYTES;
    }
    // ext4 reuses the blocks only after it has committed their release.
    StdDisk.sync_dir(&directory)?;
    Ok(bytes)
}
