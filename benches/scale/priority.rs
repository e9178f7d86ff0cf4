//! Lets the servers and the bench run before hundreds of agents and pods, as if they had boards of their own. Otherwise they
//! get a two-hundredth of the processor each: the servers cannot keep a leader, and the bench cannot end a run that takes too long.

use std::path::{Path, PathBuf};

/// A cgroup with the highest CPU weight. This process is in it, and so are its children until they are removed.
pub struct Priority {
    group: PathBuf,
    root: &'static Path,
}

impl Priority {
    pub fn of(pids: impl Iterator<Item = u32>) -> Priority {
        let (root, file, weight) = if Path::new("/sys/fs/cgroup/cpu").exists() {
            ("/sys/fs/cgroup/cpu", "cpu.shares", "262144")
        } else {
            ("/sys/fs/cgroup", "cpu.weight", "10000")
        };
        let root = Path::new(root);
        let group = root.join(format!("coracle-bench-{}", std::process::id()));
        std::fs::create_dir(&group).unwrap();
        std::fs::write(group.join(file), weight).unwrap();
        for pid in pids.chain([std::process::id()]) {
            move_to(&group, pid);
        }
        Priority { group, root }
    }

    pub fn remove(&self, pid: u32) {
        move_to(self.root, pid);
    }
}

fn move_to(group: &Path, pid: u32) {
    std::fs::write(group.join("cgroup.procs"), pid.to_string()).unwrap();
}

impl Drop for Priority {
    fn drop(&mut self) {
        self.remove(std::process::id());
        if let Err(error) = std::fs::remove_dir(&self.group) {
            eprintln!("cannot remove {}: {error}", self.group.display());
        }
    }
}
