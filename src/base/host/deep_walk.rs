//! Lists a directory tree that containers may have filled, with memory that does not grow with its entries.
//!
//! walkdir does not fit: it ends silently at its depth limit.

use std::fs::{self, DirEntry, ReadDir};
use std::io;
use std::path::Path;

/// Each level takes a file descriptor and a buffer. Images may not be deeper either.
const DEPTH_MAX: usize = 256;

/// Everything below `root`, parents first. Follows no links, and enters only directories for which `may_enter` holds.
/// After an error, the walk goes on with the next entry; a directory that is too deep is
/// [`io::ErrorKind::InvalidFilename`], like a path that is too long.
pub fn walk(
    root: &Path,
    may_enter: impl Fn(&DirEntry) -> bool,
) -> impl Iterator<Item = io::Result<DirEntry>> {
    let mut open: Vec<ReadDir> = Vec::new();
    let mut next_directory = Some(root.to_owned());
    std::iter::from_fn(move || {
        if let Some(directory) = next_directory.take() {
            if open.len() >= DEPTH_MAX {
                let why = format!("more than {DEPTH_MAX} levels of directories");
                return Some(Err(io::Error::new(io::ErrorKind::InvalidFilename, why)));
            }
            match fs::read_dir(directory) {
                Ok(entries) => open.push(entries),
                Err(error) => return Some(Err(error)),
            }
        }
        loop {
            let Some(entry) = open.last_mut()?.next() else {
                open.pop();
                continue;
            };
            if let Ok(entry) = &entry
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
                && may_enter(entry)
            {
                next_directory = Some(entry.path());
            }
            return Some(entry);
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deep_branch_is_an_error_and_hides_no_other() {
        let root = tempfile::tempdir().unwrap();
        for branch in ["a/".repeat(300), "b/c".to_owned(), "skipped/d".to_owned()] {
            fs::create_dir_all(root.path().join(branch)).unwrap();
        }
        std::os::unix::fs::symlink("b", root.path().join("link")).unwrap();
        let all = walk(root.path(), |entry| entry.file_name() != "skipped");
        let (found, failed): (Vec<_>, Vec<_>) = all.partition(Result::is_ok);
        assert_eq!((found.len(), failed.len()), (DEPTH_MAX + 4, 1));
    }
}
