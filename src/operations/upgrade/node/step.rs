//! `coracle upgrade-step`: upgrades the node of the host that this container runs on. `coracle upgrade --cluster` runs it
//! in a privileged pod on each node.

use super::error::{UpgradeError, in_file};
use super::process::{node_process, running_binary};
use super::{Record, Request, total_timeout, upgrade_with_lease};
use crate::cluster::{StepOutcome, StepReport, StepRequest};
use anyhow::Context;
use coracle_binary::file::digest;
use coracle_host::mounts::{self, Mount};
use coracle_host::processes;
use nix::sched::{CloneFlags, setns};
use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::Instant;

/// Where the kubelet reads a container's last message.
const TERMINATION_LOG: &str = "/dev/termination-log";
/// Time for a node that is starting, for example after a power cut.
const START_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the step and reports the result to the kubelet. `node_name` reads the name from a data directory.
pub fn run(
    arguments: &[OsString],
    node_name: fn(&Path) -> Option<String>,
    print: fn(&str),
) -> ExitCode {
    let log = File::options().write(true).open(TERMINATION_LOG);
    let report = perform(arguments, node_name, print).unwrap_or_else(|error| StepReport {
        outcome: StepOutcome::Failed,
        message: format!("{error:#}"),
    });
    print(&report.message);
    let written = log
        .map_err(anyhow::Error::from)
        .and_then(|mut log| Ok(log.write_all(&serde_json::to_vec(&report)?)?));
    if let Err(error) = written {
        print(&format!(
            "cannot write the result to {TERMINATION_LOG}: {error:#}"
        ));
    }
    if report.outcome == StepOutcome::Failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

/// Must be called before any thread is started.
fn perform(
    arguments: &[OsString],
    node_name: fn(&Path) -> Option<String>,
    print: fn(&str),
) -> Result<StepReport, anyhow::Error> {
    let request = arguments.first().and_then(|request| request.to_str());
    let request = request.context(
        "this verb is internal; to upgrade a cluster, use `coracle upgrade --cluster --binary PATH`",
    )?;
    let request: StepRequest = serde_json::from_str(request)?;
    let binary = File::open(&request.binary).with_context(|| request.binary.clone())?;
    let mounts = mounts::read()?;
    let (data_dir, pod) = data_dir_and_pod(&mounts).context("this is not a container on a node")?;
    enter_host(&data_dir, &pod)?;

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let node = node_name(&data_dir).unwrap_or_default();
    Ok(runtime.block_on(upgrade(&request, &binary, &data_dir, &node, print))?)
}

/// The node's data directory, which holds this container's files, and the UID of its pod.
fn data_dir_and_pod(mounts: &[Mount]) -> Option<(PathBuf, String)> {
    let root = mounts.iter().find(|mount| mount.point == Path::new("/"))?;
    let (data_dir, rest) = root.upper_dir.as_ref()?.to_str()?.rsplit_once("/pods/")?;
    let (pod, _) = rest.split_once('/')?;
    Some((data_dir.into(), pod.to_owned()))
}

/// Moves this process into the mount namespace of its pod's node, to see its files where the node sees them.
fn enter_host(data_dir: &Path, pod: &str) -> Result<(), anyhow::Error> {
    let started = std::time::Instant::now();
    let process = loop {
        match processes::node_of_pod(data_dir, pod) {
            Some(process) => break process,
            None if started.elapsed() >= START_TIMEOUT => {
                anyhow::bail!("no node is running with {}", data_dir.display())
            }
            None => std::thread::sleep(POLL_INTERVAL),
        }
    };
    let failed = || format!("cannot enter the mount namespace of process {process}");
    let namespace = File::open(format!("/proc/{process}/ns/mnt")).with_context(failed)?;
    setns(namespace, CloneFlags::CLONE_NEWNS).with_context(failed)?;
    Ok(std::env::set_current_dir("/")?)
}

async fn upgrade(
    request: &StepRequest,
    binary: &File,
    data_dir: &Path,
    node: &str,
    report: fn(&str),
) -> Result<StepReport, UpgradeError> {
    request.signed.verify(binary, data_dir)?;
    let timeout = Duration::from_secs(request.timeout_seconds);
    let process = idle_node(data_dir, total_timeout(timeout)).await?;

    let running = running_binary(process);
    let running_digest = File::open(&running)
        .and_then(digest)
        .map_err(in_file(&running))?;
    if running_digest == request.signed.digest {
        return Ok(StepReport {
            outcome: StepOutcome::Unchanged,
            message: "the node runs this binary already".to_owned(),
        });
    }
    // The image's files are not visible here, but the open file is.
    let path = format!("/proc/self/fd/{}", binary.as_raw_fd());
    let request = Request {
        binary: Path::new(&path),
        data_dir,
        timeout,
        report,
    };
    match upgrade_with_lease(&request, node).await {
        Ok(_) => Ok(StepReport::upgraded()),
        Err(error) => Ok(StepReport {
            outcome: StepOutcome::Failed,
            message: error.to_string().replace(&path, "the new binary"),
        }),
    }
}

/// Waits until the node runs and no upgrade is in progress, such as one whose step was interrupted.
async fn idle_node(data_dir: &Path, timeout: Duration) -> Result<i32, UpgradeError> {
    let started = Instant::now();
    loop {
        let record = Record::read(data_dir)?;
        let is_upgrading = record.is_some_and(|record| record.is_in_progress());
        let limit = if is_upgrading { timeout } else { START_TIMEOUT };
        match node_process(data_dir) {
            Ok(process) if !is_upgrading => return Ok(process),
            Err(error) if started.elapsed() >= limit => return Err(error),
            _ if started.elapsed() >= limit => {
                return Err(UpgradeError::EarlierUpgradeHangs);
            }
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_directory_is_found_from_a_container() {
        let mounts = |upper: &str| {
            let table = format!(
                "167 166 0:56 / /proc rw,nosuid - proc proc rw\n\
                 166 140 0:52 / / rw,relatime - overlay overlay rw,lowerdir=/d/images/l/c1,upperdir={upper},workdir=/x\n"
            );
            mounts::parse(table.as_bytes())
        };
        let upper = "/mnt/pods/my\\040disk/pods/9a3f-36/containers/upgrade/0/upper";
        assert_eq!(
            data_dir_and_pod(&mounts(upper)),
            Some(("/mnt/pods/my disk".into(), "9a3f-36".into()))
        );
        assert_eq!(data_dir_and_pod(&mounts("/other")), None);
        assert_eq!(
            data_dir_and_pod(&mounts::parse(b"1 1 8:1 / / rw - ext4 /dev/sda1 rw\n")),
            None
        );
    }
}
