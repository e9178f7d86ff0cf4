//! The snapshots that a server saves by itself before its store may change beyond repair.
//!
//! Nobody has asked for these files, so they must not expose Secrets that are otherwise protected: they get the schedule's
//! passphrase.

use super::files::{self, named};
use super::{BackupError, Destination, Source, list, scheduled_snapshots, to_file};
use jiff::Timestamp;
use std::path::{Path, PathBuf};

/// People choose `before-upgrade` for their own, which must never be pruned.
const BEFORE_UPGRADE: &str = "automatic-before-upgrade";
/// Enough for an upgrade, its rollback and another try.
const BEFORE_UPGRADE_MAX: usize = 3;

/// Saves a store that is about to be given up.
pub fn before_restore(
    source: &Source,
    directory: &Path,
    now: Timestamp,
) -> Result<PathBuf, BackupError> {
    save(source, directory, "before-restore", now)
}

/// Saves a store that another version is about to use, and removes the oldest such snapshots.
pub fn before_upgrade(
    source: &Source,
    directory: &Path,
    now: Timestamp,
) -> Result<PathBuf, BackupError> {
    let found = list(directory)?;
    files::check_disk(directory, found.last().map_or(0, |newest| newest.bytes))?;
    let path = save(source, directory, BEFORE_UPGRADE, now)?;

    let earlier = named(found, BEFORE_UPGRADE, &source.node);
    for old in earlier.iter().rev().skip(BEFORE_UPGRADE_MAX - 1) {
        std::fs::remove_file(&old.path).map_err(BackupError::file(&old.path))?;
    }
    Ok(path)
}

fn save(
    source: &Source,
    directory: &Path,
    base: &str,
    now: Timestamp,
) -> Result<PathBuf, BackupError> {
    let lock = match scheduled_snapshots::read(source) {
        // An invalid schedule takes no snapshots, and must not prevent this one.
        Err(BackupError::Schedule { .. }) => None,
        schedule => schedule?.and_then(|schedule| schedule.lock),
    };

    let place = Destination::Directory {
        directory: directory.to_owned(),
        base: base.to_owned(),
        node: source.node.clone(),
        created: now,
    };
    Ok(to_file(source, &place, now, lock.as_ref())?.1)
}
