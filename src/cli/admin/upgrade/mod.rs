//! `coracle upgrade`: replaces the binary of the node on this host without restarting containers.
//!
//! Copies the new binary next to the old one and checks that it is a coracle for this machine. Then it asks the running
//! node, by SIGUSR2 and a record in its directory, to stop cleanly (a leader transfers leadership) and to start the new
//! binary under a guard (`guard.rs`). If the new node becomes Ready, its binary is installed; otherwise the old binary,
//! which stayed in place, is started again. Containers belong to their shims and keep running. This command only starts
//! the upgrade and reports the result: it may be interrupted.

mod cluster;
mod guard;
mod ready;
mod record;
mod step;
mod upgrade_lease;

pub use guard::{become_guard, is_guard, run as run_guard, start_again};
pub use ready::ReadyNotifier;
pub use step::run as run_step;

use super::host;
use anyhow::Context;
use coracle_host::processes;
use coracle_kubectl::Outcome;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use record::{Record, State, with_suffix};
use std::fs::File;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// The new coracle binary; it is copied.
    #[arg(long, value_name = "PATH")]
    binary: PathBuf,
    /// How long the node may take to become Ready before the old binary is restored: 10s to 1h.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_timeout)]
    timeout: Duration,
}

/// The verb's flags in the full program. The small one for witnesses has [`UpgradeArgs`].
#[derive(Debug, clap::Args)]
pub struct UpgradeVerbArgs {
    /// The new coracle binary; it is copied. With --cluster, repeat it for nodes with other processors.
    #[arg(long, value_name = "PATH", required_unless_present = "cluster")]
    binary: Vec<PathBuf>,
    /// How long a node may take to become Ready before its old binary is restored: 10s to 1h.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_timeout)]
    timeout: Duration,
    /// Upgrade all nodes of the cluster, one after the other. Without --binary: show how far that got.
    #[arg(long)]
    cluster: bool,
}

const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_hours(1);
/// Time for a binary to print its version, even from a slow SD card.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The output of `coracle version --client` before the version.
const VERSION_PREFIX: &str = "Client Version: ";
/// Time to stop the node twice, and to kill it if necessary, in addition to the time to become Ready twice.
const RESTART_TIMEOUT: Duration = Duration::from_mins(3);
/// Time between checks of the record.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOCK: &str = "upgrade.lock";

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let millis = coracle_object::duration::parse_non_negative_ms(text)?;
    let timeout = u64::try_from(millis).map_or(Duration::ZERO, Duration::from_millis);
    if (TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        Ok(timeout)
    } else {
        Err(format!("{text:?}: must be 10s to 1h"))
    }
}

pub async fn run_verb(args: UpgradeVerbArgs, data_dir: PathBuf) -> Outcome {
    let timeout = args.timeout;
    if args.cluster {
        return cluster::run(args.binary, timeout, data_dir).await;
    }
    let Ok([binary]) = <[PathBuf; 1]>::try_from(args.binary) else {
        anyhow::bail!("a node has one binary: give --binary once, or add --cluster");
    };
    run_with_lease(UpgradeArgs { binary, timeout }, data_dir).await
}

/// Upgrades the node on this host. Servers are upgraded one at a time.
pub async fn run_with_lease(args: UpgradeArgs, data_dir: PathBuf) -> Outcome {
    host::require_root("upgrade")?;
    // A node that is not running has no API for the lease, and needs none.
    node_process(&data_dir)?;
    let node = coracle_node::name_of(&data_dir).unwrap_or_default();
    let lease = upgrade_lease::acquire(&data_dir, &node, total_timeout(args.timeout)).await?;
    let outcome = run(args, data_dir).await;
    if let Some(turn) = lease {
        turn.release().await;
    }
    outcome
}

/// Upgrades the node on this host.
pub async fn run(args: UpgradeArgs, data_dir: PathBuf) -> Outcome {
    host::require_root("upgrade")?;
    let process = node_process(&data_dir)?;
    let installed = installed(process)?;
    let _one = lock(&data_dir)?;
    if let Ok(Some(record)) = Record::read(&data_dir)
        && matches!(record.state, State::Asked | State::OnTrial)
        && !record.ready
    {
        anyhow::bail!(
            "an upgrade to {} is already running; wait until it ends, at most {} s",
            record.version,
            record.timeout_seconds
        );
    }
    let candidate = with_suffix(&installed, "next");
    let version = match prepare(&args.binary, &candidate).await {
        Ok(version) => version,
        Err(error) => {
            let _ = std::fs::remove_file(&candidate);
            return Err(error);
        }
    };
    let record = Record {
        state: State::Asked,
        candidate,
        previous: with_suffix(&installed, "previous"),
        installed,
        version,
        timeout_seconds: args.timeout.as_secs(),
        why: String::new(),
        ready: false,
    };
    record.write(&data_dir)?;
    kill(Pid::from_raw(process), Signal::SIGUSR2).context("cannot send SIGUSR2 to the node")?;
    eprintln!(
        "The node is starting {}, and must be ready within {} s",
        record.version,
        args.timeout.as_secs()
    );
    follow(&data_dir, process, total_timeout(args.timeout)).await
}

/// Longest duration of the whole upgrade.
fn total_timeout(timeout: Duration) -> Duration {
    RESTART_TIMEOUT + 2 * timeout
}

/// Waits until the record contains the result.
async fn follow(data_dir: &Path, process: i32, patience: Duration) -> Outcome {
    let until = Instant::now() + patience;
    loop {
        // The record is replaced atomically. If reading fails, try again until the deadline.
        let record = Record::read(data_dir).ok().flatten();
        let gone = !Path::new(&format!("/proc/{process}")).exists();
        match &record {
            Some(record) if record.state == State::Installed && record.ready => {
                println!("the node is ready with {}", record.version);
                return Ok(ExitCode::SUCCESS);
            }
            Some(record) if record.state == State::RolledBack && (record.ready || gone) => {
                let now = if gone {
                    "the node is not running"
                } else {
                    "the node is ready again with the old binary"
                };
                anyhow::bail!("the new binary was rejected: {}; {now}", record.why);
            }
            _ => {}
        }
        let at = record.map_or("unknown".to_owned(), |record| format!("{:?}", record.state));
        if gone {
            anyhow::bail!(
                "the node exited during the upgrade (state: {at}); start it again: it uses the installed binary"
            );
        }
        if Instant::now() >= until {
            anyhow::bail!(
                "the node is not ready after {} s (state: {at}); read its log. The old binary is next to the installed one, with the suffix `.previous`",
                patience.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The process of the node in `data_dir`, if it supports upgrades.
fn node_process(data_dir: &Path) -> Result<i32, anyhow::Error> {
    let running = processes::without_children(&processes::node_processes(data_dir));
    let [process] = running[..] else {
        anyhow::bail!(
            "{}: no node is running with this data directory: replace the binary by hand and start the node",
            data_dir.display()
        );
    };
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))
        .with_context(|| format!("/proc/{process}/status"))?;
    anyhow::ensure!(
        handles_signal(&status, Signal::SIGUSR2),
        "the node (process {process}) is still starting, or its version does not support upgrades: try again, or replace the binary by hand and restart the node"
    );
    Ok(process)
}

/// Whether a process with this `/proc/<pid>/status` handles the signal.
/// <https://man7.org/linux/man-pages/man5/proc_pid_status.5.html>
fn handles_signal(status: &str, signal: Signal) -> bool {
    let caught = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    caught.is_some_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}

/// The binary of the process, which is also used for the next start.
fn installed(process: i32) -> Result<PathBuf, anyhow::Error> {
    let link = format!("/proc/{process}/exe");
    let path = std::fs::read_link(&link).with_context(|| link.clone())?;
    let identity = |path: &Path| {
        std::fs::metadata(path)
            .map(|data| (data.dev(), data.ino()))
            .ok()
    };
    anyhow::ensure!(
        identity(&path).is_some() && identity(&path) == identity(Path::new(&link)),
        "{}: the node's binary was replaced or removed after the node was started; restart the node first",
        path.display()
    );
    Ok(path)
}

fn lock(data_dir: &Path) -> Result<Flock<File>, anyhow::Error> {
    let path = data_dir.join(LOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| path.display().to_string())?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_| anyhow::anyhow!("another `coracle upgrade` of this node is running"))
}

/// Copies the new binary next to the old one and checks its version.
async fn prepare(binary: &Path, candidate: &Path) -> Result<String, anyhow::Error> {
    let about = |path: &Path| path.display().to_string();
    let data = std::fs::metadata(binary).with_context(|| about(binary))?;
    anyhow::ensure!(data.is_file(), "{} is not a file", binary.display());
    let (from, to) = (binary.to_owned(), candidate.to_owned());
    tokio::task::spawn_blocking(move || {
        let _ = std::fs::remove_file(&to);
        std::fs::copy(&from, &to)?;
        std::fs::set_permissions(&to, std::fs::Permissions::from_mode(0o755))?;
        File::open(&to)?.sync_all()
    })
    .await?
    .with_context(|| about(candidate))?;
    binary_version(candidate)
        .await
        .with_context(|| format!("cannot install {}", binary.display()))
}

/// The version that the binary prints; fails if it is not a coracle for this machine.
async fn binary_version(binary: &Path) -> Result<String, anyhow::Error> {
    let output = tokio::process::Command::new(binary)
        .args(["version", "--client"])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let said = tokio::time::timeout(VERSION_TIMEOUT, output)
        .await
        .context("it does not print its version")?
        .context("it is not a program for this machine")?;
    let text = String::from_utf8_lossy(&said.stdout);
    match text.trim().strip_prefix(VERSION_PREFIX) {
        Some(version) if said.status.success() && !version.contains(char::is_whitespace) => {
            Ok(version.to_owned())
        }
        _ => anyhow::bail!(
            "it is not a coracle binary: `version --client` ended with {} and printed {:?}",
            said.status,
            text.chars().take(80).collect::<String>()
        ),
    }
}

/// Whether an upgrade of the node in `data_dir` is requested.
pub fn is_requested(data_dir: &Path) -> bool {
    matches!(Record::read(data_dir), Ok(Some(record)) if record.state == State::Asked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_signal_handler() {
        let status = |mask: &str| format!("Name:\tcoracle\nSigCgt:\t{mask}\nCapInh:\t0\n");
        for (mask, can) in [
            ("0000000000000800", true),
            ("fffffffe7ffbfeff", true),
            ("0000000000000400", false),
            ("", false),
        ] {
            assert_eq!(
                handles_signal(&status(mask), Signal::SIGUSR2),
                can,
                "{mask}"
            );
        }
        assert!(!handles_signal("", Signal::SIGUSR2));
    }

    #[test]
    fn times_are_bounded() {
        assert_eq!(parse_timeout("90s"), Ok(Duration::from_secs(90)));
        for wrong in ["1s", "2h", "-1m", "soon"] {
            assert!(parse_timeout(wrong).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn rejects_other_binaries() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        for (content, expected) in [
            ("no program", "not a program for this machine"),
            ("#!/bin/sh\necho hello\n", "not a coracle"),
            (
                "#!/bin/sh\necho Client Version: v9\nexit 1\n",
                "not a coracle",
            ),
        ] {
            std::fs::write(&from, content).unwrap();
            let error = prepare(&from, &to).await.unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
        std::fs::write(&from, "#!/bin/sh\necho Client Version: v9\n").unwrap();
        assert_eq!(prepare(&from, &to).await.unwrap(), "v9");
        assert!(prepare(dir.path(), &to).await.is_err());
    }
}
