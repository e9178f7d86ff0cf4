//! Completes a move that a person has made by copying, before the node starts in the copy.
//!
//! Containers outlive the node, so they may have written to the old directory since. They are stopped, and their claims follow.

use super::stop;
use coracle_host::{LockError, lock_directory};
use coracle_node::data_dir::host_record::HostRecord;
use coracle_node::process::notify;
use coracle_relocation::location::{self, Location};
use coracle_relocation::{claims, notes, tree};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Only the node itself writes to these.
const NODE_STATE: [&str; 2] = ["store", "replica"];
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(5);

/// `run_dir` is that of the flag.
pub fn complete(data_dir: &Path, run_dir: Option<&Path>) -> Result<(), anyhow::Error> {
    if !data_dir.is_dir() {
        return Ok(());
    }
    let _lock = lock_directory(data_dir)?;
    let record = HostRecord::read(data_dir).unwrap_or_default();
    let before = match &record {
        Some(record) if !Location::is_recorded(data_dir)? => find_unrecorded(data_dir, record)?,
        _ => Location::before_move(data_dir)?,
    };
    let Some(before) = before else {
        return Ok(location::note_return(data_dir)?);
    };
    // With another run directory, or beside a node that runs, this is a second node from a cloned disk.
    let Some(record) = record.filter(|record| run_dir.is_none_or(|given| given == record.run_dir))
    else {
        return Ok(());
    };
    let old = OldDirectory::find(&before, data_dir, &record);
    let old_lock = old.as_ref().map(|old| lock_directory(&old.path));
    let is_run_dir_in_use = matches!(lock_directory(&record.run_dir), Err(LockError::InUse(_)));
    if is_run_dir_in_use || matches!(old_lock, Some(Err(LockError::InUse(_)))) {
        return Ok(());
    }

    // A write through a mapping may leave a file's time as it was.
    let mut in_use = claims::list(data_dir)?;
    in_use.retain(|claim| claims::is_mounted(claim).unwrap_or(true));
    let has_processes = ["shim", coracle_volumes::PROCESS_VERB].iter().any(|verb| {
        coracle_host::processes::children(verb, &record.run_dir)
            .next()
            .is_some()
    });
    if has_processes {
        tracing::warn!(
            "the data directory has moved, and pods still use the previous one; restarting them"
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(stop::pods(data_dir, &record))?;
    }

    match &old {
        Some(old) => old.hand_over(data_dir, &in_use)?,
        None if has_processes && !in_use.is_empty() && !before.is_at(data_dir) => {
            let predicate = format!(
                "lacks what its pods have written since the data directory was copied: they used the previous {}, which cannot be found",
                before.path.display()
            );
            notes::add(data_dir, "previous-directory", &predicate)?;
        }
        None => location::note_return(data_dir)?,
    }
    if let Err(error) = location::record(data_dir) {
        tracing::warn!("cannot record the move: {error}");
    }
    Ok(())
}

/// The previous place of a data directory whose record of that is missing or damaged.
fn find_unrecorded(data_dir: &Path, record: &HostRecord) -> io::Result<Option<Location>> {
    let volumes = coracle_host::processes::children(coracle_volumes::PROCESS_VERB, &record.run_dir);
    let mut before = Location::of_running_pods(data_dir, &volumes.collect::<Vec<_>>())?;
    if before.is_none() {
        before = Location::of_same_claims(data_dir)?;
    }
    if before.is_none() {
        location::note_damage(data_dir)?;
    }
    Ok(before)
}

struct OldDirectory {
    path: PathBuf,
    /// Its path for a person.
    name: PathBuf,
    /// Shows the directory while the new disk is mounted over it.
    view: Option<BindMount>,
}

impl OldDirectory {
    /// It may be where it was, under another name beside that, or below a mount.
    fn find(before: &Location, data_dir: &Path, record: &HostRecord) -> Option<OldDirectory> {
        let is_it = |path: &PathBuf| {
            before.is_recorded_in(path) && !coracle_host::processes::is_same_file(path, data_dir)
        };
        let parent = before.path.parent()?;
        let beside = parent.read_dir().into_iter().flatten().flatten();
        let mut candidates = [before.path.clone()]
            .into_iter()
            .chain(beside.map(|entry| entry.path()));
        if let Some(path) = candidates.find(is_it) {
            return Some(OldDirectory {
                name: path.clone(),
                path,
                view: None,
            });
        }

        let view = BindMount::new(parent, record.run_dir.with_extension("previous")).ok()?;
        let path = Some(view.0.join(before.path.file_name()?)).filter(is_it)?;
        Some(OldDirectory {
            path,
            name: before.path.clone(),
            view: Some(view),
        })
    }

    /// A failing disk must not keep the node from starting in its copy.
    fn hand_over(&self, data_dir: &Path, in_use: &[PathBuf]) -> io::Result<()> {
        let name = self.name.display();
        let conflict = match self.bring_claims(data_dir, in_use) {
            Ok(true) => None,
            Ok(false) => Some(format!(
                "runs from an older copy of its data directory: it has gone on in {name} after the copy was made"
            )),
            Err(error) => Some(format!(
                "could not take the newest data of its claims from its previous data directory {name}: {error}"
            )),
        };
        if let Some(predicate) = conflict {
            notes::add(data_dir, "previous-directory", &predicate)?;
        }

        if let Err(error) = location::retire(&self.path, data_dir, self.view.is_some()) {
            tracing::warn!("cannot mark the previous data directory: {error}");
        }
        Ok(())
    }

    /// Returns `false` and changes nothing if the node itself has run here since the copy: its owner may want to go back.
    fn bring_claims(&self, data_dir: &Path, in_use: &[PathBuf]) -> io::Result<bool> {
        let mut fed = Instant::now();
        let mut feed_watchdog = |_| {
            if fed.elapsed() > WATCHDOG_INTERVAL {
                fed = Instant::now();
                let _ = notify::notify("WATCHDOG=1");
            }
        };
        for part in NODE_STATE {
            if tree::is_ahead(
                &self.path.join(part),
                &data_dir.join(part),
                &mut feed_watchdog,
            )? {
                return Ok(false);
            }
        }

        // One claim that does not fit must not leave the others behind.
        let mut result = Ok(true);
        for claim in claims::list(&self.path)? {
            let (old, new) = (self.path.join(&claim), data_dir.join(&claim));
            let is_shared = coracle_host::processes::is_same_file(&old, &new);
            if !is_shared
                && (in_use.contains(&claim)
                    || tree::is_ahead(&old, &new, &mut feed_watchdog).unwrap_or(true))
            {
                let copied = claims::catch_up(&old, &new, data_dir, &mut feed_watchdog);
                result = result.and(copied.map(|()| true));
            }
        }
        result
    }
}

/// A directory without the mounts below it, until this is dropped.
struct BindMount(PathBuf);

impl BindMount {
    fn new(directory: &Path, point: PathBuf) -> io::Result<BindMount> {
        std::fs::create_dir_all(&point)?;
        let view = BindMount(point);
        mount(
            Some(directory),
            &view.0,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )?;
        mount(
            None::<&str>,
            &view.0,
            None::<&str>,
            MsFlags::MS_PRIVATE,
            None::<&str>,
        )?;
        Ok(view)
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        let _ = umount2(&self.0, MntFlags::MNT_DETACH);
        let _ = std::fs::remove_dir(&self.0);
    }
}
