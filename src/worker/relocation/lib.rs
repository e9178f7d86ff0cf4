//! Lets a data directory move to another disk, and its claims follow. All functions block.
//!
//! [`location`] notices that the directory is a copy, [`claims`] brings over what the old place has got since, and [`notes`] tells
//! `coracle status`. [`tree`] copies and compares files.
//!
//! Invariants: nothing is deleted but an unfinished copy of our own. A directory is replaced in one step, and the one that it
//! replaces is kept. Once a claim is used in its new place, the old place never replaces it.

pub mod claims;
pub mod location;
pub mod notes;
#[cfg(test)]
mod tests;
pub mod tree;

use coracle_host::if_found;
use std::io;
use std::path::Path;

/// Adds the path to an error, and keeps its kind.
fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> io::Error {
    move |error| {
        let error: io::Error = error.into();
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    }
}

/// Swaps two entries of one file system in one durable step.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(at(other))?;
    tree::sync(other.parent().unwrap_or(other))
}
