//! Puts files into the claim of a Compose project: an image's, those of the project's directory, and imported ones.
//!
//! It runs in `coracle volume-helper`, because the claim's device may wait for the node process. Invariants: only [`down`]
//! deletes what a container has written, only a rollback moves it aside, and the next process finishes or discards an interrupted change.

pub mod bind_targets;
pub mod binds;
mod claim;
pub mod down;
mod image_files;
pub mod import;
mod jail;
pub mod replaced;
mod seeds;
pub(super) mod stall;
#[cfg(test)]
mod tests;
mod volumes_from;
pub mod whole_claim;

use super::{VolumeError, disk};
use claim::Claim;
use coracle_records::compose::{Owner, Seed};
use coracle_records::compose_volumes::VolumesFrom;
use coracle_runtime::{Security, users};
use jail::Jail;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// What one container needs in the claim before it starts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Request {
    pub claim: PathBuf,
    pub is_read_only: bool,
    /// The image's layers, topmost first.
    pub layers: Vec<PathBuf>,
    /// An empty directory to mount on.
    pub scratch: PathBuf,
    pub security: Security,
    /// The paths in the container of all its mounts.
    pub mounted: Vec<PathBuf>,
    /// The mounts that get the image's files.
    pub filled: Vec<ClaimMount>,
    /// The volumes that the image declares.
    pub declared: Vec<PathBuf>,
    /// Their directory in the claim.
    pub image_volumes: Option<String>,
    #[serde(default)]
    pub volumes_from: Vec<VolumesFrom>,
    pub seeds: Vec<SeedSource>,
    /// The container's name.
    pub service: String,
    /// Nothing is copied. The claim is only compared with files that have these SHA-256 hashes.
    pub compared: Option<BTreeMap<PathBuf, String>>,
    /// The key of those hashes, if they have one.
    pub hash_key: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimMount {
    pub sub_path: String,
    pub target: PathBuf,
    #[serde(default)]
    pub is_read_only: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SeedSource {
    pub seed: Seed,
    /// The directory of the seed's volume.
    pub volume: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Disk(#[from] VolumeError),
    /// The runtime's message about a path or user of the image.
    #[error("{0}")]
    Image(String),
    #[error("{0:?} is not a valid path in the project's claim")]
    InvalidPath(PathBuf),
    #[error(
        "{0} in the project's claim is a link or a file, but a directory is needed; replace it with \
         `coracle compose import --replace`"
    )]
    NotADirectory(PathBuf),
    #[error(
        "{} changed both in the project's directory and in its claim, so nothing was copied. To keep the claim's \
         version, undo your change and run `coracle compose up`, or add `--claim-path` with the bind's source. To use \
         yours, run `coracle compose stop`, `coracle compose import --replace FILE FILE` and `coracle compose up`",
        .0.join(", ")
    )]
    Conflict(Vec<String>),
    #[error(
        "the files to copy have more than 16 MiB; copy them once with `coracle compose import`"
    )]
    SeedsTooLarge,
    #[error("{0} in the project's claim already has data; --replace moves it aside")]
    HasData(PathBuf),
    #[error("the claim has files, such as {0:?}; --replace moves them aside")]
    ClaimHasFiles(PathBuf),
    #[error(
        "{0} in the claim has the rest of an import that was cancelled; import again with --replace, or remove it"
    )]
    PartlyImported(PathBuf),
    #[error(transparent)]
    Archive(#[from] coracle_tree_archive::Error),
    #[error("the transfer ended early")]
    Incomplete,
}

/// Returns the mounts for the volumes of the image and of `volumes_from`. Changes the root of the process, which must have a single thread.
pub(super) fn prepare(request: &Request) -> Result<Vec<ClaimMount>, Error> {
    let jail = Jail::mount(request)?;
    if let Some(files) = &request.compared {
        jail.enter()?;
        let claim = Claim::lock(Path::new(jail::CLAIM))?;
        return seeds::compare(&claim, files, request.hash_key.as_deref()).map(|()| Vec::new());
    }

    let image = jail.image();
    let user = users::resolve(
        &request.security,
        &users::read_in_container(&image, "/etc/passwd").map_err(Error::Image)?,
        &users::read_in_container(&image, "/etc/group").map_err(Error::Image)?,
    );
    let users::User { uid, gid, .. } = user.map_err(Error::Image)?;
    let user = Owner { uid, gid };

    let mut added = image_files::unmounted_volumes(&image, request)?;
    let mut filled = [request.filled.as_slice(), &added].concat();
    for mount in &mut filled {
        mount.target = image_files::resolve(&image, &mount.target)?;
    }
    let sources = seeds::read(&request.seeds)?;

    jail.enter()?;
    let claim = Claim::lock(Path::new(jail::CLAIM))?;
    seeds::copy(&claim, &request.service, &sources, user)?;

    // As under Docker, another service's volume replaces the image's own.
    let inherited = volumes_from::mounts(&claim, &request.volumes_from, &request.mounted)?;
    let is_replaced = |own: &ClaimMount| inherited.iter().any(|other| other.target == own.target);
    for replaced in added.extract_if(.., |own| is_replaced(own)) {
        filled.retain(|mount| mount.sub_path != replaced.sub_path);
    }
    added.extend(inherited);

    for mount in &filled {
        let source = image_files::below(Path::new(jail::IMAGE), &mount.target);
        image_files::fill(&claim, Path::new(&mount.sub_path), &source, user)?;
    }
    Ok(added)
}

/// Follows no link at the end of the path. `None`: there is no such file.
fn metadata(path: &Path) -> Result<Option<std::fs::Metadata>, VolumeError> {
    super::if_found(path.symlink_metadata()).map_err(disk("read", path))
}
