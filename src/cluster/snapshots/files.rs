//! Snapshot files: their names and directories, atomic creation, and listing.

use super::BackupError;
use super::snapshot_file::{MAGIC, SnapshotHeader, read_header};
use coracle_host::pacing::PacedFile;
use coracle_raft::FREE_BYTES_MIN;
use coracle_store::StdDisk;
use coracle_store::disk::Disk;
use coracle_store::encryption_keys::random;
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The default directory for a node's snapshots.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("snapshots")
}

/// Where to store a snapshot.
#[derive(Debug, Clone)]
pub enum Destination {
    /// This file, which must not exist yet.
    File(PathBuf),
    /// A new file in this directory: `<base>-<node>-<seconds since 1970>`, as in k3s.
    Directory {
        directory: PathBuf,
        base: String,
        node: String,
        created: Timestamp,
    },
}

/// Limit of snapshots within one second: if a name is taken, the next second is tried.
const NAMES_MAX: i64 = 60;

impl Destination {
    /// The possible names of the file, in order of preference.
    fn paths(&self) -> Vec<PathBuf> {
        match self {
            Destination::File(path) => vec![path.clone()],
            Destination::Directory {
                directory,
                base,
                node,
                created,
            } => {
                let first = created.as_second();
                let seconds = first..first.saturating_add(NAMES_MAX);
                let name = |second: i64| directory.join(format!("{base}-{node}-{second}"));
                seconds.map(name).collect()
            }
        }
    }
}

/// Prefix of unfinished files.
const UNFINISHED: &str = ".unfinished-";

/// A file that appears under its name only when it is complete.
pub struct AtomicFile {
    out: PacedFile,
    unfinished: PathBuf,
    paths: Vec<PathBuf>,
    kept: bool,
}

impl AtomicFile {
    /// Creates a file for `place`, and its directory if missing.
    pub fn create(place: &Destination) -> Result<AtomicFile, BackupError> {
        let mut paths = place.paths();
        let path = paths.first().cloned().unwrap_or_default();
        paths.retain(|path| path.symlink_metadata().is_err());
        if paths.is_empty() {
            return Err(BackupError::Exists { path });
        }
        let path = path.as_path();
        let failed = BackupError::file(path);
        let (directory, name) = (parent(path), path.file_name());
        let Some(name) = name else {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        };
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(BackupError::file(directory))?;
        let random: [u8; 4] = random().map_err(|e| BackupError::Store(e.0))?;
        let mut unfinished = std::ffi::OsString::from(UNFINISHED);
        unfinished.push(HEXLOWER.encode(&random));
        unfinished.push("-");
        unfinished.push(name);
        let unfinished = directory.join(unfinished);
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        let file = options.open(&unfinished).map_err(failed)?;
        Ok(AtomicFile {
            out: PacedFile::new(file),
            unfinished,
            paths,
            kept: false,
        })
    }

    /// The intended path.
    pub fn path(&self) -> &Path {
        self.paths.first().unwrap_or(&self.unfinished)
    }

    /// Makes the complete file durable under the first free name.
    pub fn commit(mut self) -> Result<PathBuf, BackupError> {
        let mut taken = PathBuf::new();
        for path in std::mem::take(&mut self.paths) {
            match self.commit_as(&path) {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => taken = path,
                Err(e) => return Err(BackupError::file(&path)(e)),
                Ok(()) => {
                    self.kept = true;
                    return Ok(path);
                }
            }
        }
        Err(BackupError::Exists { path: taken })
    }

    fn commit_as(&self, path: &Path) -> io::Result<()> {
        self.out.file.sync_all()?;
        // Unlike a rename, a link never replaces a file.
        std::fs::hard_link(&self.unfinished, path).or_else(|e| match e.kind() {
            // File systems of cards and sticks (FAT) have no links.
            io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported => {
                if is_taken(path)? {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                std::fs::rename(&self.unfinished, path)
            }
            _ => Err(e),
        })?;
        let _ = std::fs::remove_file(&self.unfinished);
        File::open(parent(path))?.sync_all()
    }
}

impl Write for &mut AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.kept {
            let _ = std::fs::remove_file(&self.unfinished);
        }
    }
}

/// Whether anything has this name, even a link that leads nowhere.
pub fn is_taken(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Creates `directory` and checks that its disk is mounted, and that a snapshot of about `bytes` leaves enough space for
/// the store: no one watches while a schedule fills a card.
pub fn check_disk(directory: &Path, bytes: u64) -> Result<(), BackupError> {
    super::mount_points::check_mounted(directory)?;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(BackupError::file(directory))?;
    let free = StdDisk.free_bytes(directory);
    let free = free.map_err(BackupError::file(directory))?;
    // The state may have grown by half since the last snapshot.
    let needed = bytes.saturating_mul(3) / 2 + FREE_BYTES_MIN;
    if free < needed {
        return Err(BackupError::NoRoom {
            path: directory.to_owned(),
            free,
            needed,
        });
    }
    Ok(())
}

/// Removes unfinished snapshots left by power cuts. Only for the single regular writer of `directory`.
pub fn remove_unfinished(directory: &Path) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// An existing snapshot file.
#[derive(Debug, Clone)]
pub struct SnapshotEntry {
    pub path: PathBuf,
    pub name: String,
    pub bytes: u64,
    pub head: SnapshotHeader,
}

/// The snapshots in `directory`, oldest first. Other files are skipped; a missing directory counts as empty.
pub fn list(directory: &Path) -> Result<Vec<SnapshotEntry>, BackupError> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(BackupError::file(directory)(e)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(BackupError::file(directory))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with(UNFINISHED) {
            continue;
        }
        found.extend(read_entry(&path, &name));
    }
    found.sort_by(|a, b| (a.head.created, &a.name).cmp(&(b.head.created, &b.name)));
    Ok(found)
}

/// Only the snapshots whose names a [`Destination::Directory`] with this base and node has chosen.
pub fn named(mut found: Vec<SnapshotEntry>, base: &str, node: &str) -> Vec<SnapshotEntry> {
    let start = format!("{base}-{node}-");
    found.retain(|snapshot| {
        let rest = snapshot.name.strip_prefix(&start);
        rest.is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_digit()))
    });
    found
}

fn read_entry(path: &Path, name: &str) -> Option<SnapshotEntry> {
    let mut file = File::open(path).ok()?;
    let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    let mut magic = [0; MAGIC.len()];
    file.read_exact(&mut magic).ok()?;
    let mut reader = magic.chain(file);
    let (head, _) = read_header(&mut reader, name).ok()?;
    Some(SnapshotEntry {
        path: path.to_owned(),
        name: name.to_owned(),
        bytes: metadata.len(),
        head,
    })
}
