//! Removes the processes, cgroups and files of pods without their shims' help.

use super::cgroups::{self, Layout};
use super::client::{error_while, list_pods};
use super::protocol::{CONFIG_FILE, PID_FILE, ShimConfig};
use super::types::{RuntimeConfig, RuntimeError};
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

/// Maximum rounds of killing a shim's processes; with the pause, 10 s in total.
const KILL_ROUNDS_MAX: u32 = 2_000;
const KILL_PAUSE: Duration = Duration::from_millis(5);

/// Kills all shims with a directory in the run directory and all processes in the cgroup root, and removes both. For
/// `coracle reset`.
pub fn remove_all(config: &RuntimeConfig) -> Result<(), RuntimeError> {
    let layout = cgroups::layout().map_err(|e| error_while("reading /sys/fs/cgroup", e))?;
    let root = &config.cgroup_root;
    for (_, path) in list_pods(&config.run_dir)? {
        kill_shim(&layout, root, &path);
    }
    layout
        .kill_all(root, &mut || {})
        .and_then(|()| layout.remove(root))
        .map_err(|e| error_while(format!("removing cgroup {root}"), e))?;
    remove_directory(&config.run_dir)
}

/// Kills the shim of this directory. If it is dead, kills its children that were starting containers, which are in the
/// same cgroup.
fn kill_shim(layout: &Layout, cgroup_root: &str, path: &Path) {
    // Repeat for processes that were just being forked. Processes that survive SIGKILL are found later in the pod's
    // cgroup.
    for _ in 0..KILL_ROUNDS_MAX {
        if !kill_shim_processes(layout, cgroup_root, path) {
            return;
        }
        std::thread::sleep(KILL_PAUSE);
    }
}

/// Returns true if it found a process to kill.
fn kill_shim_processes(layout: &Layout, cgroup_root: &str, path: &Path) -> bool {
    let mut found = false;
    let mut candidates = layout.processes(&format!("{cgroup_root}/{}", super::shim::CGROUP));
    // The shim may have died before it joined its cgroup, or was moved to another one.
    candidates.extend(
        fs::read_to_string(path.join(PID_FILE))
            .ok()
            .and_then(|text| text.trim().parse::<i32>().ok()),
    );
    for pid in candidates {
        // Check that the process belongs to this directory, because process IDs are reused.
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut arguments = line.split(|b| *b == 0).skip(1);
        if pid > 0
            && arguments.next() == Some(b"shim")
            && arguments.next() == Some(path.as_os_str().as_encoded_bytes())
        {
            found = true;
            let _ = nix::sys::signal::kill(
                nix::unistd::Pid::from_raw(pid),
                nix::sys::signal::Signal::SIGKILL,
            );
        }
    }
    found
}

/// Removes the processes, cgroup and files of a pod without a running shim.
pub(super) fn remove_dead_pod(layout: &Layout, path: &Path) -> Result<(), RuntimeError> {
    let file = path.join(CONFIG_FILE);
    let reading = format!("reading {}", file.display());
    let config = match fs::read(&file) {
        Ok(bytes) => match postcard::from_bytes::<ShimConfig>(&bytes) {
            Ok(config) => Some(config),
            // Without its PID file, no shim has run: the configuration was not written completely.
            Err(_) if matches!(path.join(PID_FILE).try_exists(), Ok(false)) => None,
            Err(error) => return Err(error_while(reading, error)),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        // Only this file leads to the pod's processes.
        Err(error) => return Err(error_while(reading, error)),
    };
    if let Some(config) = config {
        kill_shim(layout, &config.cgroup_root, path);
        let pod = format!("{}/{}", config.cgroup_root, config.spec.cgroup);
        layout
            .kill_all(&pod, &mut || {})
            .and_then(|()| layout.remove(&pod))
            .map_err(|e| error_while(format!("removing cgroup {pod}"), e))?;
        layout.remove_empty_parents(&pod);
        layout.remove_empty_parents(&format!("{}/{}", config.cgroup_root, super::shim::CGROUP));
    }
    remove_directory(path)
}

fn remove_directory(path: &Path) -> Result<(), RuntimeError> {
    match coracle_host::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error_while(format!("removing {}", path.display()), error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_whose_configuration_is_unreadable_keeps_its_files() {
        let run_dir = tempfile::tempdir().unwrap();
        let pod = run_dir.path().join("pod");
        let remove = || remove_dead_pod(&Layout::Legacy(Vec::new()), &pod);
        fs::create_dir_all(pod.join(CONFIG_FILE)).unwrap();
        assert!(remove().is_err() && pod.exists());
        fs::remove_dir(pod.join(CONFIG_FILE)).unwrap();
        fs::write(pod.join(CONFIG_FILE), "").unwrap();
        fs::write(pod.join(PID_FILE), "0").unwrap();
        assert!(remove().is_err() && pod.exists());
        fs::remove_file(pod.join(PID_FILE)).unwrap();
        assert!(remove().is_ok() && !pod.exists() && remove().is_ok());
    }
}
