//! Temporary files of a verb. Only their owner can read them, because they may contain Secrets.

use anyhow::Context;
use std::path::{Path, PathBuf};

/// Characters that no file name can have. Names of roles have colons.
const RESERVED: &[char] = if cfg!(windows) {
    &['/', '\\', ':', '*', '?', '"', '<', '>', '|']
} else {
    &['/']
};

/// A private temporary directory that is deleted on drop. The removal of [`tempfile::TempDir`] would enter mounts.
#[derive(Debug)]
pub struct PrivateTempDir {
    path: PathBuf,
}

impl PrivateTempDir {
    /// Creates a directory whose name begins with `prefix`.
    pub fn new(prefix: &str) -> Result<PrivateTempDir, anyhow::Error> {
        let mut builder = tempfile::Builder::new();
        // On Windows, each user has a temporary directory of their own.
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));

        let path = builder
            .prefix(&format!("{prefix}-"))
            .tempdir()
            .context("cannot create a temporary directory")?
            .keep();
        Ok(PrivateTempDir { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file into the directory. Reserved characters in `name` are replaced, so that it stays a single file name.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf, anyhow::Error> {
        let path = self.path.join(name.replace(RESERVED, "_"));
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }
}

impl Drop for PrivateTempDir {
    fn drop(&mut self) {
        // There is nothing more to do if the removal fails.
        let _ = coracle_host::remove_dir_all(&self.path);
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn directory_is_deleted_on_drop() {
        let scratch = PrivateTempDir::new("coracle-test").unwrap();
        let path = scratch.write("a/b", "text").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "text");
        assert_eq!(path.parent(), Some(scratch.path()));
        let mode = scratch.path().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);

        drop(scratch);
        assert!(!path.exists());
    }
}
