//! Lets the servers run before hundreds of agents and pods, as if they had boards of their own. Otherwise they get a
//! two-hundredth of the processor each, and cannot keep a leader.

use std::path::{Path, PathBuf};

/// A cgroup with the highest CPU weight.
pub struct Priority(PathBuf);

impl Priority {
    pub fn of(pids: impl Iterator<Item = u32>) -> Priority {
        let (root, file, weight) = if Path::new("/sys/fs/cgroup/cpu").exists() {
            ("/sys/fs/cgroup/cpu", "cpu.shares", "262144")
        } else {
            ("/sys/fs/cgroup", "cpu.weight", "10000")
        };
        let group = Path::new(root).join(format!("coracle-bench-{}", std::process::id()));
        std::fs::create_dir(&group).unwrap();
        std::fs::write(group.join(file), weight).unwrap();
        for pid in pids {
            std::fs::write(group.join("cgroup.procs"), pid.to_string()).unwrap();
        }
        Priority(group)
    }
}

impl Drop for Priority {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}
