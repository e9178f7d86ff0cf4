//! The signals that stop a node, and what its process does then.

use crate::admin::host;
use coracle_kubectl::Outcome;
use coracle_node::data_dir::disk::{self, DataDisk};
use coracle_node::generation::GenerationChanged;
use coracle_node::{NextStart, SlowStore};
use coracle_upgrade::node::{Record, guard, is_requested};
use std::path::Path;
use std::process::ExitCode;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Why a node stopped, and so what the process does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    Requested,
    /// SIGPWR: the host is about to lose its power, so the pods stop too.
    PowerFailure,
    /// `coracle upgrade` wants to try another binary.
    Upgrade,
    /// The store has failed, and a new process repairs it.
    Repair,
    /// The data directory's disk has gone away, and a new process waits for it.
    DiskLost,
    /// A new process moves the node to the cluster's next generation.
    NewGeneration,
    /// The saved lists have served too long, and a new process waits for the store without them.
    SlowStore,
}

impl StopReason {
    /// Passes on all errors but those that ask for a new process.
    pub fn from_error(error: anyhow::Error) -> Result<StopReason, anyhow::Error> {
        if error.is::<SlowStore>() {
            return Ok(StopReason::SlowStore);
        }
        error
            .downcast()
            .map(|GenerationChanged| StopReason::NewGeneration)
    }

    pub async fn next_start(self, data_dir: &Path) -> NextStart {
        match self {
            // The guard stops the new binary after its trial, and becomes the next node process.
            StopReason::Requested if guard::is_on_trial(data_dir) => NextStart::Planned,
            StopReason::Requested => host::next_start().await,
            StopReason::PowerFailure | StopReason::DiskLost => NextStart::Never,
            StopReason::Upgrade
            | StopReason::Repair
            | StopReason::NewGeneration
            | StopReason::SlowStore => NextStart::Planned,
        }
    }

    /// Whether a reboot or an earlier release may follow. Neither takes unsynced images over.
    pub fn needs_synced_images(self, next_start: NextStart, data_dir: &Path) -> bool {
        match self {
            StopReason::Requested => {
                next_start != NextStart::Planned || guard::is_on_trial(data_dir)
            }
            StopReason::Upgrade => !is_upgrade_to_newer(data_dir),
            StopReason::PowerFailure => true,
            StopReason::Repair
            | StopReason::DiskLost
            | StopReason::NewGeneration
            | StopReason::SlowStore => false,
        }
    }

    /// Whether a planned next process may have the saved lists. An older release would never remove them.
    pub fn hands_over_lists(self, data_dir: &Path) -> bool {
        self == StopReason::Requested
            || self == StopReason::Upgrade && is_upgrade_to_newer(data_dir)
    }

    pub fn finish(self, data_dir: &Path) -> Outcome {
        match self {
            StopReason::Requested | StopReason::PowerFailure => Ok(ExitCode::SUCCESS),
            StopReason::Upgrade => Err(guard::become_guard(data_dir)),
            StopReason::Repair => Ok(guard::start_again("to repair the store")),
            StopReason::DiskLost => Ok(guard::start_again("to wait for the data directory's disk")),
            StopReason::NewGeneration => Ok(guard::start_again("in the cluster's new generation")),
            StopReason::SlowStore => Ok(guard::start_again("to wait for the store")),
        }
    }
}

/// An unreadable record counts as a downgrade, which is the careful choice.
fn is_upgrade_to_newer(data_dir: &Path) -> bool {
    matches!(Record::read(data_dir), Ok(Some(record)) if !record.is_downgrade())
}

/// Abandons `work` when the disk is lost. A store without its disk cannot be closed, and its log has all acknowledged writes.
pub async fn until_lost(
    data_disk: Option<DataDisk>,
    work: impl Future<Output = Result<StopReason, anyhow::Error>>,
) -> Result<StopReason, anyhow::Error> {
    tokio::select! {
        ended = work => ended,
        () = disk::lost(data_disk) => Ok(StopReason::DiskLost),
    }
}

/// SIGINT, SIGTERM and SIGPWR, and SIGUSR2 from `coracle upgrade`.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    power: Signal,
    upgrade: Signal,
}

impl StopSignals {
    pub fn new() -> Result<StopSignals, std::io::Error> {
        Ok(StopSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            power: signal(SignalKind::from_raw(nix::libc::SIGPWR))?,
            upgrade: signal(SignalKind::user_defined2())?,
        })
    }

    /// Waits for a signal that stops the node.
    pub async fn next_reason(&mut self, data_dir: &Path) -> StopReason {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => return StopReason::Requested,
                _ = self.terminate.recv() => return StopReason::Requested,
                _ = self.power.recv() => return StopReason::PowerFailure,
                _ = self.upgrade.recv() => {
                    if is_requested(data_dir) {
                        return StopReason::Upgrade;
                    }
                    tracing::warn!("ignored SIGUSR2, because no upgrade is recorded");
                }
            }
        }
    }

    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
