//! Writes snapshots of a running store to files or streams.

use super::snapshot_file::{Reader, SnapshotHeader, Writer};
use super::{AtomicFile, BackupError, Destination, SnapshotKey, cluster_files};
use coracle_raft as raft;
use coracle_store::Store;
use jiff::Timestamp;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// The source of a snapshot.
#[derive(Debug, Clone)]
pub struct Source {
    pub store: Store,
    /// The directory with the cluster's keys.
    pub pki: PathBuf,
    /// The node's name.
    pub node: String,
}

impl Source {
    /// Writes a whole snapshot. Blocks on the disk, so it must not run on asynchronous threads.
    pub fn write<W: Write>(
        &self,
        out: W,
        now: Timestamp,
        lock: Option<&SnapshotKey>,
    ) -> Result<SnapshotHeader, BackupError> {
        let files = cluster_files::read(&self.pki)?;
        let failed = |e: io::Error| BackupError::Store(e.to_string());
        let mut state = raft::export_state(&self.store).map_err(|e| BackupError::Store(e.0))?;
        let head = SnapshotHeader {
            node: self.node.clone(),
            created: now,
            revision: state.revision().0,
            cluster: cluster_files::fingerprint(&files),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            encryption: None,
        };
        let mut writer = Writer::begin(out, head.clone(), lock).map_err(failed)?;
        cluster_files::put(&files, &mut writer).map_err(failed)?;
        io::copy(&mut state, &mut writer).map_err(failed)?;
        writer.finish().map_err(failed)?;
        Ok(head)
    }
}

/// Atomically creates a snapshot file of `source` at `place`. Without a `lock`, it gets that of `--secrets-key`.
pub fn to_file(
    source: &Source,
    place: &Destination,
    now: Timestamp,
    lock: Option<&SnapshotKey>,
) -> Result<(SnapshotHeader, PathBuf), BackupError> {
    let lock = SnapshotKey::or_secrets_key(lock)?;
    let mut file = AtomicFile::create(place)?;
    let head = source
        .write(&mut file, now, lock.as_ref())
        .map_err(|e| at(file.path(), e))?;
    Ok((head, file.commit()?))
}

/// Copies a snapshot from a stream to the file at `place`, verifying it, and encrypting it if there is a key. `name` is
/// the source's, for errors.
pub fn copy(
    from: impl Read,
    name: &str,
    place: impl FnOnce(&SnapshotHeader) -> Destination,
    lock: Option<&SnapshotKey>,
) -> Result<(SnapshotHeader, PathBuf), BackupError> {
    let mut reader = Reader::open(from, name, None)?;
    let head = reader.head().clone();
    let mut file = AtomicFile::create(&place(&head))?;
    let path = file.path().to_owned();
    let mut done = || {
        let mut writer = Writer::begin(&mut file, head.clone(), lock)?;
        io::copy(&mut reader, &mut writer)?;
        writer.finish()?;
        Ok(())
    };
    done().map_err(|e: io::Error| super::restore::reading(&path.display().to_string(), e))?;
    Ok((head, file.commit()?))
}

/// Attributes an error during writing to the file, because mostly its disk is the cause.
fn at(path: &Path, error: BackupError) -> BackupError {
    match error {
        BackupError::Store(message) => BackupError::Store(format!("{}: {message}", path.display())),
        other => other,
    }
}
