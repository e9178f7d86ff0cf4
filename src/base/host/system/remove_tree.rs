//! Removes a directory tree on macOS and Windows.

use crate::{walk, walk_error};
use std::path::Path;
use std::{fs, io};

/// Removes a file or a tree. It does not enter other file systems, and removes symbolic links without following them.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    if !path.symlink_metadata()?.is_dir() {
        return remove_file(path);
    }

    for entry in walk(path).same_file_system(true).contents_first(true) {
        let entry = entry.map_err(walk_error)?;
        if entry.file_type().is_dir() {
            fs::remove_dir(entry.path())?;
        } else {
            remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Windows counts a link to a directory as a directory.
fn remove_file(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|error| fs::remove_dir(path).map_err(|_| error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_trees_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let at = |path| root.path().join(path);
        fs::create_dir_all(at("tree/a/b")).unwrap();
        for file in ["tree/a/b/file", "tree/file", "file"] {
            fs::write(at(file), "data").unwrap();
        }

        for path in ["tree", "file"] {
            remove_dir_all(at(path)).unwrap();
            let again = remove_dir_all(at(path)).unwrap_err();
            assert_eq!(again.kind(), io::ErrorKind::NotFound);
        }
    }
}
