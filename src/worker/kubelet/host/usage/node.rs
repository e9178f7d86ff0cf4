//! Reads the node's resource usage from /proc and statvfs(3).

use super::types::{NodeMemory, NodeUsage};
use procfs::sys::kernel;
use procfs::{CpuTime, Current, CurrentSI, KernelStats, LoadAverage, ProcResult};
use std::path::Path;

/// `/proc/stat` counts in ticks of USER_HZ.
const TICK_NS: u64 = 10_000_000;

/// A figure that cannot be read counts as 0, which its readers take as unknown.
fn or_unknown<T: Default>(read: ProcResult<T>) -> T {
    read.inspect_err(|error| tracing::warn!(%error, "the node's usage is not read"))
        .unwrap_or_default()
}

pub fn memory() -> NodeMemory {
    or_unknown(NodeMemory::read().map_err(Into::into))
}

/// Processor time since the boot.
pub fn cpu_ns() -> u64 {
    or_unknown(KernelStats::current().map(|stats| busy_ns(&stats.total)))
}

/// The number of tasks, and its maximum.
pub fn pids() -> (u64, u64) {
    let tasks = or_unknown(LoadAverage::current().map(|load| load.max));
    // As upstream, use the smaller of both limits.
    let max = kernel::pid_max().and_then(|ids| Ok(ids.unsigned_abs().min(kernel::threads_max()?)));
    (tasks.into(), or_unknown(max).into())
}

pub fn usage() -> NodeUsage {
    let processor = KernelStats::current().map(|stats| (busy_ns(&stats.total), stats.btime));
    let (cpu_ns, booted_s) = or_unknown(processor);
    let (pids, pids_max) = pids();
    let events = or_unknown(procfs::vmstat());
    let count = |name: &str| events.get(name).map_or(0, |count| count.unsigned_abs());

    NodeUsage {
        started_ms: booted_s.saturating_mul(1000).cast_signed(),
        cpu_ns,
        memory: memory(),
        page_faults: count("pgfault"),
        major_page_faults: count("pgmajfault"),
        pids,
        pids_max,
        interfaces: or_unknown(super::network::of_host()),
        ..NodeUsage::default()
    }
}

/// Guest time is included in `user`.
fn busy_ns(time: &CpuTime) -> u64 {
    let interrupts = time.irq.unwrap_or(0) + time.softirq.unwrap_or(0);
    (time.user + time.nice + time.system + interrupts).saturating_mul(TICK_NS)
}

/// Capacity and usage of a filesystem.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Filesystem {
    pub capacity_bytes: u64,
    pub available_bytes: u64,
    pub used_bytes: u64,
    pub inodes: u64,
    pub inodes_free: u64,
}

impl Filesystem {
    /// As it would be without some files.
    pub fn with_freed(self, bytes: u64, inodes: u64) -> Filesystem {
        Filesystem {
            available_bytes: self.available_bytes.saturating_add(bytes),
            used_bytes: self.used_bytes.saturating_sub(bytes),
            inodes_free: self.inodes_free.saturating_add(inodes).min(self.inodes),
            ..self
        }
    }
}

/// The filesystem of `path`. If `path` does not exist yet, uses its nearest existing parent.
pub fn filesystem(path: &Path) -> Option<Filesystem> {
    let at = path.ancestors().find(|parent| parent.exists())?;
    let stat = nix::sys::statvfs::statvfs(at).ok()?;
    #[allow(
        clippy::useless_conversion,
        reason = "32-bit targets have narrower fields"
    )]
    let (size, blocks, free, available, inodes, inodes_free) = (
        u64::from(stat.fragment_size()),
        u64::from(stat.blocks()),
        u64::from(stat.blocks_free()),
        u64::from(stat.blocks_available()),
        u64::from(stat.files()),
        u64::from(stat.files_free()),
    );
    Some(Filesystem {
        capacity_bytes: blocks.saturating_mul(size),
        available_bytes: available.saturating_mul(size),
        used_bytes: blocks.saturating_sub(free).saturating_mul(size),
        inodes,
        inodes_free,
    })
}

/// True if two directories are on the same filesystem. Uses the nearest existing parent of a missing one.
pub fn same_filesystem(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let device = |path: &Path| {
        path.ancestors()
            .find_map(|parent| std::fs::metadata(parent).ok())
            .map(|found| found.dev())
    };
    device(one) == device(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_without_idling() {
        use procfs::FromReadSI;
        let text = "cpu  100 20 30 4000 500 6 7 8 9 9\nctxt 1\nbtime 1700000000\nprocesses 5\n";
        let stats = KernelStats::from_read(text.as_bytes(), procfs::current_system_info()).unwrap();
        assert_eq!(busy_ns(&stats.total), (100 + 20 + 30 + 6 + 7) * TICK_NS);
    }

    #[test]
    fn this_hosts_usage_is_known() {
        let usage = usage();
        assert!(usage.cpu_ns > 0 && usage.started_ms > 0 && usage.memory.available > 0);
        assert!((1..usage.pids_max).contains(&usage.pids));
    }
}
