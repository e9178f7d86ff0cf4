//! The part of `coracle compose down --volumes` that runs in a pod, like [`super::import`].

use super::claim::{Claim, STATE};
use super::replaced;
use super::{Error, seeds};
use crate::volumes::{disk, if_found};
use coracle_host::deep_walk::walk;
use coracle_records::claim_helper::down::{ONLY_BESIDE_DATA, Remainder};
use coracle_records::claim_helper::replaced::UNNAMED_VOLUMES;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn delete_volumes(root: &Path, paths: &[&str]) -> Result<Remainder, Error> {
    let claim = Claim::lock(root)?;
    let (paths, is_conditional) = match paths {
        [ONLY_BESIDE_DATA, paths @ ..] => (paths, true),
        paths => (paths, false),
    };
    if is_conditional && let copies @ Remainder::Copies(_) = remainder(&claim, root, paths)? {
        return Ok(copies);
    }

    // A record must not outlive its data, because earlier releases reuse its number without writing one.
    for path in paths {
        replaced::forget_origin(&claim, Path::new(path))?;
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

    remainder(&claim, root, paths)
}

fn remainder(claim: &Claim, root: &Path, volumes: &[&str]) -> Result<Remainder, Error> {
    let records = seeds::Records::load(claim)?;
    let mut skipped = predecessors(claim, volumes)?;
    skipped.extend(volumes.iter().chain([&STATE]).map(PathBuf::from));
    let skipped: BTreeSet<PathBuf> = skipped.iter().map(|path| root.join(path)).collect();
    let is_other = |path: &Path| !skipped.contains(path);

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

/// The old volumes without a name that `volumes` have replaced. They are no other data, so they go with the claim.
/// If that stays, so do they, as under Docker.
fn predecessors(claim: &Claim, volumes: &[&str]) -> Result<Vec<PathBuf>, Error> {
    let is_among_volumes = |origin: &Path| {
        origin.starts_with(UNNAMED_VOLUMES) && volumes.iter().any(|path| origin.starts_with(path))
    };
    let mut found = replaced::origins(claim)?;
    found.retain(|(_, origin)| origin.as_deref().is_some_and(is_among_volumes));
    Ok(found.into_iter().map(|(path, _)| path).collect())
}
