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
/// The reserve is only made while the disk has this many times its size to spare.
const SPARE_FACTOR: u64 = 2;

/// Makes what is missing of the reserve. False: the disk has no room for it yet.
pub fn fill(data_dir: &Path) -> io::Result<bool> {
    let disk = statfs(data_dir)?;
    // There it would take memory.
    if [TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC].contains(&disk.filesystem_type()) {
        return Ok(true);
    }
    let has_inodes = disk.files() == 0 || disk.files_free() as f64 >= (SPARE_FACTOR * FILES) as f64;
    if !has_inodes || StdDisk.free_bytes(data_dir)? < SPARE_FACTOR * FILES * FILE_BYTES {
        return Ok(false);
    }

    let directory = data_dir.join(DIRECTORY);
    fs::create_dir_all(&directory)?;
    for number in 0..FILES {
        let file = File::options()
            .create(true)
            .append(true)
            .open(directory.join(number.to_string()))?;
        if file.metadata()?.blocks() == 0 {
            file.reserve(FILE_BYTES)?;
        }
    }
    Ok(true)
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
