//! The claim's side of `coracle compose import` and `export`. It runs in a pod with the built-in image, which mounts the whole claim.

use super::claim::{Claim, is_empty, rename};
use super::replaced;
use super::{Error, metadata};
use crate::volumes::disk;
use coracle_host::deep_walk::walk;
use coracle_records::claim_helper::replaced::UNNAMED_VOLUMES;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// For the client to begin the transfer, and to get its result.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_mins(1);
/// A volume with more directories is kept like one with files, because their list is in memory.
const EMPTY_DIRECTORIES_MAX: usize = 1024;

/// Returns some time after the transfer, so that the pod ends even if its client was killed.
pub(crate) fn wait(root: &Path) -> Result<(), Error> {
    std::thread::sleep(CLIENT_TIMEOUT);
    drop(Claim::lock(root)?);
    std::thread::sleep(CLIENT_TIMEOUT);
    Ok(())
}

/// Returns the new path in the claim of the data that was at `path`.
pub(crate) fn receive(
    root: &Path,
    path: &Path,
    replaces: bool,
    input: impl Read,
) -> Result<Option<PathBuf>, Error> {
    let claim = Claim::lock(root)?;
    let target = claim.locate(path)?;
    let existing = metadata(&target)?;
    let has_data = match &existing {
        Some(found) => !found.is_dir() || !is_empty(&target)?,
        None => false,
    };
    if has_data && !replaces {
        return Err(Error::HasData(path.to_owned()));
    }

    let staged = claim.stage()?;
    unpack_whole(input, staged.parent().unwrap_or(root), path)?;
    claim.create_parents(path)?;

    // Otherwise each `down` and `up` would leave a directory behind.
    let is_dir = existing.as_ref().is_some_and(std::fs::Metadata::is_dir);
    let is_unnamed = is_dir && path.starts_with(UNNAMED_VOLUMES);
    let empty_tree = is_unnamed.then(|| only_directories(&target)).flatten();
    let kept = (has_data && empty_tree.is_none()).then(|| replaced::reserve(&claim, path));
    let kept = kept.transpose()?;
    claim.sync()?;

    let moved = if let Some(kept) = &kept {
        // The old data must never be in the staging directory, which is discarded after a power cut.
        let kept = claim.create_parents(kept)?;
        rename(&staged, &kept, libc::RENAME_NOREPLACE)
            .and_then(|()| rename(&kept, &target, libc::RENAME_EXCHANGE))
    } else {
        // All steps fail if data has appeared meanwhile.
        let below = empty_tree.iter().flatten().rev();
        below
            .chain(existing.map(|_| &target))
            .try_for_each(std::fs::remove_dir)
            .and_then(|()| rename(&staged, &target, libc::RENAME_NOREPLACE))
    };
    moved.map_err(disk("move the files to", path))?;
    claim.sync()?;
    Ok(kept)
}

/// Errors name `path`.
pub(super) fn unpack_whole(input: impl Read, directory: &Path, path: &Path) -> Result<(), Error> {
    let is_complete =
        coracle_tree_archive::unpack(input, directory).map_err(disk("write", path))?;
    is_complete.then_some(()).ok_or(Error::Incomplete)
}

pub(crate) fn send(root: &Path, path: &Path, output: impl Write) -> Result<(), Error> {
    let claim = Claim::lock(root)?;
    let source = claim.locate(path)?;
    if has_data(&source)? {
        coracle_tree_archive::Tree::scan(&source)?.pack(output)?;
    }
    Ok(())
}

/// A backup leaves empty mount points, and a link could lead out of the claim.
pub(super) fn has_data(path: &Path) -> Result<bool, Error> {
    Ok(match metadata(path)? {
        Some(found) if found.is_dir() => !is_empty(path)?,
        Some(found) => found.is_file() && found.len() > 0,
        None => false,
    })
}

/// The directories below `root`, parents first. `None`: it has other files, or may have some.
fn only_directories(root: &Path) -> Option<Vec<PathBuf>> {
    let mut directories = Vec::new();
    for entry in walk(root, |_| true) {
        let entry = entry.ok()?;
        if !entry.file_type().ok()?.is_dir() || directories.len() >= EMPTY_DIRECTORIES_MAX {
            return None;
        }
        directories.push(entry.path());
    }
    Some(directories)
}
