//! Simulates a power cut: the content of memory is lost, the disk keeps its files.

#![allow(dead_code)]

use super::{TestNode, eventually};
use std::path::{Path, PathBuf};

/// Does to a node what a reboot does: kills its processes and removes its tmpfs, mounts, cgroups and links.
pub fn power_off(node: &TestNode) {
    assert!(
        !processes(node).is_empty(),
        "shims name their run directory on their command line"
    );
    forget_memory(node);
}

/// The same for a node whose pods have stopped.
pub fn forget_memory(node: &TestNode) {
    assert!(eventually(|| {
        let alive = processes(node);
        for &pid in &alive {
            let pid = nix::unistd::Pid::from_raw(pid);
            let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
        }
        alive.is_empty()
    }));
    let mounted = std::fs::read_to_string("/proc/thread-self/mountinfo").expect("mountinfo");
    let own = [node.run_dir(), node.data_dir()];
    let points = mounted.lines().filter_map(|line| line.split(' ').nth(4));
    for point in points.filter(|p| own.iter().any(|dir| Path::new(p).starts_with(dir))) {
        nix::mount::umount2(point, nix::mount::MntFlags::MNT_DETACH).expect("unmounted");
    }
    coracle_host::remove_dir_all(node.run_dir()).expect("run directory");
    for root in cgroup_roots(node) {
        assert!(
            eventually(|| remove_cgroups(&root)),
            "{} stays",
            root.display()
        );
    }
    super::run(
        node.command_in_namespace("ip")
            .args(["link", "delete", node.bridge()]),
    )
    .must();
}

/// Shims and all processes in the node's cgroups.
fn processes(node: &TestNode) -> Vec<i32> {
    let run_dir = node.run_dir().to_string_lossy().into_owned();
    let root = format!("/{}/", node.cgroup_root());
    let belongs = |pid: &str| {
        let read = |file: &str| std::fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
        String::from_utf8_lossy(&read("cmdline")).contains(&run_dir)
            || String::from_utf8_lossy(&read("cgroup")).contains(&root)
    };
    std::fs::read_dir("/proc")
        .expect("/proc")
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|pid| pid.bytes().all(|byte| byte.is_ascii_digit()) && belongs(pid))
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

/// The node's cgroup in every hierarchy.
fn cgroup_roots(node: &TestNode) -> Vec<PathBuf> {
    let top = Path::new("/sys/fs/cgroup");
    let below = std::fs::read_dir(top).into_iter().flatten().flatten();
    below
        .map(|entry| entry.path())
        .chain([top.to_owned()])
        .map(|hierarchy| hierarchy.join(node.cgroup_root()))
        .filter(|root| root.is_dir())
        .collect()
}

fn remove_cgroups(at: &Path) -> bool {
    for entry in std::fs::read_dir(at).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_cgroups(&entry.path());
        }
    }
    // `cpu` and `cpuacct` can be two names of one hierarchy.
    std::fs::remove_dir(at).is_ok() || !at.exists()
}
