//! `coracle reset`: removes everything that Coracle created on this host.
//!
//! Uses the node's record of its resources, then also removes leftovers of a crash by name. Safe to repeat.

mod cgroups;
mod claims;
mod directory;
mod mounts;
mod plugins;
pub(crate) mod processes;
mod report;

use super::host;
use anyhow::Context;
use claims::Claims;
use coracle_kubectl::{DATA_DIR, Outcome};
use coracle_kubelet::host::logs::collected::{self, CollectedLogs};
use coracle_network::Network;
use coracle_node::data_dir::host_record::HostRecord;
use coracle_runtime::Runtime;
use coracle_verbs::confirm;
use coracle_verbs::volume::losses::{self, Loss};
use report::Report;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ResetArgs {
    /// The node's run directory, if its data directory does not record it.
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// Stop the node if it runs, and ask for no confirmation but that of --destroy-volumes.
    #[arg(short = 'f', long, visible_alias = "yes", visible_short_alias = 'y')]
    force: bool,
    /// Also delete local claims, the only copy of an imported image, and replicated volumes that are not connected to a current copy on another node.
    #[arg(long)]
    destroy_volumes: bool,
}

pub async fn run(args: ResetArgs, data_dir: PathBuf) -> Outcome {
    host::require_root("reset")?;
    let data_dir = std::path::absolute(data_dir).context("--data-dir")?;
    let run_dir = args
        .run_dir
        .map(std::path::absolute)
        .transpose()
        .context("--run-dir")?;
    directory::check(&data_dir)?;
    // Such a node created only its data directory. Other resources on the host may belong to another node.
    let has_only_directory = coracle_node::is_witness(&data_dir) || never_ran(&data_dir)?;
    let record = if has_only_directory {
        None
    } else {
        host_record(&data_dir, run_dir, args.force)?
    };
    if record.is_none() && !has_only_directory {
        check_no_foreign_files(&data_dir)?;
        remove_mark(&data_dir, &mut Report::quiet());
        println!(
            "{} is not a node's data directory; nothing was removed (set the directory with --data-dir)",
            data_dir.display()
        );
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(record) = &record {
        directory::check(&record.run_dir)?;
    }

    let running = coracle_host::processes::node_processes(&data_dir);
    if let Some(process) = running.first().filter(|_| !args.force) {
        anyhow::bail!(
            "the node is running (process {process}): stop it first, or use `coracle reset --force`"
        );
    }

    let live_record = record.as_ref().filter(|_| !running.is_empty());
    let lost = match Claims::read(
        &data_dir,
        live_record.map(|record| record.run_dir.as_path()),
    ) {
        Ok(mut claims) => {
            if let Some(record) = record.as_ref().filter(|_| !args.destroy_volumes) {
                let is_running = !running.is_empty();
                claims
                    .ask_cluster(&data_dir, &record.run_dir, is_running)
                    .await;
            }
            print!("{claims}");
            claims.losses()
        }
        Err(error) if args.destroy_volumes => {
            eprintln!("note: cannot list the claims: {error}");
            Vec::new()
        }
        Err(error) => vec![Loss::Unknown {
            what: "the claims".to_owned(),
            why: error.to_string(),
        }],
    };

    let consequence = format!(
        "A reset deletes all pods, images and data in {}.",
        data_dir.display()
    );
    if !args.destroy_volumes && !lost.is_empty() {
        losses::confirm(&lost, &consequence)?;
    } else if !args.force {
        confirm::ask(&consequence, "--yes")?;
    }

    let mut report = Report::default();
    for process in running {
        processes::stop(process).await?;
        report.removed("node process", &process.to_string());
    }
    if let Some(record) = record {
        clear(&data_dir, &record, &mut report).await;
    } else {
        directory::remove(&data_dir, &mut report);
        remove_mark(&data_dir, &mut report);
    }
    report.finish()
}

/// The node's resources on this host. `None`: there is no record, so nothing on the host is known to be the node's.
fn host_record(
    data_dir: &Path,
    run_dir: Option<PathBuf>,
    force: bool,
) -> Result<Option<HostRecord>, anyhow::Error> {
    // The data directory may have been deleted by hand; a run directory given by the user still proves that a node ran.
    let left = run_dir.as_deref().filter(|dir| is_run_dir(dir));
    match HostRecord::read(data_dir) {
        Ok(Some(mut stored)) => {
            // Shims and the kubelet's directory are found by the name that the node used.
            if let Some(given) = run_dir
                && (stored.run_dir.is_relative()
                    || directory::resolve(&given)? != directory::resolve(&stored.run_dir)?)
            {
                stored.run_dir = given;
            }
            Ok(Some(stored))
        }
        Ok(None) => Ok(left.map(|dir| HostRecord::with_defaults(Some(dir)))),
        // A record that was damaged by a power cut must not prevent a reset.
        Err(cause) if force && (run_dir.is_some() || data_dir == Path::new(DATA_DIR)) => {
            eprintln!("note: {cause:#}; using the default names");
            Ok(Some(HostRecord::with_defaults(run_dir.as_deref())))
        }
        Err(cause) => Err(cause.context(
            "the record of the node's resources is unreadable; give its run directory with --run-dir, and --force",
        )),
    }
}

/// Whether this node never ran, because it could not join or its port was in use.
fn never_ran(data_dir: &Path) -> Result<bool, anyhow::Error> {
    let has = |name: &str| {
        let path = data_dir.join(name);
        path.try_exists()
            .with_context(|| path.display().to_string())
    };
    Ok(has("identity")? && has("lock")? && !has("host.json")? && !has("pods")?)
}

/// Whether this is a node's run directory.
fn is_run_dir(directory: &Path) -> bool {
    ["pods", "leases", "kubelet"]
        .iter()
        .any(|name| directory.join(name).is_dir())
}

/// Removes everything in `record` and both directories. Reports failures and continues.
pub async fn clear_host(data_dir: &Path, record: &HostRecord) -> Outcome {
    let mut report = Report::quiet();
    clear(data_dir, record, &mut report).await;
    report.finish()
}

/// Removes what a reboot would: processes, mounts, network and the run directory.
pub async fn clear_as_by_reboot(data_dir: &Path, record: &HostRecord) -> Outcome {
    let mut report = Report::quiet();
    clear_volatile(data_dir, record, &mut report).await;
    mounts::remove_below(&record.kubelet_dir(data_dir), &mut report);
    report.finish()
}

async fn clear(data_dir: &Path, record: &HostRecord, report: &mut Report) {
    clear_volatile(data_dir, record, report).await;
    plugins::remove(&record.kubelet_dir(data_dir), report);
    directory::remove(data_dir, report);
    remove_mark(data_dir, report);
    if report.has_failures() {
        // With the record, a second reset finds the rest.
        let kept = std::fs::create_dir_all(data_dir).map_err(anyhow::Error::from);
        if let Err(cause) = kept.and_then(|()| record.write(data_dir)) {
            report.note(&format!("a second reset will not find the rest: {cause:#}"));
        }
    }
}

async fn clear_volatile(data_dir: &Path, record: &HostRecord, report: &mut Report) {
    // Without the node process, a pod that waits for its volume could not end.
    for process in coracle_host::processes::children(coracle_volumes::PROCESS_VERB, &record.run_dir)
    {
        if let Err(cause) = processes::kill(process).await {
            report.failed("process", &process.to_string(), &cause);
        }
    }
    match remove_pods(data_dir, record, report).await {
        Ok(()) => {}
        // The steps below remove what the runtime could not.
        Err(cause) => report.note(&format!("could not stop the pods cleanly: {cause:#}")),
    }
    match kill_remaining(record, report).await {
        Ok(()) => unload_apparmor_profiles(&record.cgroup_root, report),
        Err(cause) => report.failed("processes in cgroup", &record.cgroup_root, &cause),
    }
    mounts::remove_below(&data_dir.join("pods"), report);
    mounts::remove_below(&record.run_dir, report);
    remove_collected_logs(&record.cgroup_root, report);
    let network = Network::remove_all(&record.network).await;
    // The run directory has the records of the network, which a second reset needs after a failure.
    let keeps_run_dir = network.is_err();
    match network {
        Ok(()) => report.removed("bridge and nftables table", &record.network.bridge),
        Err(cause) => report.failed("network", &record.network.bridge, &cause.into()),
    }
    cgroups::remove(&record.cgroup_root, report).await;
    if let Err(cause) = coracle_containment::remove(&record.run_dir) {
        report.failed("record of faults in", "/dev/shm", &cause.into());
    }
    if !keeps_run_dir {
        directory::remove(&record.run_dir, report);
    }
}

/// Allows a new cluster in the directory.
fn remove_mark(data_dir: &Path, report: &mut Report) {
    if let Err(cause) = coracle_node::data_dir::remove_mark(data_dir) {
        report.failed(
            "mark beside",
            &data_dir.display().to_string(),
            &cause.into(),
        );
    }
}

async fn kill_remaining(record: &HostRecord, report: &mut Report) -> Result<(), anyhow::Error> {
    for process in processes::remaining(&record.cgroup_root, &record.run_dir)? {
        match processes::kill(process).await {
            Ok(()) => report.removed("process", &process.to_string()),
            Err(cause) => report.failed("process", &process.to_string(), &cause),
        }
    }
    Ok(())
}

/// A failure is only a note: a node in a container may not even list profiles, and the next boot removes it.
fn unload_apparmor_profiles(instance: &str, report: &mut Report) {
    use coracle_runtime::apparmor::BuiltInProfile;
    for profile in [
        BuiltInProfile::new(instance),
        BuiltInProfile::permissive(instance),
    ] {
        match profile.unload() {
            Ok(true) => report.removed("AppArmor profile", profile.name()),
            Ok(false) => {}
            Err(cause) => report.note(&format!("AppArmor profile {}: {cause}", profile.name())),
        }
    }
}

/// Removes the mounts and links in `/var/log`, before the directories that they lead to.
fn remove_collected_logs(instance: &str, report: &mut Report) {
    let logs = CollectedLogs::new(Path::new(collected::ROOT), instance);
    match logs.remove_all() {
        Ok(mounts) => {
            for mount in mounts {
                report.removed("mount", &mount.display().to_string());
            }
        }
        Err(cause) => report.failed("links in", collected::ROOT, &cause.into()),
    }
}

async fn remove_pods(
    data_dir: &Path,
    record: &HostRecord,
    report: &mut Report,
) -> Result<(), anyhow::Error> {
    if !record.run_dir.join("pods").try_exists()? {
        return Ok(());
    }
    let executable = std::env::current_exe()?;
    // Keep the receiver: the runtime may stop if its event channel is closed.
    let (runtime, _events) = Runtime::open(record.runtime(data_dir, executable)).await?;
    for sandbox in runtime.sandboxes().await {
        let name = format!("{}/{}", sandbox.spec.namespace, sandbox.spec.name);
        match runtime.remove_sandbox(&sandbox.spec.pod_uid).await {
            Ok(()) => report.removed("pod", &name),
            Err(cause) => report.note(&format!("pod {name}: {cause}")),
        }
    }
    Ok(())
}

/// Rejects a directory with files but without a node's record: the files are not the node's.
fn check_no_foreign_files(data_dir: &Path) -> Result<(), anyhow::Error> {
    let mut entries = match std::fs::read_dir(data_dir) {
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| data_dir.display().to_string())?,
    };
    anyhow::ensure!(
        entries.next().is_none(),
        "{} has files but no host.json, so it is not a node's directory; remove it by hand if you do not need it",
        data_dir.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_foreign_directories() {
        let dir = tempfile::tempdir().unwrap();
        assert!(check_no_foreign_files(dir.path()).is_ok());
        std::fs::write(dir.path().join("letter"), "dear").unwrap();
        assert!(check_no_foreign_files(dir.path()).is_err());
        assert!(check_no_foreign_files(&dir.path().join("absent")).is_ok());
    }

    #[test]
    fn no_default_names_without_a_record() {
        let dir = tempfile::tempdir().unwrap();
        let (data, run) = (dir.path().join("data"), dir.path().join("run"));
        let found = |run_dir: Option<&PathBuf>, force| {
            let record = host_record(&data, run_dir.cloned(), force);
            record.map(|record| record.map(|record| record.run_dir))
        };
        assert_eq!(found(None, true).unwrap(), None);
        std::fs::create_dir_all(&run).unwrap();
        assert_eq!(found(Some(&run), true).unwrap(), None);
        // The data directory was deleted by hand, and the user gives the run directory.
        std::fs::create_dir(run.join("leases")).unwrap();
        assert_eq!(found(Some(&run), true).unwrap(), Some(run.clone()));
        assert_eq!(found(None, true).unwrap(), None);
        assert!(!never_ran(&data).unwrap());
        for name in ["identity", "lock"] {
            std::fs::create_dir_all(data.join(name)).unwrap();
        }
        assert!(never_ran(&data).unwrap());
        // A record that cannot be looked at is not a missing one.
        std::os::unix::fs::symlink("host.json", data.join("host.json")).unwrap();
        assert!(never_ran(&data).is_err());
        std::fs::remove_file(data.join("host.json")).unwrap();
        // With a damaged record, the user must give the run directory.
        std::fs::write(data.join("host.json"), "{").unwrap();
        assert!(!never_ran(&data).unwrap());
        assert!(found(None, true).is_err() && found(Some(&run), false).is_err());
        assert_eq!(found(Some(&run), true).unwrap(), Some(run.clone()));
    }
}
