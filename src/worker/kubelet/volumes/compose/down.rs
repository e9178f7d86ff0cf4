//! The part of `coracle compose down --volumes` that runs in a pod, like [`super::import`].

use super::claim::{Claim, STATE};
use super::{Error, seeds};
use crate::volumes::{disk, if_found};
use crate::walk::walk;
use std::fs;
use std::path::{Path, PathBuf};

/// The helper's step; after it comes the claim's directory. It prints a [`Remainder`] as JSON.
pub const DELETE_VOLUMES: &str = "delete-volumes";
/// The claim's directories for volumes with and without a name.
const VOLUMES: [&str; 2] = ["volumes", "anonymous"];

/// The path of a file that exists only in the claim. `None`: deleting the claim loses nothing.
pub type Remainder = Option<String>;

pub(crate) fn delete_volumes(root: &Path) -> Result<Remainder, Error> {
    let claim = Claim::lock(root)?;

    // A removal has many steps, and no service may find a part of a volume.
    let staged = claim.stage()?;
    for name in VOLUMES {
        let volumes = root.join(name);
        if_found(fs::rename(&volumes, staged.with_file_name(name)))
            .map_err(disk("remove", &volumes))?;
    }
    claim.sync()?;
    claim.discard_staged()?;

    Ok(find_data(&claim, root)?.map(|path| seeds::display(&path)))
}

fn find_data(claim: &Claim, root: &Path) -> Result<Option<PathBuf>, Error> {
    let records = seeds::Records::load(claim)?;
    let state = root.join(STATE);
    for entry in walk(root, |entry| entry.path() != state) {
        let entry = entry.map_err(disk("read", root))?;
        let full = entry.path();
        let path = full.strip_prefix(root).unwrap_or(&full);
        let kind = entry.file_type().map_err(disk("read", &full))?;
        if !kind.is_dir() && !records.is_unchanged_copy(claim, path)? {
            return Ok(Some(path.to_owned()));
        }
    }
    Ok(None)
}
