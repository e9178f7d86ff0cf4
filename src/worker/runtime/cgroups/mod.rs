//! The machine's cgroup hierarchies (v1, hybrid, v2), and operations on cgroups: create, join, kill, count OOM kills,
//! remove. `libcontainer` sets a container's first limits, [`limits`] all others.

pub mod limits;

use coracle_host::mounts::{self, Mount};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROOT: &str = "/sys/fs/cgroup";
/// Maximum rounds of killing processes that fork meanwhile; with the pause, 10 s in total.
const KILL_ROUNDS_MAX: u32 = 2_000;
const KILL_PAUSE: Duration = Duration::from_millis(5);
/// Maximum attempts to create a cgroup while its empty parents are removed with other pods.
const CREATE_ATTEMPTS_MAX: u32 = 100;
/// The v1 controllers whose cgroups libcontainer enters.
const MANAGED_CONTROLLERS: [&str; 12] = [
    "blkio",
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "hugetlb",
    "memory",
    "net_cls",
    "net_prio",
    "perf_event",
    "pids",
];

/// The cgroup version and its mount points.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Layout {
    Unified,
    /// v1 and hybrid: one hierarchy per controller set.
    Legacy(Vec<PathBuf>),
}

/// Detects what is mounted on `/sys/fs/cgroup`.
pub fn layout() -> io::Result<Layout> {
    let stat = nix::sys::statfs::statfs(ROOT).map_err(io::Error::from)?;
    if stat.filesystem_type() == nix::sys::statfs::CGROUP2_SUPER_MAGIC {
        return Ok(Layout::Unified);
    }
    Ok(Layout::Legacy(legacy_mounts(mounts::read()?)))
}

/// Mount points of v1 hierarchies, and of a hybrid's v2 one.
fn legacy_mounts(mut mounts: Vec<Mount>) -> Vec<PathBuf> {
    mounts.retain(|mount| mount.kind.starts_with("cgroup") && mount.point.starts_with(ROOT));
    mounts.into_iter().map(|mount| mount.point).collect()
}

impl Layout {
    fn roots(&self) -> Vec<PathBuf> {
        match self {
            Layout::Unified => vec![PathBuf::from(ROOT)],
            Layout::Legacy(mounts) => mounts.clone(),
        }
    }

    /// Mount points of the v1 hierarchies, without a hybrid's v2 one.
    pub fn legacy_hierarchies(&self) -> Vec<PathBuf> {
        let Layout::Legacy(mounts) = self else {
            return Vec::new();
        };
        let is_legacy = |mount: &&PathBuf| !mount.join("cgroup.controllers").exists();
        mounts.iter().filter(is_legacy).cloned().collect()
    }

    /// Appends the mount point of the hierarchy with `controller` to `path`; `None` if there is none.
    pub fn push_controller_root(&self, controller: &str, path: &mut PathBuf) -> Option<()> {
        match self {
            Layout::Unified => path.push(ROOT),
            // Controllers may be mounted together: `cpu,cpuacct`.
            Layout::Legacy(mounts) => path.push(mounts.iter().find(|mount| {
                mount
                    .file_name()
                    .and_then(|name| name.to_str())
                    .is_some_and(|name| name.split(',').any(|listed| listed == controller))
            })?),
        }
        Some(())
    }

    /// The directories of `cgroup` in all hierarchies.
    pub fn directories(&self, cgroup: &str) -> Vec<PathBuf> {
        self.roots()
            .into_iter()
            .map(|root| root.join(cgroup.trim_start_matches('/')))
            .collect()
    }

    /// Creates `cgroup`. On v2 it also enables the parents' controllers for it; a cgroup with such children cannot have
    /// processes.
    pub fn create(&self, cgroup: &str) -> io::Result<()> {
        retry_if_removed(|| self.create_once(cgroup))
    }

    /// Creates `cgroup` and moves the calling process there.
    pub fn create_and_join(&self, cgroup: &str) -> io::Result<()> {
        retry_if_removed(|| {
            self.create_once(cgroup)?;
            self.join(cgroup)
        })
    }

    fn create_once(&self, cgroup: &str) -> io::Result<()> {
        match self {
            Layout::Unified => {
                let mut at = PathBuf::from(ROOT);
                for part in cgroup.split('/').filter(|p| !p.is_empty()) {
                    enable_controllers(&at)?;
                    at.push(part);
                    create_directory(&at)?;
                }
                Ok(())
            }
            Layout::Legacy(_) => {
                for directory in self.directories(cgroup) {
                    fs::create_dir_all(directory)?;
                }
                Ok(())
            }
        }
    }

    /// Moves the calling process to `cgroup`.
    pub fn join(&self, cgroup: &str) -> io::Result<()> {
        let pid = std::process::id().to_string();
        for directory in self.directories(cgroup) {
            // A v1 cpuset does not inherit CPUs, and without them it accepts no process.
            inherit_cpuset(&directory)?;
            fs::write(directory.join("cgroup.procs"), &pid)?;
        }
        Ok(())
    }

    /// Moves a process to `cgroup` in the hierarchies that libcontainer skips, such as `name=systemd`, `rdma` and a hybrid's
    /// v2 one. Go's automaxprocs fails if a process is outside the cgroup that is mounted in its container.
    pub fn attach_unmanaged(&self, cgroup: &str, pid: i32) -> io::Result<()> {
        let Layout::Legacy(mounts) = self else {
            return Ok(());
        };

        for mount in mounts {
            let name = mount.file_name().unwrap_or_default().to_string_lossy();
            if name
                .split(',')
                .any(|controller| MANAGED_CONTROLLERS.contains(&controller))
            {
                continue;
            }

            let directory = mount.join(cgroup.trim_start_matches('/'));
            match fs::write(directory.join("cgroup.procs"), pid.to_string()) {
                // The container has given controllers to its children, so its v2 cgroup takes no more processes.
                Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Processes in `cgroup`, without descendants.
    pub fn processes(&self, cgroup: &str) -> Vec<i32> {
        let mut found: Vec<i32> = self
            .directories(cgroup)
            .iter()
            .flat_map(|directory| processes(directory))
            .collect();
        found.sort_unstable();
        found.dedup();
        found
    }

    /// The number of processes that the kernel's OOM killer killed in `cgroup`.
    pub fn oom_kills(&self, cgroup: &str) -> u64 {
        let file = match self {
            Layout::Unified => Path::new(ROOT).join(cgroup).join("memory.events"),
            Layout::Legacy(_) => Path::new(ROOT)
                .join("memory")
                .join(cgroup)
                .join("memory.oom_control"),
        };
        fs::read_to_string(file).map_or(0, |text| field(&text, "oom_kill"))
    }

    fn set_frozen(&self, directory: &Path, is_frozen: bool) -> io::Result<()> {
        let (file, value) = match self {
            Layout::Unified => ("cgroup.freeze", if is_frozen { "1" } else { "0" }),
            Layout::Legacy(_) => ("freezer.state", if is_frozen { "FROZEN" } else { "THAWED" }),
        };
        fs::write(directory.join(file), value)
    }

    /// Kills every process in `cgroup` and its descendants; `reap` is called between rounds.
    pub fn kill_all(&self, cgroup: &str, reap: &mut dyn FnMut()) -> io::Result<()> {
        for _ in 0..KILL_ROUNDS_MAX {
            let mut alive = false;
            for directory in self.directories(cgroup) {
                if !directory.exists() {
                    continue;
                }
                // Available since Linux 5.14; older kernels rely on the loop.
                let _ = fs::write(directory.join("cgroup.kill"), "1");
                visit(&directory, &mut |d| {
                    for pid in processes(d) {
                        alive = true;
                        // 0 is a process of another PID namespace; kill(0) would signal our own process group.
                        if pid > 0 {
                            let _ = nix::sys::signal::kill(
                                nix::unistd::Pid::from_raw(pid),
                                nix::sys::signal::Signal::SIGKILL,
                            );
                        }
                    }
                    // In v1 a frozen process does not die.
                    if d.join("freezer.state").exists() {
                        let _ = self.set_frozen(d, false);
                    }
                });
            }
            reap();
            if !alive {
                return Ok(());
            }
            std::thread::sleep(KILL_PAUSE);
        }
        Err(io::Error::other(format!(
            "processes in cgroup {cgroup} survive SIGKILL; look for processes in state D (`ps`)"
        )))
    }

    /// Sends SIGKILL once to every process in `cgroup` and its descendants.
    pub fn kill_once(&self, cgroup: &str) {
        for directory in self.directories(cgroup) {
            visit(&directory, &mut |d| {
                for pid in processes(d).into_iter().filter(|pid| *pid > 0) {
                    let pid = nix::unistd::Pid::from_raw(pid);
                    let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
                }
            });
        }
    }

    /// Removes `cgroup` with its descendants in all hierarchies. Does nothing if it does not exist.
    pub fn remove(&self, cgroup: &str) -> io::Result<()> {
        for directory in self.directories(cgroup) {
            let mut parents_first = Vec::new();
            visit(&directory, &mut |cgroup| {
                parents_first.push(cgroup.to_owned());
            });
            parents_first
                .iter()
                .rev()
                .try_for_each(|cgroup| remove_empty(cgroup))?;
        }
        Ok(())
    }

    /// Removes the empty parents of `cgroup`, up to its first path component.
    pub fn remove_empty_parents(&self, cgroup: &str) {
        let mut at = cgroup.trim_matches('/').to_owned();
        while !at.is_empty() {
            for directory in self.directories(&at) {
                let _ = fs::remove_dir(directory);
            }
            at = at
                .rsplit_once('/')
                .map_or(String::new(), |(p, _)| p.to_owned());
        }
    }
}

/// Repeats `work` if its cgroup disappeared. Removing another pod also removes empty parents, maybe right before they
/// are used.
fn retry_if_removed(work: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let mut result = work();
    for _ in 1..CREATE_ATTEMPTS_MAX {
        match &result {
            // ENODEV: the file was opened before the removal and written after it.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    || error.raw_os_error() == Some(libc::ENODEV) =>
            {
                result = work();
            }
            _ => break,
        }
    }
    result
}

fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Enables this cgroup's controllers for its children, one by one, so that one failure does not affect the others.
fn enable_controllers(directory: &Path) -> io::Result<()> {
    let controllers = fs::read_to_string(directory.join("cgroup.controllers"))?;
    for controller in controllers.split_whitespace() {
        if ["cpu", "memory", "pids", "io", "cpuset", "hugetlb"].contains(&controller) {
            let _ = fs::write(
                directory.join("cgroup.subtree_control"),
                format!("+{controller}"),
            );
        }
    }
    Ok(())
}

fn inherit_cpuset(directory: &Path) -> io::Result<()> {
    for name in ["cpuset.cpus", "cpuset.mems"] {
        let file = directory.join(name);
        // Only v1 has `cpuset.cpu_exclusive`; v2 inherits CPUs.
        if !directory.join("cpuset.cpu_exclusive").exists()
            || !fs::read_to_string(&file)?.trim().is_empty()
        {
            continue;
        }
        if let Some(parent) = directory.parent() {
            inherit_cpuset(parent)?;
            fs::write(&file, fs::read_to_string(parent.join(name))?.trim())?;
        }
    }
    Ok(())
}

fn field(text: &str, name: &str) -> u64 {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .find(|(key, _)| *key == name)
        .and_then(|(_, value)| value.trim().parse().ok())
        .unwrap_or(0)
}

fn processes(directory: &Path) -> Vec<i32> {
    fs::read_to_string(directory.join("cgroup.procs"))
        .unwrap_or_default()
        .lines()
        .filter_map(|line| line.parse().ok())
        .collect()
}

fn children(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

/// Visits parents before their children. Containers may create cgroups of their own, at any depth.
fn visit(directory: &Path, each: &mut dyn FnMut(&Path)) {
    let mut waiting = vec![directory.to_owned()];
    while let Some(directory) = waiting.pop() {
        each(&directory);
        waiting.extend(children(&directory));
    }
}

fn remove_empty(directory: &Path) -> io::Result<()> {
    // A cgroup stays busy for a moment after its last process was reaped.
    for _ in 0..KILL_ROUNDS_MAX {
        match fs::remove_dir(directory) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                if !processes(directory).is_empty() {
                    return Err(error);
                }
                std::thread::sleep(KILL_PAUSE);
            }
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::from_raw_os_error(libc::EBUSY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hybrid_mount_table_names_each_hierarchy() {
        let table = "30 1 0:1 / /sys/fs/cgroup rw - tmpfs tmpfs rw\n\
                     31 30 0:2 / /sys/fs/cgroup/memory rw,relatime shared:1 - cgroup cgroup rw,memory\n\
                     32 30 0:3 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        assert_eq!(
            legacy_mounts(mounts::parse(table.as_bytes())),
            [
                PathBuf::from("/sys/fs/cgroup/memory"),
                PathBuf::from("/sys/fs/cgroup/unified")
            ]
        );
    }

    #[test]
    fn a_process_is_attached_only_where_libcontainer_does_not() {
        let root = tempfile::tempdir().unwrap();
        let mounts = ["cpu,cpuacct", "memory", "rdma", "systemd", "unified"]
            .map(|name| root.path().join(name));
        let layout = Layout::Legacy(mounts.to_vec());
        layout.create("/pod/web").unwrap();

        layout.attach_unmanaged("/pod/web", 7).unwrap();
        let attached = mounts.map(|mount| processes(&mount.join("pod/web")) == [7]);
        assert_eq!(attached, [false, false, true, true, true]);
    }

    #[test]
    fn only_a_lost_race_is_retried() {
        let left = std::cell::Cell::new(3);
        let work = |kind: io::ErrorKind| {
            left.set(left.get() - 1);
            if left.get() > 0 {
                Err(kind.into())
            } else {
                Ok(())
            }
        };
        assert!(retry_if_removed(|| work(io::ErrorKind::NotFound)).is_ok());
        left.set(3);
        assert!(retry_if_removed(|| work(io::ErrorKind::PermissionDenied)).is_err());
        assert!(retry_if_removed(|| Err(io::ErrorKind::NotFound.into())).is_err());
    }

    #[test]
    fn oom_kills_are_read_from_both_formats() {
        for (text, kills) in [
            ("oom_kill_disable 0\nunder_oom 0\noom_kill 3\n", 3),
            ("low 0\nmax 9\noom 1\noom_kill 2\noom_group_kill 0\n", 2),
            ("", 0),
        ] {
            assert_eq!(field(text, "oom_kill"), kills);
        }
    }
}
