//! Opens replicas that earlier releases have written.

use crate::directory;
use crate::rows::DATABASE;
use std::path::{Path, PathBuf};

/// An empty file: an older version has written rows without their digest.
pub const MIGRATE: &str = "migrate";

/// Makes the next start trust the replica as it is, if there is one.
pub fn mark_for_migration(data_dir: &Path) -> std::io::Result<()> {
    let directory = directory(data_dir);
    if !directory.try_exists()? {
        return Ok(());
    }
    coracle_host::replace_durably(&directory.join(MIGRATE), &[])
}

/// The directory of the replica's database.
pub fn database_directory(data_dir: &Path) -> PathBuf {
    directory(data_dir).join(DATABASE)
}

pub fn is_marked_for_migration(data_dir: &Path) -> std::io::Result<bool> {
    directory(data_dir).join(MIGRATE).try_exists()
}
