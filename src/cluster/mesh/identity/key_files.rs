//! The cluster's secret files, as sent to a joining server.

use super::IdentityError;
use super::files::{make_private_directory, write_private};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

/// Plain file names and their contents.
pub type KeyFiles = BTreeMap<String, Vec<u8>>;

/// Limits of received key files: a handful of keys, PEM or raw.
const FILES_MAX: usize = 16;
const FILE_BYTES_MAX: usize = 16 * 1024;

/// Reads the named files of `directory`; missing ones are skipped.
pub fn collect_keys(directory: &Path, names: &[&str]) -> Result<KeyFiles, IdentityError> {
    let mut files = KeyFiles::new();
    for name in names {
        let path = directory.join(name);
        match fs::read(&path) {
            Ok(contents) => {
                files.insert((*name).to_owned(), contents);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(cause) => return Err(IdentityError::File { path, cause }),
        }
    }
    Ok(files)
}

/// Writes received files into `directory`, readable by root only. All names are checked before anything is written.
pub fn install_keys(directory: &Path, files: &KeyFiles) -> Result<(), IdentityError> {
    if files.len() > FILES_MAX {
        return Err(IdentityError::Unusable(format!(
            "received {} key files; at most {FILES_MAX} are allowed",
            files.len()
        )));
    }
    for (name, contents) in files {
        if !is_plain_name(name) || contents.len() > FILE_BYTES_MAX {
            return Err(IdentityError::Unusable(format!(
                "received an invalid key file: name {name:?}, {} bytes",
                contents.len()
            )));
        }
    }
    make_private_directory(directory)?;
    files
        .iter()
        .try_for_each(|(name, contents)| write_private(&directory.join(name), contents))
}

fn is_plain_name(name: &str) -> bool {
    let plain =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
    name.len() <= 64
        && name
            .bytes()
            .next()
            .is_some_and(|first| first.is_ascii_lowercase())
        && name.bytes().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_travel_and_never_leave_their_directory() {
        let directory = tempfile::tempdir().unwrap();
        let (from, to) = (directory.path().join("a"), directory.path().join("b"));
        fs::create_dir(&from).unwrap();
        fs::write(from.join("ca.key"), "secret").unwrap();
        let files = collect_keys(&from, &["ca.key", "absent.key"]).unwrap();
        assert_eq!(files.len(), 1);
        install_keys(&to, &files).unwrap();
        assert_eq!(fs::read(to.join("ca.key")).unwrap(), b"secret");
        for name in ["../ca.key", "a/b", "", ".hidden", "A", "..", "a\0"] {
            let files = KeyFiles::from([(name.to_owned(), Vec::new())]);
            assert!(install_keys(&to, &files).is_err(), "{name:?}");
        }
        let large = KeyFiles::from([("a".to_owned(), vec![0; FILE_BYTES_MAX + 1])]);
        assert!(install_keys(&to, &large).is_err());
    }
}
