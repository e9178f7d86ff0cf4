//! Replaces files atomically: a reader sees the old content or the new one, never a part.
//!
//! The temporary file is `.NAME.new` beside the file, so writers of one file must take turns.

use crate::system::{open_private, sync_directory};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

type Open = fn(&mut OpenOptions, &Path) -> io::Result<File>;

/// Without a sync: for files in memory, and those that a power cut may lose.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    write_and_rename(path, content, open_ordinary, |_| Ok(()))
}

/// The new content survives a power cut once this has returned.
pub fn replace_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_and_sync(path, content, open_ordinary)
}

/// Like [`replace_durably`], for a file that only its owner may read.
pub fn replace_private(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_and_sync(path, content, open_private)
}

/// Creates a file that only its owner may read, and fails if it exists.
pub fn create_private(path: &Path) -> io::Result<File> {
    open_private(File::options().write(true).create_new(true), path)
}

fn open_ordinary(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.open(path)
}

/// A busy card takes seconds for this, in which the caller's worker must go on with other tasks.
fn replace_and_sync(path: &Path, content: &[u8], open: Open) -> io::Result<()> {
    coracle_containment::block_in_place(|| {
        write_and_rename(path, content, open, File::sync_all)?;
        sync_parent(path)
    })
}

fn write_and_rename(
    path: &Path,
    content: &[u8],
    open: Open,
    sync: fn(&File) -> io::Result<()>,
) -> io::Result<()> {
    let mut name = OsString::from(".");
    name.push(path.file_name().ok_or(io::ErrorKind::IsADirectory)?);
    name.push(".new");
    let temporary = path.with_file_name(name);
    let write = || {
        let mut options = File::options();
        let mut file = open(options.write(true).create(true).truncate(true), &temporary)?;
        file.write_all(content)?;
        sync(&file)?;
        fs::rename(&temporary, path)
    };
    write().inspect_err(|_| {
        // It may be what fills the disk.
        let _ = fs::remove_file(&temporary);
    })
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(parent.unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn open_readers_keep_the_old_content() {
        use std::os::unix::fs::MetadataExt;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.key");
        replace(&path, b"the old content").unwrap();
        let reader = File::open(&path).unwrap();

        replace_private(&path, b"new").unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "the old content");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn content_is_replaced_and_nothing_is_left() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.key");
        create_private(&path).unwrap().write_all(b"old").unwrap();
        let again = create_private(&path).unwrap_err();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);

        replace_private(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");

        let taken = directory.path().join("taken");
        fs::create_dir(&taken).unwrap();
        assert!(replace_durably(&taken, b"new").is_err());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
