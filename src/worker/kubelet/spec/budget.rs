//! Counts the memory that a pod's spec expands to, before it is allocated.

use super::ConfigError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Memory of a string in a list or map, besides its bytes.
pub const ENTRY_BYTES: usize = 64;
/// A file on tmpfs takes whole pages.
pub const PAGE_BYTES: usize = 4096;
/// The kernel's memory for a file, link or directory on tmpfs.
pub const INODE_BYTES: usize = 1024;

/// A number of bytes that may be used up. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget {
    /// The counted things, in the plural, for the message.
    what: &'static str,
    limit: u64,
    used: Arc<AtomicU64>,
}

impl Default for Budget {
    /// The smallest profiles' budget for a pod.
    fn default() -> Budget {
        Budget::new("the pod's variables, arguments and volumes", 16 << 20)
    }
}

impl Budget {
    pub fn new(what: &'static str, limit: u64) -> Budget {
        let used = Arc::default();
        Budget { what, limit, used }
    }

    /// Call it before allocating `bytes`. After a failure, all further charges fail too.
    pub fn charge(&self, bytes: usize) -> Result<(), ConfigError> {
        let used = self.used().saturating_add(bytes as u64);
        self.used.store(used, Ordering::Relaxed);
        if self.is_exceeded() {
            return Err(too_large(self.what, self.limit));
        }
        Ok(())
    }

    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub fn is_exceeded(&self) -> bool {
        self.used() > self.limit
    }
}

pub fn too_large(what: &str, limit: u64) -> ConfigError {
    ConfigError(format!(
        "{what} are too large: the limit on this node is {}; use fewer or smaller ones",
        size(limit)
    ))
}

/// `16 MiB`, rounded down.
pub fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes >> 10),
        mebibytes => format!("{mebibytes} MiB"),
    }
}
