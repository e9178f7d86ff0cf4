//! Makes a directory tree durable, and swaps it for another.

use rustix::fs as calls;
use std::fs::File;
use std::io;
use std::path::Path;

/// Swaps two entries of one file system in one durable step.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(at(other))?;
    sync(other.parent().unwrap_or(other))
}

/// Makes all writes to the file system of `path` durable.
pub fn sync(path: &Path) -> io::Result<()> {
    calls::syncfs(File::open(path).map_err(at(path))?).map_err(at(path))
}

/// Adds the path to an error, and keeps its kind.
pub fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> io::Error {
    move |error| {
        let error: io::Error = error.into();
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    }
}
