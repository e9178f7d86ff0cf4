//! Lets a node start on a full disk. Only a running node evicts pods and removes images, and opening its store needs space.

use super::host_record::HostRecord;
use super::reserve;
use coracle_host::lock_directory;
use coracle_node_health::storage::report_repair;
use coracle_raft::FREE_BYTES_MIN;
use coracle_runtime::cgroups::{layout, limits::Limiter};
use coracle_store::StdDisk;
use coracle_store::disk::Disk;
use std::path::Path;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

/// What the store needs to take writes, and what a start writes before that.
const START_BYTES: u64 = FREE_BYTES_MIN + (4 << 20);
/// A start may wait for other servers without a limit.
const FREEZE_TIME_MAX: Duration = Duration::from_secs(20);
/// In the run directory. It tells the next process to thaw the pods if this one is killed.
const FROZEN_MARK: &str = "pods-frozen";

/// Keep it until the node is up.
pub struct FullDiskStart {
    _frozen: Option<FrozenPods>,
}

impl FullDiskStart {
    /// `None`: the disk has room, or the directory cannot be used, which the start then reports.
    pub fn begin(data_dir: &Path) -> Option<FullDiskStart> {
        // A node that has never started has neither a reserve nor pods.
        let record = HostRecord::read(data_dir).transpose()?.ok();
        let _lock = lock_directory(data_dir).ok()?;
        if let Some(record) = record
            .as_ref()
            .filter(|record| record.run_dir.join(FROZEN_MARK).exists())
        {
            thaw(record);
        }

        let is_full = || {
            StdDisk
                .free_bytes(data_dir)
                .is_ok_and(|free| free < START_BYTES)
        };
        if !is_full() {
            return None;
        }
        StdDisk::use_root_blocks(true);
        if !is_full() {
            return Some(FullDiskStart { _frozen: None });
        }

        // A pod that still writes would take the freed space within a second.
        let frozen = record.and_then(|record| {
            let frozen = FrozenPods::begin(record);
            frozen
                .inspect_err(
                    |error| tracing::warn!(%error, "cannot pause the pods during the start"),
                )
                .ok()
        });
        match reserve::release_half(data_dir) {
            Ok(0) => tracing::warn!("the disk is full, and the node's reserve is used up"),
            Ok(bytes) => report_repair(format!(
                "the disk was full at the start, so the node freed {} KiB of its reserve",
                bytes >> 10
            )),
            Err(error) => {
                tracing::warn!(%error, "the disk is full, and the node cannot use its reserve");
            }
        }
        Some(FullDiskStart { _frozen: frozen })
    }
}

impl Drop for FullDiskStart {
    fn drop(&mut self) {
        StdDisk::use_root_blocks(false);
    }
}

/// The pods run again when this is dropped, or after [`FREEZE_TIME_MAX`].
struct FrozenPods {
    end: mpsc::Sender<()>,
    timer: Option<JoinHandle<()>>,
}

impl FrozenPods {
    fn begin(record: HostRecord) -> std::io::Result<FrozenPods> {
        let limiter = Limiter::new(layout()?, record.cgroup_root.clone());
        let cgroups = coracle_kubelet::top_pod_cgroups(&limiter)?;
        let (end, ended) = mpsc::channel();
        if cgroups.is_empty() {
            return Ok(FrozenPods { end, timer: None });
        }

        std::fs::write(record.run_dir.join(FROZEN_MARK), "")?;
        let timer = std::thread::Builder::new().spawn(move || {
            let _ = ended.recv_timeout(FREEZE_TIME_MAX);
            thaw(&record);
        })?;
        let frozen = FrozenPods {
            end,
            timer: Some(timer),
        };

        for cgroup in cgroups {
            limiter.freeze(&cgroup)?;
        }
        Ok(frozen)
    }
}

impl Drop for FrozenPods {
    fn drop(&mut self) {
        let _ = self.end.send(());
        if let Some(timer) = self.timer.take() {
            let _ = timer.join();
        }
    }
}

fn thaw(record: &HostRecord) {
    let thawed = layout().and_then(|layout| {
        let limiter = Limiter::new(layout, record.cgroup_root.clone());
        for cgroup in coracle_kubelet::top_pod_cgroups(&limiter)? {
            limiter.thaw(&cgroup)?;
        }
        std::fs::remove_file(record.run_dir.join(FROZEN_MARK))
    });
    if let Err(error) = thawed {
        let message =
            format!("pods that were paused for a start on a full disk cannot be resumed: {error}");
        coracle_node_health::storage::report_problem(
            message,
            "restart the node",
            Duration::from_hours(24),
        );
    }
}
