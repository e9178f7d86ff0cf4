//! Limits the memory of a node's process, as on a small board.

#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};

/// A cgroup of 256 MiB, until it is dropped.
pub struct MemoryCap(PathBuf);

impl MemoryCap {
    pub fn new(name: &str) -> MemoryCap {
        let v1 = Path::new("/sys/fs/cgroup/memory");
        let (root, limit) = if v1.is_dir() {
            (v1, "memory.limit_in_bytes")
        } else {
            (Path::new("/sys/fs/cgroup"), "memory.max")
        };
        let cap = MemoryCap(root.join(format!("cap-{}-{name}", std::process::id())));
        std::fs::create_dir(&cap.0).unwrap();
        std::fs::write(cap.0.join(limit), (256 << 20).to_string()).unwrap();
        cap
    }

    pub fn add(&self, pid: u32) {
        std::fs::write(self.0.join("cgroup.procs"), pid.to_string()).unwrap();
    }
}

impl Drop for MemoryCap {
    fn drop(&mut self) {
        // Only an empty cgroup can be removed.
        let processes = std::fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default();
        for process in processes.lines() {
            let _ = std::fs::write(self.0.with_file_name("cgroup.procs"), process);
        }
        let _ = std::fs::remove_dir(&self.0);
    }
}
