//! Keeps a log's latest lines in memory, so that the card is written only when a file is full or its container has
//! exited.
//!
//! The log's path is then a symbolic link to a file in memory, which writers and readers can ignore. A power cut loses
//! the lines in memory and leaves a dangling link; rotated files are already on disk.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// Creates the log at `path`, which must not exist yet, as a link to the file `memory`, which may be relative.
pub fn create_in_memory(memory: &Path, path: &Path) -> io::Result<()> {
    if let Some(directory) = path.with_file_name(memory).parent() {
        fs::create_dir_all(directory)?;
    }
    symlink(memory, path)
}

/// The file that the log at `path` links to.
pub fn file_in_memory(path: &Path) -> io::Result<PathBuf> {
    Ok(path.with_file_name(fs::read_link(path)?))
}

/// Whether the log at `path` is in memory.
pub fn is_in_memory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_symlink())
}

/// Removes a log. It is still in memory if its container never started, its shim died, or the card was full.
pub fn remove(path: &Path) -> io::Result<()> {
    if is_in_memory(path)
        && let Err(error) = fs::remove_file(file_in_memory(path)?)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    fs::remove_file(path)
}

/// Writes the log in memory of `path` to the file `to` on disk, atomically, and frees the memory. `to` may be `path`
/// itself.
pub fn move_to_disk(path: &Path, to: &Path) -> io::Result<()> {
    let mut unfinished = to.as_os_str().to_owned();
    unfinished.push(".part");
    let copied = copy(path, Path::new(&unfinished)).and_then(|()| {
        let memory = file_in_memory(path)?;
        fs::rename(&unfinished, to)?;
        fs::remove_file(memory)
    });
    if copied.is_err() {
        let _ = fs::remove_file(&unfinished);
    }
    copied
}

/// The copy gets the original's modification time, by which [`is_same_log`] recognises it.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut from = File::open(from)?;
    let mut copy = File::create(to)?;
    io::copy(&mut from, &mut copy)?;
    copy.set_modified(from.metadata()?.modified()?)
}

/// Whether both are the same file, or one is the other's copy by [`move_to_disk`].
pub fn is_same_log(one: &Metadata, other: &Metadata) -> bool {
    let file = |it: &Metadata| (it.dev(), it.ino());
    let content = |it: &Metadata| (it.len(), it.mtime(), it.mtime_nsec());
    file(one) == file(other) || (one.dev() != other.dev() && content(one) == content(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_log_frees_its_memory() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("0.log");
        let memory = directory.path().join("memory/0.log");

        for is_lost in [false, true] {
            create_in_memory(&memory, &log).unwrap();
            if !is_lost {
                fs::write(&log, "line").unwrap();
            }

            remove(&log).unwrap();
            assert!(!memory.exists() && !log.is_symlink());
        }
    }
}
