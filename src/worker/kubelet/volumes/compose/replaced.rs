//! The data that imports and new volumes without a name have moved aside, and where it came from.

use super::claim::Claim;
use super::{Error, metadata};
use crate::volumes::{disk, if_found};
use coracle_host::deep_walk::walk;
use coracle_records::claim_helper::import::REPLACED;
use coracle_records::claim_helper::replaced::Replaced;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// A link whose text is the former path of `kept`.
fn origin_record(kept: &Path) -> PathBuf {
    Claim::state_file("origins").join(kept.file_name().unwrap_or_default())
}

/// Returns an unused path for the data at `origin`. The claim must be synced before the data moves there.
pub(super) fn reserve(claim: &Claim, origin: &Path) -> Result<PathBuf, Error> {
    let mut number = 1_u64;
    let kept = loop {
        let path = Path::new(REPLACED).join(number.to_string());
        if metadata(&claim.locate(&path)?)?.is_none() {
            break path;
        }
        number += 1;
    };

    // The record of deleted data with this number may be left.
    let record = claim.create_parents(&origin_record(&kept))?;
    if_found(fs::remove_file(&record))
        .and_then(|_| symlink(origin, &record))
        .map_err(disk("write", &record))?;
    Ok(kept)
}

/// Does nothing unless `path` is an entry of [`REPLACED`].
pub(super) fn forget_origin(claim: &Claim, path: &Path) -> Result<(), Error> {
    if path.parent() == Some(Path::new(REPLACED)) {
        let record = claim.locate(&origin_record(path))?;
        if_found(fs::remove_file(&record)).map_err(disk("remove", &record))?;
    }
    Ok(())
}

/// The path in the claim of each entry, in the order of their numbers, with its former path.
pub(super) fn origins(claim: &Claim) -> Result<Vec<(PathBuf, Option<PathBuf>)>, Error> {
    let directory = claim.locate(Path::new(REPLACED))?;
    if !metadata(&directory)?.is_some_and(|found| found.is_dir()) {
        return Ok(Vec::new());
    }

    let mut found = Vec::new();
    for entry in fs::read_dir(&directory).map_err(disk("read", &directory))? {
        let name = entry.map_err(disk("read", &directory))?.file_name();
        let path = Path::new(REPLACED).join(name);
        let record = claim.locate(&origin_record(&path))?;
        let origin = if_found(fs::read_link(&record)).map_err(disk("read", &record))?;
        found.push((path, origin));
    }
    found.sort_by_key(|(path, _)| (path.as_os_str().len(), path.clone()));
    Ok(found)
}

pub(crate) fn list(root: &Path) -> Result<Vec<Replaced>, Error> {
    let claim = Claim::lock(root)?;
    let describe = |(path, origin): (PathBuf, Option<PathBuf>)| {
        Ok(Replaced {
            bytes: disk_usage(&root.join(&path))?,
            path: path.display().to_string(),
            origin: origin.map(|origin| origin.display().to_string()),
        })
    };
    origins(&claim)?.into_iter().map(describe).collect()
}

fn disk_usage(path: &Path) -> Result<u64, Error> {
    let top = path.symlink_metadata().map_err(disk("read", path))?;
    let mut blocks = top.blocks();
    if top.is_dir() {
        for entry in walk(path, |_| true) {
            let found = entry.and_then(|entry| entry.metadata());
            blocks += found.map_err(disk("read", path))?.blocks();
        }
    }
    Ok(blocks * BLOCK_BYTES)
}
