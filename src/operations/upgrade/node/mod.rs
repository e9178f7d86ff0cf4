//! Upgrades the node on this host.
//!
//! Copies the new binary next to the old one and checks that it is a coracle for this machine. Then it asks the running
//! node, by SIGUSR2 and a record in its directory, to stop cleanly (a leader transfers leadership) and to start the new
//! binary under a guard (`guard.rs`). If the new node becomes Ready, its binary is installed; otherwise the old binary,
//! which stayed in place, is started again. Containers belong to their shims and keep running. The caller only starts
//! the upgrade and reports the result: it may be interrupted.

pub(crate) mod candidate;
mod error;
pub mod guard;
mod lease;
mod package;
mod process;
mod record;
mod skew;
pub mod step;

pub use candidate::CheckError;
pub use error::UpgradeError;
pub use lease::{LeaseError, own_client, upgrading_server};
pub use package::{PackageTrial, upgrade_from_package};
pub use process::node_process;
pub use record::{Record, State};
pub use skew::check_installed;

use coracle_binary::file::digest;
use error::in_file;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use process::Installed;
use record::with_suffix;
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// Time to stop the node twice, and to kill it if necessary, in addition to the time to become Ready twice.
const RESTART_TIMEOUT: Duration = Duration::from_mins(3);
/// Time between checks of the record.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for a waiting command to read a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK: &str = "upgrade.lock";

pub struct Request<'r> {
    /// The new binary; it is copied.
    pub binary: &'r Path,
    pub data_dir: &'r Path,
    /// Time for the node to become Ready.
    pub timeout: Duration,
    /// Gets the lines that show progress.
    pub report: fn(&str),
}

/// Calls [`upgrade`], on a server while it holds the Lease that lets only one restart. This is a function of its own so that the program for
/// witnesses needs no API client.
pub async fn upgrade_with_lease(request: &Request<'_>, node: &str) -> Result<String, UpgradeError> {
    // A node that is not running has no API for the lease, and needs none.
    node_process(request.data_dir)?;
    let lease = lease::acquire(request.data_dir, node, total_timeout(request.timeout)).await?;

    let result = upgrade(request).await;
    if let Some(lease) = lease {
        lease.release(request.report).await;
    }
    result
}

/// Upgrades the node, and returns its new version when it is Ready with it.
pub async fn upgrade(request: &Request<'_>) -> Result<String, UpgradeError> {
    let data_dir = request.data_dir;
    let process = node_process(data_dir)?;
    let installed = Installed::find(process, request.binary)?;
    let _lock = lock(data_dir)?;
    if let Ok(Some(record)) = Record::read(data_dir)
        && record.is_in_progress()
    {
        return Err(UpgradeError::InProgress {
            version: record.version,
            seconds: record.timeout_seconds,
        });
    }

    let candidate = with_suffix(&installed.path, "next");
    let preparing = async {
        let version = candidate::prepare(request.binary, &candidate).await?;
        skew::check_candidate(&version)?;
        let digest = File::open(&candidate).and_then(digest);
        let digest = digest.map_err(in_file(&candidate))?;
        installed.restore().await.map(|()| (version, digest))
    };
    let (version, digest) = preparing
        .await
        .inspect_err(|_| drop(std::fs::remove_file(&candidate)))?;

    let record = Record {
        state: State::Asked,
        candidate,
        previous: with_suffix(&installed.path, "previous"),
        installed: installed.path,
        version,
        digest: Some(digest),
        timeout_seconds: request.timeout.as_secs(),
        why: String::new(),
        ready: false,
        snapshot: None,
    };
    let is_reinstall = record.matches_installed_file()?;
    record.write(data_dir)?;
    kill(Pid::from_raw(process), Signal::SIGUSR2).map_err(UpgradeError::Signal)?;
    (request.report)(&format!(
        "The node is starting {}, and must be ready within {} s",
        record.version, record.timeout_seconds
    ));

    let timeout = total_timeout(request.timeout);
    let end = await_end(data_dir, process, timeout).await;
    let last = end.record.as_ref();
    if let Some(path) = last.and_then(|last| last.snapshot.as_ref()) {
        (request.report)(&format!(
            "The snapshot from before the upgrade is {}",
            path.display()
        ));
    }

    // The file cannot tell a binary from its copy.
    let is_rejected_copy = is_reinstall && last.is_some_and(|last| last.state == State::RolledBack);
    let is_installed = !is_rejected_copy && record.is_installed()?;
    end.result(is_installed, timeout).map(|()| record.version)
}

/// Ends a requested upgrade from within the node, with a reason for the waiting command. It blocks until that command has
/// read the reason: after a trial, the guard replaces it by an exit code.
pub fn refuse(data_dir: &Path, why: String) -> Result<(), UpgradeError> {
    let Some(record) = Record::read(data_dir)? else {
        return Ok(());
    };
    // This comes first, because it frees space for the record.
    let _ = std::fs::remove_file(&record.candidate);
    let refused = Record {
        state: State::RolledBack,
        ready: true,
        why,
        ..record
    };
    refused.write(data_dir)?;

    let until = Instant::now() + REFUSAL_TIMEOUT;
    while matches!(lock(data_dir), Err(UpgradeError::Locked)) && Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Longest duration of the whole upgrade.
fn total_timeout(timeout: Duration) -> Duration {
    RESTART_TIMEOUT + 2 * timeout
}

/// What the waiting command has seen last.
struct End {
    /// `None`: it cannot be read.
    record: Option<Record>,
    has_exited: bool,
}

impl End {
    fn is_ready(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.ready)
    }

    /// The installed file says which binary has won. The record only adds whether the node was Ready, and a rejection's reason.
    fn result(self, is_installed: bool, timeout: Duration) -> Result<(), UpgradeError> {
        let is_ready = self.is_ready();
        if is_installed && is_ready {
            return Ok(());
        }

        let is_rejection = |record: &Record| !is_installed && record.state == State::RolledBack;
        let why = self.record.filter(is_rejection).map(|record| record.why);
        Err(match why {
            Some(why) if self.has_exited => UpgradeError::RolledBackAndStopped { why },
            Some(why) if is_ready => UpgradeError::RolledBack { why },
            None if self.has_exited => UpgradeError::Exited { is_installed },
            None if is_ready => UpgradeError::Overwritten,
            _ => UpgradeError::TimedOut {
                seconds: timeout.as_secs(),
                is_installed,
            },
        })
    }
}

/// Waits until the node is Ready with either binary, or has exited, for at most `timeout`.
async fn await_end(data_dir: &Path, process: i32, timeout: Duration) -> End {
    let until = Instant::now() + timeout;
    loop {
        // In this order, the record is the last one of a process that has exited.
        let has_exited = !Path::new(&format!("/proc/{process}")).exists();
        let record = Record::read(data_dir).ok().flatten();
        let end = End { record, has_exited };
        if has_exited || end.is_ready() || Instant::now() >= until {
            return end;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn lock(data_dir: &Path) -> Result<Flock<File>, UpgradeError> {
    let path = data_dir.join(LOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(in_file(&path))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| UpgradeError::Locked)
}

/// Whether an upgrade of the node in `data_dir` is requested.
pub fn is_requested(data_dir: &Path) -> bool {
    matches!(Record::read(data_dir), Ok(Some(record)) if record.state == State::Asked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_result_agrees_with_the_installed_file() {
        // The record's state and readiness, whether the node has exited, whether the new binary is installed.
        for (state, ready, has_exited, is_installed, expected) in [
            ("installed", true, false, true, "success"),
            ("rolledBack", true, false, true, "success"),
            ("rolledBack", true, false, false, "ready again with the old"),
            ("rolledBack", false, true, false, "the node is not running"),
            ("onTrial", false, true, true, "it uses the new binary"),
            ("onTrial", false, true, false, "it uses the old binary"),
            ("onTrial", false, false, true, "the new binary is installed"),
            ("asked", false, false, false, "the old binary is installed"),
            ("installed", true, false, false, "has replaced it"),
        ] {
            let record = json!({
                "state": state, "ready": ready,
                "installed": "", "candidate": "", "previous": "", "version": "", "timeoutSeconds": 1,
            });
            let record = Some(serde_json::from_value(record).unwrap());
            let result = End { record, has_exited }.result(is_installed, Duration::ZERO);
            let said = result.map_or_else(|error| error.to_string(), |()| "success".to_owned());
            assert!(said.contains(expected), "{state}: {said}");
        }
    }
}
