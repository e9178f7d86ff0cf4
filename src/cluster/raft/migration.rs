//! Opens stores that earlier releases have written.

use crate::repair::set_aside::{ENGINE, Marker};
use coracle_store::StdDisk;
use std::path::{Path, PathBuf};

/// An older version has used the store, and has not kept digest, watermark and local snapshot up to date.
pub const MIGRATE: Marker = Marker("migrate");

/// Makes the next start trust the store in `dir` as it is, because an older version has written it.
pub fn mark_for_migration(dir: &Path) -> std::io::Result<()> {
    MIGRATE.set(&StdDisk, dir)
}

/// The directory of the database in the store in `dir`.
pub fn database_directory(dir: &Path) -> PathBuf {
    dir.join(ENGINE)
}

pub fn is_marked_for_migration(dir: &Path) -> std::io::Result<bool> {
    MIGRATE.is_set(&StdDisk, dir)
}
