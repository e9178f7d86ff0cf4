//! Leaves the host as after a reboot: without the node, its pods and their mounts.

use crate::admin::reset;
use crate::admin::up::power_hold::NO_HOLD_FILE;
use anyhow::{Context, bail, ensure};
use coracle_host::processes::{node_processes, without_children};
use coracle_host::{DirectoryLock, LockError, lock_directory};
use coracle_node::data_dir::host_record::HostRecord;
use coracle_runtime::{ContainerState, Runtime};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The node gives its pods `--shutdown-grace-period`.
const NODE_TIMEOUT: Duration = Duration::from_mins(5);
/// For containers without a node. It is the default of a pod.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

/// A service starts the node again and again, and it fails on the returned lock. So it also returns if this command is killed.
pub async fn node_and_pods(data_dir: &Path) -> Result<DirectoryLock, anyhow::Error> {
    let began = Instant::now();
    let record = HostRecord::read(data_dir)?;
    let mut signalled = Vec::new();
    let lock = loop {
        match lock_directory(data_dir) {
            Err(LockError::InUse(_)) => {}
            lock => break lock?,
        }

        let nodes = without_children(&node_processes(data_dir));
        for process in nodes {
            if !signalled.contains(&process) {
                if let Some(record) = &record {
                    std::fs::write(record.run_dir.join(NO_HOLD_FILE), "")?;
                }
                // As before a power failure, the node hands its leadership over, stops its pods and unmounts their volumes.
                let _ = kill(Pid::from_raw(process), Signal::SIGPWR);
                signalled.push(process);
            }
        }
        if began.elapsed() > NODE_TIMEOUT || signalled.is_empty() && began.elapsed() > GRACE_PERIOD
        {
            bail!("a process still uses {}", data_dir.display());
        }
        sleep(POLL).await;
    };

    if let Some(record) = &record {
        pods(data_dir, record).await?;
    }
    Ok(lock)
}

/// The node must be stopped.
pub async fn pods(data_dir: &Path, record: &HostRecord) -> Result<(), anyhow::Error> {
    if let Err(error) = terminate_containers(data_dir, record).await {
        eprintln!("Warning: the containers are killed at once: {error:#}");
    }
    let cleared = reset::clear_as_by_reboot(data_dir, record).await;
    ensure!(
        cleared.context("cannot stop the pods")? == ExitCode::SUCCESS,
        "cannot stop the pods"
    );
    Ok(())
}

async fn terminate_containers(data_dir: &Path, record: &HostRecord) -> Result<(), anyhow::Error> {
    if !record.run_dir.join("pods").try_exists()? {
        return Ok(());
    }
    let (runtime, _events) =
        Runtime::open(record.runtime(data_dir, std::env::current_exe()?)).await?;
    let running = async || {
        let sandboxes = runtime.sandboxes().await;
        let containers = sandboxes.iter().flat_map(|sandbox| &sandbox.containers);
        let processes = containers.filter_map(|container| match container.state {
            ContainerState::Running { pid, .. } => Some(Pid::from_raw(pid)),
            ContainerState::Exited(_) => None,
        });
        processes.collect::<Vec<Pid>>()
    };

    for process in running().await {
        let _ = kill(process, Signal::SIGTERM);
    }
    let began = Instant::now();
    while !running().await.is_empty() && began.elapsed() < GRACE_PERIOD {
        sleep(POLL).await;
    }
    Ok(())
}
