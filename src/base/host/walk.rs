//! Walks directory trees of any depth with walkdir.

use std::io;
use std::path::Path;
use walkdir::WalkDir;

/// By default each level keeps a descriptor, so a deep tree in a volume could use up those of the node.
const OPEN_DIRECTORIES_MAX: usize = 32;

/// A walk with a limit on open directories.
pub fn walk(root: impl AsRef<Path>) -> WalkDir {
    WalkDir::new(root).max_open(OPEN_DIRECTORIES_MAX)
}

/// Keeps the error's kind, and names the path and the cause. walkdir's own message omits the cause.
pub fn walk_error(error: walkdir::Error) -> io::Error {
    match (error.path(), error.io_error()) {
        (Some(path), Some(cause)) => {
            io::Error::new(cause.kind(), format!("{}: {cause}", path.display()))
        }
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_path_and_the_cause() {
        let root = tempfile::tempdir().unwrap();
        let first = walk(root.path().join("gone")).into_iter().next().unwrap();
        let error = walk_error(first.unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        let cause = root.path().join("gone").metadata().unwrap_err();
        assert!(
            error.to_string().ends_with(&format!("gone: {cause}")),
            "{error}"
        );
    }
}
