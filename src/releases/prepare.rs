//! Checks the binaries of a downloaded release and imports its images, before any of its objects is applied.

use crate::channel::{Release, Role};
use coracle_containment::spawn_blocking;
use coracle_image::ImageError;
use coracle_image_archives::ImageArchives;
use coracle_upgrade::{Binary, BinaryError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    #[error("the image {} was not imported: {cause}", names.join(", "))]
    Import {
        names: Vec<String>,
        cause: ImageError,
    },
    #[error("the binary {name} was refused: {cause}")]
    Binary { name: String, cause: BinaryError },
}

impl PrepareError {
    /// Whether the release is the cause, and not the state of this node.
    pub fn is_permanent(&self) -> bool {
        match self {
            PrepareError::Import { cause, .. } => !matches!(
                cause,
                ImageError::DiskFull { .. }
                    | ImageError::InsufficientDisk { .. }
                    | ImageError::InvalidConfig { .. }
                    | ImageError::Io { .. }
                    | ImageError::Aborted(_)
            ),
            PrepareError::Binary { cause, .. } => cause.is_permanent(),
        }
    }
}

/// The release's files are in `directory`.
pub async fn prepare(
    release: &Release,
    directory: &Path,
    archives: &Arc<ImageArchives>,
) -> Result<(), PrepareError> {
    for file in &release.files {
        let path = directory.join(file.content.name());
        match file.role.clone() {
            Role::Objects => {}
            Role::Image(names) => import(path, &names, archives)
                .await
                .map_err(|cause| PrepareError::Import { names, cause })?,
            Role::Binary(name) => Binary::check(&path)
                .await
                .map_err(|cause| PrepareError::Binary { name, cause })?,
        }
    }
    Ok(())
}

async fn import(
    path: PathBuf,
    names: &[String],
    archives: &Arc<ImageArchives>,
) -> Result<(), ImageError> {
    let importer = archives.clone();
    spawn_blocking(move || importer.import(&path))
        .await
        .map_err(|error| ImageError::Aborted(error.to_string()))??;

    for name in names {
        if archives.images().find(name)?.is_none() {
            return Err(ImageError::NotOnNode {
                reference: name.clone(),
            });
        }
    }
    Ok(())
}
