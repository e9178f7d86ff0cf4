//! `coracle move-data`: moves the data directory to another disk, and leaves a link in its place.
//!
//! The switch is one atomic exchange. Before it the node runs from the old directory, and after it from the verified copy.

pub mod by_hand;
mod progress;
pub(super) mod stop;
mod target;

use super::configure::service::{self, ServiceError, ServiceManager};
use super::host;
use anyhow::{Context, ensure};
use coracle_host::exchange::exchange;
use coracle_kubectl::{DATA_DIR, Outcome};
use coracle_node::ClusterConfig;
use coracle_relocation::location::{self, UNFINISHED_FILE};
use coracle_relocation::tree;
use progress::Meter;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use target::Plan;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Debug, clap::Args)]
pub struct MoveDataArgs {
    /// A new or empty directory on the other disk. In a disk's mount point, a directory is made.
    #[arg(value_name = "TARGET")]
    target: PathBuf,
    /// Only check the target, and change nothing.
    #[arg(long)]
    check: bool,
}

pub async fn run(args: MoveDataArgs, data_dir: &Path) -> Outcome {
    host::require_root("move-data")?;
    // Without a trailing slash, which would follow a link.
    let data_dir: PathBuf = std::path::absolute(data_dir)?.components().collect();
    ensure!(
        ClusterConfig::read(&data_dir)?.is_some(),
        "{} has no node; name its directory with --data-dir",
        data_dir.display()
    );
    let Some(plan) = Plan::check(&data_dir, &args.target).context("nothing was changed")? else {
        println!(
            "{} leads to {} already.",
            data_dir.display(),
            args.target.display()
        );
        return Ok(ExitCode::SUCCESS);
    };
    if args.check {
        println!(
            "{} can take the {} MiB of {}.",
            plan.target.display(),
            plan.bytes >> 20,
            data_dir.display()
        );
        return Ok(ExitCode::SUCCESS);
    }

    // A lost SSH session must not end the move.
    let _hangups = signal(SignalKind::hangup())?;
    let moved = stop_and_move(&data_dir, &plan).await;
    match &moved {
        Ok(old) => println!(
            "{} now leads to {}. The previous data is kept in {}; delete it once the applications work.",
            data_dir.display(),
            plan.target.display(),
            old.display()
        ),
        Err(error) => eprintln!("The move has failed: {error:#}"),
    }
    start(&data_dir).await?;
    moved.context("the data was not moved")?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the directory with the previous data.
async fn stop_and_move(data_dir: &Path, plan: &Plan) -> Result<PathBuf, anyhow::Error> {
    let (source, target) = (&plan.source, &plan.target);
    // A root file system that is read-only must show before the node stops.
    let link = make_link(data_dir, target)?;
    fs::remove_file(&link)?;

    eprintln!("Stopping the node and its pods.");
    let _lock = stop::node_and_pods(data_dir).await?;
    target::check_no_mounts(source, &[])?;

    // The marker comes first and goes last, so that nothing starts in half a copy.
    plan.clear_target()?;
    coracle_host::replace_durably(
        &target.join(UNFINISHED_FILE),
        data_dir.as_os_str().as_encoded_bytes(),
    )?;
    let mut meter = Meter::new("Copying", plan.bytes);
    tree::copy(source, target, &mut |bytes| meter.add(bytes))?;
    let mut meter = Meter::new("Verifying", meter.done());
    tree::verify(source, target, &mut |bytes| meter.add(bytes))?;
    location::record(target)?;

    eprintln!("Switching.");
    let link = make_link(data_dir, target)?;
    if let Err(error) = exchange(&link, data_dir) {
        // The sync after the exchange can fail too.
        if !coracle_host::processes::is_same_file(data_dir, target) {
            return Err(error.into());
        }
        eprintln!("Warning: a power cut may undo the switch: {error}");
    }

    // The next start does without these steps.
    let old = link.canonicalize().unwrap_or(link);
    if let Err(error) =
        location::check_usable(data_dir).and_then(|()| location::retire(&old, target, false))
    {
        eprintln!("Warning: {error}");
    }
    Ok(old)
}

/// Makes a link to the target, under the name that the previous directory is to get.
fn make_link(data_dir: &Path, target: &Path) -> Result<PathBuf, anyhow::Error> {
    let mut link = data_dir.as_os_str().to_owned();
    link.push(".before-move");
    while fs::symlink_metadata(&link).is_ok() {
        // An interrupted move has left it.
        if fs::read_link(&link).is_ok_and(|found| found == target) {
            return Ok(link.into());
        }
        link.push("_");
    }

    let link = PathBuf::from(link);
    std::os::unix::fs::symlink(target, &link)
        .with_context(|| format!("cannot create {}", link.display()))?;
    Ok(link)
}

async fn start(data_dir: &Path) -> Result<(), anyhow::Error> {
    eprintln!("Starting the node.");
    match service::await_node(data_dir, None).await {
        Err(service::StartFailure::NoProcess) => {}
        started => return Ok(started?),
    }

    // The service was stopped, or the node runs without one.
    if let Some(manager) = ServiceManager::detect()
        .ok()
        .filter(|_| data_dir == Path::new(DATA_DIR))
    {
        match manager.restart(data_dir).await {
            Err(ServiceError::Restart(_)) => {}
            started => return Ok(started?),
        }
    }
    println!("No service has started the node. Start it as before, with the same flags.");
    Ok(())
}
