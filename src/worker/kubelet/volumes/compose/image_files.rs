//! Gives an image's volumes a place in the claim, and fills empty volumes with the image's files.

use super::claim::{Claim, Permissions, is_empty};
use super::{ClaimMount, Error, Request, metadata};
use crate::volumes::disk;
use coracle_records::compose::{Owner, anonymous_volume};
use coracle_runtime::{is_in_kernel_file_system, normalize, resolve_in_container};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The path in the container without the image's links.
pub fn resolve(image: &Path, target: &Path) -> Result<PathBuf, Error> {
    resolve_in_container(image, &normalize(target)).map_err(Error::Image)
}

pub fn below(image: &Path, resolved: &Path) -> PathBuf {
    image.join(resolved.strip_prefix("/").unwrap_or(resolved))
}

/// Mounts for the volumes that the image declares. As in Docker, only a mount at the same path replaces one.
pub fn unmounted_volumes(image: &Path, request: &Request) -> Result<Vec<ClaimMount>, Error> {
    let Some(directory) = &request.image_volumes else {
        return Ok(Vec::new());
    };
    // A path below another mount need not resolve in the image. It then equals no volume's path.
    let mounted = request.mounted.iter();
    let mut taken: BTreeSet<PathBuf> = mounted
        .map(|target| resolve(image, target).unwrap_or_else(|_| normalize(target)))
        .collect();
    taken.insert("/".into());

    let mut mounts = Vec::new();
    for target in request.declared.iter().map(|path| normalize(path)) {
        let resolved = resolve(image, &target)?;
        let is_file = metadata(&below(image, &resolved))?.is_some_and(|found| !found.is_dir());
        if !is_file && !is_in_kernel_file_system(&resolved) && taken.insert(resolved) {
            let sub_path = anonymous_volume(directory, &target.to_string_lossy());
            mounts.push(ClaimMount {
                sub_path,
                target,
                is_read_only: false,
            });
        }
    }
    Ok(mounts)
}

/// Gives the volume at `path` the files, owner and mode of `source`, unless it has files.
pub fn fill(claim: &Claim, path: &Path, source: &Path, user: Owner) -> Result<(), Error> {
    let existing = metadata(&claim.locate(path)?)?;
    if existing.as_ref().is_some_and(std::fs::Metadata::is_file) {
        return Ok(());
    }
    let volume = claim.ensure_directory(path)?;
    let Some(original) = metadata(source)?.filter(|found| found.is_dir()) else {
        return Ok(());
    };
    if !is_empty(&volume)? {
        return Ok(());
    }

    let wanted = Permissions::of(&original);
    if !existing.is_some_and(|found| keeps(Permissions::of(&found), wanted, user)) {
        wanted.apply(&volume)?;
    }
    if is_empty(source)? {
        return Ok(());
    }

    coracle_image::copy_directory(source, &claim.stage()?)
        .map_err(disk("copy the image's files to", &volume))?;
    claim.commit(path)?;
    claim.finish_pending()
}

/// Whether an empty volume keeps its permissions. Docker fills all volumes before it starts any service, so it never
/// undoes the `chown` with which one service prepares a volume for another.
fn keeps(current: Permissions, of_image: Permissions, user: Owner) -> bool {
    let would_lock_out = current.let_write(user) && !of_image.let_write(user);
    let would_return_to_root = current.owner.uid != 0 && of_image.owner.uid == 0;
    current == of_image || would_lock_out || would_return_to_root
}
