//! The claim's side of `coracle compose import` and `export`. It runs in a pod with the built-in image, which mounts the whole claim.

use super::claim::{Claim, is_empty, rename};
use super::{Error, metadata};
use crate::volumes::disk;
use coracle_records::claim_helper::import::REPLACED;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// For the client to begin the transfer, and to get its result.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_mins(1);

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
    claim.sync()?;

    let kept = has_data.then(|| unused_name(&claim)).transpose()?;
    let moved = if let Some(kept) = &kept {
        // The old data must never be in the staging directory, which is discarded after a power cut.
        let kept = claim.create_parents(kept)?;
        rename(&staged, &kept, libc::RENAME_NOREPLACE)
            .and_then(|()| rename(&kept, &target, libc::RENAME_EXCHANGE))
    } else {
        // Both steps fail if data has appeared meanwhile.
        existing
            .map_or(Ok(()), |_| std::fs::remove_dir(&target))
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

fn unused_name(claim: &Claim) -> Result<PathBuf, Error> {
    let mut number = 1_u64;
    loop {
        let path = Path::new(REPLACED).join(number.to_string());
        if metadata(&claim.locate(&path)?)?.is_none() {
            return Ok(path);
        }
        number += 1;
    }
}
