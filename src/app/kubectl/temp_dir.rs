//! Temporary files of a verb. Only their owner can read them, because they may contain Secrets.

use anyhow::Context;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// A private temporary directory that is deleted on drop.
#[derive(Debug)]
pub struct PrivateTempDir {
    path: PathBuf,
}

impl PrivateTempDir {
    /// Creates a directory whose name begins with `prefix`.
    pub fn new(prefix: &str) -> Result<PrivateTempDir, anyhow::Error> {
        let path = std::env::temp_dir().join(format!("{prefix}-{:08x}", rand::random::<u32>()));
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("cannot create the directory {}", path.display()))?;
        Ok(PrivateTempDir { path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file into the directory. Slashes in `name` are replaced, so that it stays a single file name.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf, anyhow::Error> {
        let path = self.path.join(name.replace('/', "_"));
        write(&path, text)?;
        Ok(path)
    }
}

impl Drop for PrivateTempDir {
    fn drop(&mut self) {
        // There is nothing more to do if the removal fails.
        let _ = coracle_host::remove_dir_all(&self.path);
    }
}

/// Writes a file that only its owner can read.
pub fn write(path: &Path, text: &str) -> Result<(), anyhow::Error> {
    std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_deleted_on_drop() {
        let scratch = PrivateTempDir::new("coracle-test").unwrap();
        let path = scratch.write("a/b", "text").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "text");
        assert_eq!(path.parent(), Some(scratch.path()));
        drop(scratch);
        assert!(!path.exists());
    }
}
