//! Memory budgets for what grows with users' input.

use serde::Deserialize;

/// Each is charged before the memory is allocated. docs/reference/limits.md says what users see.
#[derive(Debug, Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Budgets {
    /// Request bodies and patches, raw and decoded, of all running requests together.
    pub decode_bytes: u64,
    /// The kubelet's memory for one pod: variables, arguments and the files of volumes.
    pub pod_bytes: u64,
    /// The memory of all stored objects together: lists of them, and the caches of controllers and kubelet.
    pub objects_bytes: u64,
}

impl Budgets {
    /// The budgets for a process that may use `memory_bytes`: boards of one profile differ in memory, and a cgroup may
    /// allow less. `None`: unknown.
    pub fn within(self, memory_bytes: Option<u64>) -> Budgets {
        let share = |divisor: u64| memory_bytes.unwrap_or(u64::MAX) / divisor;
        Budgets {
            decode_bytes: self.decode_bytes.min(share(8) * 3),
            pod_bytes: self.pod_bytes.min(share(16)),
            objects_bytes: self.objects_bytes.min(share(8) * 3),
        }
    }
}
