//! Checks that this computer can store the names of a tree that comes from a board.

use crate::{System, windows};
use std::collections::HashMap;

/// The memory for comparing names. It holds the paths of over a million files.
const NAMES_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("Windows cannot store a file named {0:?}; rename it, or copy it to a Linux computer")]
    Invalid(String),
    #[error(
        "{first:?} and {second:?} differ only in case, so {system} would take them for one file; rename one, or copy them to a Linux computer"
    )]
    DifferInCase {
        first: String,
        second: String,
        system: System,
    },
    #[error("there are too many files to compare their names; copy them in parts")]
    TooMany,
}

impl From<NameError> for std::io::Error {
    fn from(error: NameError) -> std::io::Error {
        std::io::Error::new(std::io::ErrorKind::InvalidFilename, error)
    }
}

/// The paths of one tree.
pub struct LocalNames {
    system: System,
    /// By their lower-case forms.
    paths: HashMap<String, String>,
    bytes: usize,
}

impl LocalNames {
    pub fn new(system: System) -> LocalNames {
        LocalNames {
            system,
            paths: HashMap::new(),
            bytes: 0,
        }
    }

    /// Takes a clean, relative POSIX path. If it passes, `Path::join` keeps it below the tree's root.
    pub fn admit(&mut self, path: &str) -> Result<(), NameError> {
        if self.system == System::Windows && !path.split('/').all(windows::is_valid_name) {
            return Err(NameError::Invalid(path.to_owned()));
        }
        if !self.system.ignores_case() {
            return Ok(());
        }

        // An archive need not list its directories.
        let parents = path
            .match_indices('/')
            .filter_map(|(end, _)| path.get(..end));
        parents
            .chain([path])
            .try_for_each(|path| self.remember(path))
    }

    fn remember(&mut self, path: &str) -> Result<(), NameError> {
        let first = self.paths.entry(path.to_lowercase()).or_insert_with(|| {
            self.bytes += 2 * (size_of::<String>() + path.len());
            path.to_owned()
        });
        if first != path {
            return Err(NameError::DifferInCase {
                first: first.clone(),
                second: path.to_owned(),
                system: self.system,
            });
        }
        if self.bytes > NAMES_BYTES_MAX {
            return Err(NameError::TooMany);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_windows_refuses_its_reserved_names() {
        let admits = |system, path| LocalNames::new(system).admit(path).is_ok();
        for path in [
            r"a/..\..\b",
            "C:/a",
            "12:30.log",
            "a?",
            "a./b",
            "a ",
            "a/nul",
            "Com1.txt",
            "a\nb",
        ] {
            assert!(!admits(System::Windows, path), "{path}");
            assert!(admits(System::MacOs, path), "{path}");
        }
        for path in ["", ".env", "a b/ü.tar.gz", "console", "com10"] {
            assert!(admits(System::Windows, path), "{path}");
        }
    }

    #[test]
    fn names_that_differ_only_in_case_collide_on_a_laptop() {
        for (paths, collides) in [
            (["a/Ä", "a/ä"], true),
            (["A/b", "a/c"], true),
            (["a/B", "c/b"], false),
            (["a/b", "a/b"], false),
        ] {
            for system in [System::Linux, System::MacOs, System::Windows] {
                let mut names = LocalNames::new(system);
                let result = paths.iter().try_for_each(|path| names.admit(path));
                let is_refused = collides && system != System::Linux;
                assert_eq!(result.is_err(), is_refused, "{system}: {paths:?}");
            }
        }
    }
}
