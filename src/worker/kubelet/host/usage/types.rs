//! Samples: resource usage at one moment.

use super::disk::DiskUse;
pub use coracle_host::NodeMemory;
use coracle_runtime::CgroupUsage;
use std::collections::BTreeMap;

/// Usage of the whole node at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sample {
    /// Unix milliseconds.
    pub at_ms: i64,
    /// Milliseconds of a monotonic clock.
    pub monotonic_ms: u64,
    /// Time over which rates are averaged, in milliseconds; 0: there are no rates.
    pub window_ms: u64,
    pub node: NodeUsage,
    pub pods: Vec<PodUsage>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeUsage {
    /// Boot time in Unix milliseconds.
    pub started_ms: i64,
    pub cpu_ns: u64,
    /// Billionths of one CPU since the previous sample.
    pub cpu_rate: Option<u64>,
    pub memory: NodeMemory,
    pub page_faults: u64,
    pub major_page_faults: u64,
    /// Number of processes and threads, and its maximum.
    pub pids: u64,
    pub pids_max: u64,
    pub interfaces: Vec<Interface>,
    /// All pods together.
    pub pods: CgroupUsage,
    pub pods_cpu_rate: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodUsage {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// Unix milliseconds.
    pub started_ms: i64,
    /// The pod's cgroup, with a leading `/`.
    pub cgroup: String,
    pub usage: CgroupUsage,
    pub cpu_rate: Option<u64>,
    /// Empty for a pod with `hostNetwork`.
    pub interfaces: Vec<Interface>,
    /// Running containers.
    pub containers: Vec<ContainerUsage>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerUsage {
    pub name: String,
    pub id: String,
    /// As in the pod's status.
    pub image: String,
    pub attempt: u32,
    /// Unix milliseconds.
    pub started_ms: i64,
    pub usage: CgroupUsage,
    pub cpu_rate: Option<u64>,
}

/// One network interface's counters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub rx_bytes: u64,
    pub rx_packets: u64,
    pub rx_errors: u64,
    pub rx_dropped: u64,
    pub tx_bytes: u64,
    pub tx_packets: u64,
    pub tx_errors: u64,
    pub tx_dropped: u64,
}

/// A pod's disk usage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodDisk {
    /// Writable layers by container, including those of exited runs.
    pub root_fs: BTreeMap<String, DiskUse>,
    pub logs: BTreeMap<String, DiskUse>,
    /// emptyDir volumes on disk, by name.
    pub volumes: BTreeMap<String, DiskUse>,
    /// emptyDir volumes in memory; only their own size limits apply.
    pub memory_volumes: BTreeMap<String, DiskUse>,
}

impl PodDisk {
    /// A container's writable layer and logs.
    pub fn of_container(&self, name: &str) -> DiskUse {
        let of = |list: &BTreeMap<String, DiskUse>| list.get(name).copied().unwrap_or_default();
        of(&self.root_fs).and(of(&self.logs))
    }

    /// Everything that counts as ephemeral storage.
    pub fn total(&self) -> DiskUse {
        self.root_fs
            .values()
            .chain(self.logs.values())
            .chain(self.volumes.values())
            .fold(DiskUse::default(), |sum, one| sum.and(*one))
    }
}
