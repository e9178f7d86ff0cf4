//! Access to a project's files, on the disk or in memory.

use coracle_paths::Permissions;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub use coracle_paths::clean;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    File,
    Directory,
    /// A socket, pipe or device.
    Other,
}

/// Describes a path, or its target if it is a symbolic link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    pub kind: FileKind,
    pub size: u64,
    /// The permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub is_link: bool,
}

/// Paths are absolute, and symbolic links are followed.
pub trait Files {
    /// Reads a regular file. Fails with `FileTooLarge` if it has more than `limit` bytes.
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>>;

    /// Returns `None` if the path does not exist. A broken link is an error.
    fn metadata(&self, path: &Path) -> io::Result<Option<Metadata>>;

    /// Returns the full paths of a directory's entries, sorted.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
}

/// The machine's file system.
#[derive(Debug, Clone, Copy)]
pub struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        // This is the usual way to name an empty file, and Windows lacks it.
        if path == Path::new("/dev/null") {
            return Ok(Vec::new());
        }
        // Opening a pipe would block.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        read_limited(fs::File::open(path)?, limit)
    }

    fn metadata(&self, path: &Path) -> io::Result<Option<Metadata>> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // The link may lead to a disk that is not mounted.
                return match path
                    .ancestors()
                    .find(|path| path.is_symlink() && !path.exists())
                {
                    Some(link) => Err(io::Error::other(format!(
                        "{} is a broken link",
                        link.display()
                    ))),
                    None => Ok(None),
                };
            }
            other => other?,
        };
        let kind = if metadata.is_file() {
            FileKind::File
        } else if metadata.is_dir() {
            FileKind::Directory
        } else {
            FileKind::Other
        };

        let Permissions { mode, uid, gid } = Permissions::of(&metadata);
        Ok(Some(Metadata {
            kind,
            size: metadata.len(),
            mode,
            uid,
            gid,
            is_link: fs::symlink_metadata(path)?.is_symlink(),
        }))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
        let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }
}

/// Files by their paths. Root owns them, and a directory exists if a file is below it.
#[derive(Debug, Clone, Default)]
pub struct Memory(pub BTreeMap<PathBuf, Vec<u8>>);

impl Memory {
    pub fn with(mut self, path: impl Into<PathBuf>, content: impl Into<Vec<u8>>) -> Memory {
        self.0.insert(path.into(), content.into());
        self
    }
}

impl Files for Memory {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        let content = self.0.get(path).ok_or(io::ErrorKind::NotFound)?;
        read_limited(content.as_slice(), limit)
    }

    fn metadata(&self, path: &Path) -> io::Result<Option<Metadata>> {
        let (kind, size, mode) = match self.0.get(path) {
            Some(content) => (FileKind::File, content.len() as u64, 0o644),
            None if self.list(path)?.is_empty() => return Ok(None),
            None => (FileKind::Directory, 0, 0o755),
        };
        Ok(Some(Metadata {
            kind,
            size,
            mode,
            uid: 0,
            gid: 0,
            is_link: false,
        }))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let paths = self.0.keys();
        let names: BTreeSet<_> = paths
            .filter_map(|path| path.strip_prefix(directory).ok()?.iter().next())
            .collect();
        Ok(names.iter().map(|name| directory.join(name)).collect())
    }
}

/// Reads to the end. Fails with `FileTooLarge` after `limit` bytes.
pub fn read_limited(reader: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    reader
        .take(limit.saturating_add(1))
        .read_to_end(&mut content)?;
    if content.len() as u64 > limit {
        let message = format!("larger than {limit} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(content)
}
