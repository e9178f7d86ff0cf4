//! The part of `coracle compose down --volumes` that runs in a pod, like [`super::import`].

use super::claim::{Claim, STATE};
use super::{Error, seeds};
use crate::volumes::{disk, if_found};
use coracle_host::deep_walk::walk;
use coracle_records::claim_helper::down::{ONLY_BESIDE_DATA, Remainder};
use std::fs;
use std::path::Path;

pub(crate) fn delete_volumes(root: &Path, paths: &[&str]) -> Result<Remainder, Error> {
    let claim = Claim::lock(root)?;
    let (paths, is_conditional) = match paths {
        [ONLY_BESIDE_DATA, paths @ ..] => (paths, true),
        paths => (paths, false),
    };
    if is_conditional && let copies @ Remainder::Copies(_) = remainder(&claim, root, paths)? {
        return Ok(copies);
    }

    // A removal has many steps, and no service may find a part of a volume.
    let staged = claim.stage()?;
    for (index, path) in paths.iter().enumerate() {
        let volumes = claim.locate(Path::new(path))?;
        if_found(fs::rename(
            &volumes,
            staged.with_file_name(index.to_string()),
        ))
        .map_err(disk("remove", &volumes))?;
    }
    claim.sync()?;
    claim.discard_staged()?;

    remainder(&claim, root, &[])
}

fn remainder(claim: &Claim, root: &Path, volumes: &[&str]) -> Result<Remainder, Error> {
    let records = seeds::Records::load(claim)?;
    let is_other = |path: &Path| {
        let mut skipped = volumes.iter().chain([&STATE]);
        skipped.all(|skipped| path != root.join(skipped))
    };
    let mut copies = Vec::new();
    for entry in walk(root, |entry| is_other(&entry.path())) {
        let entry = entry.map_err(disk("read", root))?;
        let full = entry.path();
        let path = full.strip_prefix(root).unwrap_or(&full);
        let kind = entry.file_type().map_err(disk("read", &full))?;
        if kind.is_dir() || !is_other(&full) {
            continue;
        }

        let name = path.display().to_string();
        if !records.is_unchanged_copy(claim, path)? {
            return Ok(Remainder::Data(name));
        }
        copies.push(name);
    }
    Ok(Remainder::Copies(copies))
}
