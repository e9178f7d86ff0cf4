//! Sets limits of cgroups v1 and v2: for pods, QoS classes, all pods together, and running containers. (`libcontainer`
//! sets a container's first limits.)
//! <https://docs.kernel.org/admin-guide/cgroup-v1/index.html>, <https://docs.kernel.org/admin-guide/cgroup-v2.html>

use super::Layout;
use std::fs;
use std::io;
use std::path::PathBuf;

/// Period of CPU quotas in microseconds: the kernel's and the kubelet's default.
pub const CPU_PERIOD_US: i64 = 100_000;
const SHARES_MIN: u64 = 2;
const SHARES_MAX: u64 = 262_144;
const WEIGHT_MAX: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitValue {
    Unlimited,
    Value(i64),
}

impl From<Option<i64>> for LimitValue {
    fn from(amount: Option<i64>) -> LimitValue {
        amount.map_or(LimitValue::Unlimited, LimitValue::Value)
    }
}

/// Limits of a cgroup; a `None` field is left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits {
    /// In v1's unit: 1024 per CPU.
    pub cpu_shares: Option<u64>,
    /// Microseconds per `CPU_PERIOD_US`.
    pub cpu_quota_us: Option<LimitValue>,
    pub memory_bytes: Option<LimitValue>,
    /// Besides the memory. On v1, each write of `memory_bytes` replaces it, and `None` means no limit.
    pub swap_bytes: Option<LimitValue>,
    pub pids: Option<LimitValue>,
    /// Bytes by page size, such as `2MB`.
    pub huge_pages: Vec<(String, i64)>,
}

/// The handling of a limit whose controller is missing in this kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingController {
    /// Ignore the limit; other code refuses pods that need it.
    Skip,
    Refuse,
}

#[derive(Debug, thiserror::Error)]
pub enum LimitError {
    #[error(
        "a limit of {0} needs the kernel's {0} controller, which is not enabled on this node; `coracle doctor` shows how to enable it"
    )]
    NoController(&'static str),
    #[error("writing {value} to {file}: {cause}")]
    Write {
        file: String,
        value: String,
        cause: io::Error,
    },
}

/// A file to write.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LimitFile {
    controller: &'static str,
    file: String,
    value: String,
    /// The value restricts the cgroup, so it must not be ignored.
    is_restriction: bool,
}

/// Converts v1's `shares` to v2's weight, with the same formula as for containers: 2 becomes 1, 1024 becomes 100, and
/// 262144 becomes 10000.
/// <https://github.com/opencontainers/cgroups/pull/20>
pub fn weight_from_shares(shares: u64) -> u64 {
    match shares {
        0..=SHARES_MIN => 1,
        SHARES_MAX.. => WEIGHT_MAX,
        _ => {
            let log = (shares as f64).log2();
            let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
            (10_f64.powf(exponent).ceil() as u64).clamp(1, WEIGHT_MAX)
        }
    }
}

/// The files to write for `limits`, in order.
fn limit_files(unified: bool, limits: &Limits) -> Vec<LimitFile> {
    let entry = |controller, file: &str, value: String, limits| LimitFile {
        controller,
        file: file.to_owned(),
        value,
        is_restriction: limits,
    };
    // "No limit" is -1 in v1 and max in v2.
    let bound = |bound: LimitValue, none: &str| match bound {
        LimitValue::Unlimited => (none.to_owned(), false),
        LimitValue::Value(amount) => (amount.to_string(), true),
    };
    let mut list = Vec::new();
    if let Some(shares) = limits.cpu_shares {
        // A missing cpu controller is no error, because a weight does not restrict.
        list.push(if unified {
            entry(
                "cpu",
                "cpu.weight",
                weight_from_shares(shares).to_string(),
                false,
            )
        } else {
            let shares = shares.clamp(SHARES_MIN, SHARES_MAX);
            entry("cpu", "cpu.shares", shares.to_string(), false)
        });
    }
    if let Some(quota) = limits.cpu_quota_us {
        let (value, limited) = bound(quota, if unified { "max" } else { "-1" });
        list.push(if unified {
            entry(
                "cpu",
                "cpu.max",
                format!("{value} {CPU_PERIOD_US}"),
                limited,
            )
        } else {
            entry("cpu", "cpu.cfs_quota_us", value, limited)
        });
    }
    // A kernel that does not account for swap lacks its files, which is no error.
    if unified {
        if let Some(bytes) = limits.memory_bytes {
            let (value, limited) = bound(bytes, "max");
            list.push(entry("memory", "memory.max", value, limited));
        }
        if let Some(bytes) = limits.swap_bytes {
            let (value, _) = bound(bytes, "max");
            list.push(entry("memory", "memory.swap.max", value, false));
        }
    } else if let Some(bytes) = limits.memory_bytes {
        // The limit of memory with swap must never be the lower one, so it is lifted first.
        let with_swap = |total: i64| {
            entry(
                "memory",
                "memory.memsw.limit_in_bytes",
                total.to_string(),
                false,
            )
        };
        let (value, limited) = bound(bytes, "-1");
        list.push(with_swap(-1));
        list.push(entry("memory", "memory.limit_in_bytes", value, limited));
        if let (LimitValue::Value(memory), Some(LimitValue::Value(swap))) =
            (bytes, limits.swap_bytes)
        {
            list.push(with_swap(memory.saturating_add(swap)));
        }
    }
    if let Some(count) = limits.pids {
        let (value, limited) = bound(count, "max");
        list.push(entry("pids", "pids.max", value, limited));
    }
    for (size, bytes) in &limits.huge_pages {
        let file = if unified { "max" } else { "limit_in_bytes" };
        let file = format!("hugetlb.{size}.{file}");
        list.push(entry("hugetlb", &file, bytes.to_string(), *bytes > 0));
    }
    list
}

/// Limits and freezes the cgroups below `root`.
#[derive(Debug, Clone)]
pub struct Limiter {
    layout: Layout,
    root: String,
}

impl Limiter {
    pub fn new(layout: Layout, root: String) -> Limiter {
        Limiter { layout, root }
    }

    /// Whether the host has cgroup v2.
    pub fn is_unified(&self) -> bool {
        self.layout == Layout::Unified
    }

    fn directory(&self, controller: &str, below: &str) -> Option<PathBuf> {
        let mut path = PathBuf::new();
        self.layout.push_controller_root(controller, &mut path)?;
        path.push(&self.root);
        if !below.is_empty() {
            path.push(below);
        }
        Some(path)
    }

    /// Sets `limits` on the cgroup `below` the root (empty: the root itself). Blocks, because the kernel may write
    /// pages back before it lowers a memory limit.
    ///
    /// # Errors
    /// The kernel rejects a value, or lacks a controller (always an error for huge pages, whatever `missing` is). Files
    /// already written are not reset.
    pub fn set(
        &self,
        below: &str,
        limits: &Limits,
        missing: MissingController,
    ) -> Result<(), LimitError> {
        for entry in limit_files(self.is_unified(), limits) {
            let directory = self.directory(entry.controller, below);
            let file = directory
                .map(|d| d.join(&entry.file))
                .filter(|f| f.exists());
            let Some(file) = file else {
                let refuse = missing == MissingController::Refuse || entry.controller == "hugetlb";
                if entry.is_restriction && refuse {
                    return Err(LimitError::NoController(entry.controller));
                }
                continue;
            };
            fs::write(&file, &entry.value).map_err(|cause| LimitError::Write {
                file: file.display().to_string(),
                value: entry.value,
                cause,
            })?;
        }
        Ok(())
    }

    /// The cgroups directly below the root that can be frozen.
    pub fn freezable_children(&self) -> io::Result<Vec<String>> {
        let entries = match self.directory("freezer", "").map(fs::read_dir) {
            Some(Ok(entries)) => entries,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => return Ok(Vec::new()),
        };

        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    /// Begins to freeze a cgroup and all in it. Returns whether that is complete; one that does not exist is.
    pub fn freeze(&self, below: &str) -> io::Result<bool> {
        let (file, done) = match self.layout {
            Layout::Unified => ("cgroup.events", "frozen 1"),
            Layout::Legacy(_) => ("freezer.state", "FROZEN"),
        };
        let directory = self
            .directory("freezer", below)
            .ok_or_else(|| io::Error::other("the cgroup controller freezer is not mounted"))?;
        match self
            .layout
            .set_frozen(&directory, true)
            .and_then(|()| fs::read_to_string(directory.join(file)))
        {
            Err(_) if !directory.try_exists()? => Ok(true),
            state => Ok(state?.contains(done)),
        }
    }

    /// Whether the cgroup itself was told to freeze, whatever its parents do.
    pub fn is_freezing(&self, below: &str) -> io::Result<bool> {
        let file = match self.layout {
            Layout::Unified => "cgroup.freeze",
            Layout::Legacy(_) => "freezer.self_freezing",
        };
        let Some(directory) = self.directory("freezer", below) else {
            return Ok(false);
        };
        match fs::read_to_string(directory.join(file)) {
            Err(_) if !directory.try_exists()? => Ok(false),
            state => Ok(state?.trim() == "1"),
        }
    }

    pub fn thaw(&self, below: &str) -> io::Result<()> {
        let Some(directory) = self.directory("freezer", below) else {
            return Ok(());
        };
        match self.layout.set_frozen(&directory, false) {
            Err(_) if !directory.try_exists()? => Ok(()),
            result => result,
        }
    }

    /// Sends SIGKILL to all processes in a cgroup.
    pub fn kill(&self, below: &str) {
        self.layout.kill_once(&format!("{}/{below}", self.root));
    }

    /// Memory charged to the cgroup `below` the root, in bytes; `None` if the kernel does not count it.
    pub fn memory_usage(&self, below: &str) -> Option<i64> {
        let file = match self.layout {
            Layout::Unified => "memory.current",
            Layout::Legacy(_) => "memory.usage_in_bytes",
        };
        let path = self.directory("memory", below)?.join(file);
        fs::read_to_string(path).ok()?.trim().parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(unified: bool, limits: &Limits) -> Vec<String> {
        limit_files(unified, limits)
            .into_iter()
            .map(|e| format!("{}/{}={}", e.controller, e.file, e.value))
            .collect()
    }

    #[test]
    fn both_versions_get_the_same_limits() {
        let limits = Limits {
            cpu_shares: Some(512),
            cpu_quota_us: Some(LimitValue::Value(25_000)),
            memory_bytes: Some(LimitValue::Value(1 << 20)),
            swap_bytes: Some(LimitValue::Value(4096)),
            pids: Some(LimitValue::Value(1024)),
            huge_pages: vec![("2MB".to_owned(), 4 << 20)],
        };
        assert_eq!(
            written(false, &limits),
            [
                "cpu/cpu.shares=512",
                "cpu/cpu.cfs_quota_us=25000",
                "memory/memory.memsw.limit_in_bytes=-1",
                "memory/memory.limit_in_bytes=1048576",
                "memory/memory.memsw.limit_in_bytes=1052672",
                "pids/pids.max=1024",
                "hugetlb/hugetlb.2MB.limit_in_bytes=4194304",
            ]
        );
        assert_eq!(
            written(true, &limits),
            [
                "cpu/cpu.weight=59",
                "cpu/cpu.max=25000 100000",
                "memory/memory.max=1048576",
                "memory/memory.swap.max=4096",
                "pids/pids.max=1024",
                "hugetlb/hugetlb.2MB.max=4194304",
            ]
        );
        let free = Limits {
            cpu_quota_us: Some(LimitValue::Unlimited),
            memory_bytes: Some(LimitValue::Unlimited),
            pids: Some(LimitValue::Unlimited),
            ..Limits::default()
        };
        assert_eq!(
            written(false, &free),
            [
                "cpu/cpu.cfs_quota_us=-1",
                "memory/memory.memsw.limit_in_bytes=-1",
                "memory/memory.limit_in_bytes=-1",
                "pids/pids.max=max"
            ]
        );
        assert_eq!(
            written(true, &free),
            [
                "cpu/cpu.max=max 100000",
                "memory/memory.max=max",
                "pids/pids.max=max"
            ]
        );
        assert_eq!(written(true, &Limits::default()), Vec::<String>::new());
    }

    #[test]
    fn weights_match_the_documented_values() {
        for (shares, expected) in [
            (0, 1),
            (2, 1),
            (102, 17),
            (1024, 100),
            (262_144, 10_000),
            (u64::MAX, 10_000),
        ] {
            assert_eq!(weight_from_shares(shares), expected, "{shares}");
        }
    }

    #[test]
    fn a_missing_controller_is_refused_or_skipped() {
        let root = tempfile::tempdir().unwrap();
        let memory = root.path().join("memory");
        fs::create_dir_all(memory.join("c/p")).unwrap();
        fs::write(memory.join("c/p/memory.limit_in_bytes"), "9").unwrap();
        let limiter = Limiter::new(Layout::Legacy(vec![memory.clone()]), "c".to_owned());
        let limits = Limits {
            cpu_quota_us: Some(LimitValue::Value(1000)),
            memory_bytes: Some(LimitValue::Value(5)),
            ..Limits::default()
        };
        let refused = limiter
            .set("p", &limits, MissingController::Refuse)
            .unwrap_err();
        assert!(refused.to_string().contains("cpu controller"), "{refused}");
        limiter.set("p", &limits, MissingController::Skip).unwrap();
        let file = memory.join("c/p/memory.limit_in_bytes");
        assert_eq!(fs::read_to_string(file).unwrap(), "5");
        let huge = |bytes| Limits {
            huge_pages: vec![("2MB".to_owned(), bytes)],
            ..Limits::default()
        };
        assert!(limiter.set("p", &huge(1), MissingController::Skip).is_err());
        assert!(limiter.set("p", &huge(0), MissingController::Skip).is_ok());
    }
}
