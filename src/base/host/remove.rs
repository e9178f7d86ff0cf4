//! Files that may not exist.

use crate::remove_dir_all;
use std::io;
use std::path::Path;

/// `None` if the file does not exist. Other errors say nothing about that, and stay errors.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// [`remove_dir_all`] for a file or tree that may not exist.
pub fn remove_if_present(path: impl AsRef<Path>) -> io::Result<()> {
    match remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}
