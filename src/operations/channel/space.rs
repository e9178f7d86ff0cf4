//! Keeps a channel's files from filling a disk.

use std::path::Path;

/// What a release leaves free, so that it does not make its node evict pods.
pub const SPARE_BYTES: u64 = 256 << 20;
/// Smaller files need no reserve, so that a release can mend the application that fills the disk.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// The space that a file of this size must leave free.
#[derive(Debug, thiserror::Error)]
pub enum SpaceError {
    #[error("it needs {} MiB, and the disk has {} MiB", needed.div_ceil(1 << 20), free >> 20)]
    Full { needed: u64, free: u64 },
    #[error(transparent)]
    Disk(#[from] std::io::Error),
}

pub fn spare_bytes(bytes: u64) -> u64 {
    if bytes > SMALL_BYTES_MAX {
        SPARE_BYTES
    } else {
        0
    }
}

pub fn ensure_space(directory: &Path, needed: u64) -> Result<(), SpaceError> {
    let free = coracle_host::free_bytes(directory)?;
    if needed > free {
        return Err(SpaceError::Full { needed, free });
    }
    Ok(())
}
