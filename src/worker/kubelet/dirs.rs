//! Paths of a pod's files.

use super::logs::collected::{self, CollectedLogs};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Root directories of this node's pods.
#[derive(Debug, Clone)]
pub struct Dirs {
    /// On disk.
    pub pods: PathBuf,
    /// On tmpfs.
    pub run: PathBuf,
    /// The directory that device plugins and storage drivers know: `/var/lib/kubelet`.
    pub root: PathBuf,
    /// The logs of all pods.
    pub logs: PathBuf,
    /// The newest parts of logs that are kept in memory.
    logs_in_memory: PathBuf,
    /// The same as seen from the directory of a container's logs.
    link_to_memory: PathBuf,
    /// Where log collectors find the logs.
    pub collected_logs: CollectedLogs,
}

impl Dirs {
    /// `instance` is a name that no other node of this host has.
    pub fn new(pods: PathBuf, run: PathBuf, root: PathBuf, instance: &str) -> Dirs {
        Dirs {
            // Outside the pods' directories, because log collectors must not see anything else.
            logs: pods.with_file_name("logs"),
            logs_in_memory: run.join("recent-logs"),
            link_to_memory: run.join("recent-logs"),
            collected_logs: CollectedLogs::new(Path::new(collected::ROOT), instance),
            pods,
            run,
            root,
        }
    }

    /// Shows the logs to log collectors. `in_memory`: the board's profile keeps the newest parts in memory.
    pub fn show_logs(&mut self, in_memory: bool) -> io::Result<()> {
        let memory = in_memory.then_some(self.logs_in_memory.as_path());
        self.collected_logs.mount(&self.logs, memory)?;
        if in_memory && !self.logs.is_symlink() {
            // One relative link serves both: for collectors it leads into the read-only mount, for shims to this link.
            let name = self.collected_logs.recent_name();
            collected::replace_link(&self.logs_in_memory, &self.logs.with_file_name(&name))?;
            self.link_to_memory = Path::new("../../..").join(name);
        }
        self.collected_logs.remove_legacy_memory()
    }

    pub fn pod(&self, uid: &str) -> PathBuf {
        self.pods.join(uid)
    }
    pub fn volumes(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("volumes")
    }
    /// Volumes filled from the API, on tmpfs: Secrets must never reach the disk, and ConfigMaps need not wear it.
    pub fn volumes_in_memory(&self, uid: &str) -> PathBuf {
        self.all_volumes_in_memory().join(uid)
    }
    pub fn all_volumes_in_memory(&self) -> PathBuf {
        self.run.join("volumes")
    }
    /// Directories with one entry per pod.
    pub fn roots(&self) -> [PathBuf; 3] {
        [
            self.pods.clone(),
            self.all_volumes_in_memory(),
            self.logs.clone(),
        ]
    }
    /// The directory of a pod's logs, which a link in the pod's own directory leads to.
    pub fn pod_logs(&self, uid: &str) -> PathBuf {
        self.logs.join(uid)
    }
    /// Creates the directory of a pod's logs. Moves logs that an older version has in the pod's own directory; its shims
    /// follow the link.
    pub fn create_pod_logs(&self, uid: &str) -> io::Result<()> {
        let (logs, link) = (self.pod_logs(uid), self.pod(uid).join("logs"));
        match fs::symlink_metadata(&link) {
            Ok(found) if found.is_symlink() => return fs::create_dir_all(logs),
            Ok(_) => {
                fs::create_dir_all(&self.logs)?;
                fs::rename(&link, &logs)?;
            }
            Err(_) => {
                fs::create_dir_all(&logs)?;
                fs::create_dir_all(self.pod(uid))?;
            }
        }
        std::os::unix::fs::symlink(Path::new("../../logs").join(uid), link)
    }
    pub fn container_logs(&self, uid: &str, container: &str) -> PathBuf {
        self.pod(uid).join("logs").join(container)
    }
    pub fn log(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        self.container_logs(uid, container)
            .join(format!("{attempt}.log"))
    }
    /// The directories in which this and older versions keep a pod's newest lines.
    pub fn pod_logs_in_memory(&self, uid: &str) -> [PathBuf; 2] {
        [
            self.logs_in_memory.join(uid),
            self.run.join("logs").join(uid),
        ]
    }
    /// The target of the link to the newest part of a log that is kept in memory.
    pub fn log_in_memory(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        // Shims of older versions need an absolute link, and get their own place. No volume can be named `.logs`.
        let older = [
            self.volumes_in_memory(uid).join(".logs"),
            self.collected_logs.legacy_memory().join(uid),
            self.run.join("logs").join(uid),
        ];
        let older = older.into_iter().find(|logs| logs.exists());
        let logs = older.unwrap_or_else(|| self.link_to_memory.join(uid));
        logs.join(container).join(format!("{attempt}.log"))
    }
    pub fn containers(&self, uid: &str) -> PathBuf {
        self.pod(uid).join("containers")
    }
    /// The writable layer of one run's root filesystem.
    pub fn writable(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        self.containers(uid)
            .join(container)
            .join(attempt.to_string())
    }
    /// The sockets of device plugins.
    pub fn device_plugins(&self) -> PathBuf {
        self.root.join("device-plugins")
    }
    /// The socket for monitors of devices.
    pub fn pod_resources(&self) -> PathBuf {
        self.root.join("pod-resources")
    }
    /// The file behind `terminationMessagePath`.
    pub fn termination_message(&self, uid: &str, container: &str, attempt: u32) -> PathBuf {
        self.termination_messages(uid)
            .join(format!("{container}.{attempt}"))
    }
    pub fn termination_messages(&self, uid: &str) -> PathBuf {
        self.run.join("termination").join(uid)
    }
}

/// The attempt number in a log's file name, rotated or not: `3.log`, `3.log.20250101-000000`.
pub fn log_attempt(file: &Path) -> Option<u32> {
    file.file_name()?
        .to_str()?
        .split_once(".log")?
        .0
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_of_an_older_version_move() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let dirs = Dirs::new(at("pods"), at("run"), at("kubelet"), "one");
        let log = dirs.log("old", "main", 0);
        fs::create_dir_all(log.parent().unwrap()).unwrap();
        fs::write(&log, "before\n").unwrap();
        for uid in ["old", "new", "old"] {
            dirs.create_pod_logs(uid).unwrap();
        }
        assert_eq!(fs::read_to_string(log).unwrap(), "before\n");
        let moved = dirs.pod_logs("old").join("main/0.log");
        assert_eq!(fs::read_to_string(moved).unwrap(), "before\n");
        fs::create_dir(dirs.container_logs("new", "main")).unwrap();
        assert!(dirs.pod_logs("new").join("main").is_dir());
    }
}
