//! Removes what the node has below `/var/lib/kubelet`.

use super::report::Report;
use super::{directory, mounts};
use std::io::ErrorKind::{ConnectionRefused, InvalidInput, NotFound};
use std::os::unix::net::UnixStream;
use std::path::Path;

/// The node's own directories there. Others belong to another kubelet that runs or ran on this machine.
const DIRECTORIES: [&str; 5] = [
    "device-plugins",
    "pod-resources",
    "plugins",
    "plugins_registry",
    "pods",
];

pub fn remove(kubelet_dir: &Path, report: &mut Report) {
    // The node has stopped, so another kubelet answers.
    let socket = kubelet_dir.join("device-plugins/kubelet.sock");
    let name = kubelet_dir.display().to_string();
    match UnixStream::connect(socket) {
        Ok(_) => return report.note(&format!("{name} is in use by another kubelet and stays")),
        // No kubelet listens, or none can because the path is too long for a socket.
        Err(cause) if matches!(cause.kind(), NotFound | ConnectionRefused | InvalidInput) => {}
        Err(cause) => {
            let cause =
                anyhow::Error::from(cause).context("cannot tell whether another kubelet uses it");
            return report.failed("directory", &name, &cause);
        }
    }
    for path in DIRECTORIES.map(|name| kubelet_dir.join(name)) {
        mounts::remove_below(&path, report);
        directory::remove(&path, report);
    }
    // Only if it is empty.
    let _ = std::fs::remove_dir(kubelet_dir);
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::socket::{Shutdown, shutdown};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixListener;

    #[test]
    fn other_kubelets_keep_their_files() {
        let parent = tempfile::tempdir().unwrap();
        let kubelet_dir = parent.path().join("kubelet");
        let plugins = kubelet_dir.join("device-plugins");
        std::fs::create_dir_all(&plugins).unwrap();
        let other = UnixListener::bind(plugins.join("kubelet.sock")).unwrap();
        remove(&kubelet_dir, &mut Report::quiet());
        assert!(plugins.exists());
        // Closing is not enough: a child that another test is starting may have a copy of the socket.
        shutdown(other.as_raw_fd(), Shutdown::Both).unwrap();
        std::fs::write(kubelet_dir.join("config.yaml"), "").unwrap();
        remove(&kubelet_dir, &mut Report::quiet());
        assert!(!plugins.exists() && kubelet_dir.exists());
        std::fs::remove_file(kubelet_dir.join("config.yaml")).unwrap();
        remove(&kubelet_dir, &mut Report::quiet());
        assert!(!kubelet_dir.exists());
    }
}
