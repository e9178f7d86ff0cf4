//! A temporary directory for files from images.

use super::ImageError;
use std::path::{Path, PathBuf};

/// A directory in this store's `tmp` that is removed on drop. The removal of [`tempfile::TempDir`] would enter mounts.
pub struct TempDir {
    path: PathBuf,
}

impl TempDir {
    /// Creates an empty directory in `tmp`.
    pub fn new(tmp: &Path) -> Result<TempDir, ImageError> {
        let created = tempfile::tempdir_in(tmp);
        let path = created
            .map_err(|error| ImageError::io("create a directory in", tmp, error))?
            .keep();
        Ok(TempDir { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        match coracle_host::remove_dir_all(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                // The next start removes it.
                tracing::warn!(path = %self.path.display(), %error, "cannot remove a temporary directory; the next start tries again");
            }
            _ => {}
        }
    }
}
