//! Uploads the cluster's objects and keys, and downloads them as a snapshot file.

use coracle_repository::backend::{Backend, Directory, Folder};
use coracle_repository::chain::Blob;
use coracle_repository::error::blocking;
use coracle_repository::files::Files;
use coracle_repository::{Error, Repository, Snapshot};
use coracle_snapshots::{AtomicFile, BackupError, Destination, SnapshotHeader, Source};
use coracle_store::StdDisk;
use coracle_store::disk::Disk;
use std::io::Write;
use std::path::{Path, PathBuf};

/// In the data directory.
const SPOOL: &str = "backup-spool";
const SPOOL_TRIES: usize = 3;
/// The assumed size of a first snapshot, compressed.
const FIRST_SNAPSHOT_BYTES: u64 = 32 << 20;

fn of_store(error: BackupError) -> Error {
    Error::Snapshot(error.into())
}

/// Writes a new file that `coracle_snapshots::restore` reads, and verifies it. It is not encrypted, and only its owner can
/// read it.
pub async fn download_snapshot(
    repository: &Repository,
    snapshot: &Snapshot,
    path: &Path,
) -> Result<SnapshotHeader, Error> {
    let destination = Destination::File(path.to_owned());
    let mut file = blocking(move || AtomicFile::create(&destination).map_err(of_store)).await?;

    for chunk in &snapshot.state.chunks {
        let content = repository.files.read_chunk(chunk.id).await?;
        file = blocking(move || match (&mut file).write_all(&content) {
            Ok(()) => Ok(file),
            Err(cause) => Err(Error::File {
                path: file.path().to_owned(),
                cause,
            }),
        })
        .await?;
    }

    blocking(move || {
        let path = file.commit().map_err(of_store)?;
        let verified = coracle_snapshots::verify(&path, None);
        let (header, _) = verified
            .inspect_err(|_| drop(std::fs::remove_file(&path)))
            .map_err(of_store)?;
        Ok(header)
    })
    .await
}

/// Streams a snapshot into chunks. The store's history may end before a slow upload does. Then the sealed chunks go to
/// the data directory first.
pub async fn upload_state(
    repository: &Repository,
    source: &Source,
    data_dir: &Path,
) -> Result<(Blob, SnapshotHeader), Error> {
    let mut result = write_state(&repository.files, source).await;
    for _ in 0..SPOOL_TRIES {
        let Err(Error::Snapshot(cause)) = &result else {
            break;
        };
        let Some(BackupError::Store(why)) = cause.downcast_ref() else {
            break;
        };
        tracing::info!("taking the snapshot again, through the data directory: {why}");
        result = upload_through_spool(repository, source, data_dir).await;
        remove_spool(data_dir.to_owned()).await?;
    }
    result
}

async fn upload_through_spool(
    repository: &Repository,
    source: &Source,
    data_dir: &Path,
) -> Result<(Blob, SnapshotHeader), Error> {
    let expected = repository
        .snapshots
        .last()
        .map_or(FIRST_SNAPSHOT_BYTES, Snapshot::bytes);
    let free = StdDisk
        .free_bytes(data_dir)
        .map_err(Error::file(data_dir))?;
    if free < coracle_raft::FREE_BYTES_MIN + 2 * expected {
        return Err(Error::NoSpoolSpace);
    }

    let spool = Files {
        backend: Backend::Directory(Directory::in_data_dir(data_dir, SPOOL)).into(),
        sealer: repository.files.sealer.clone(),
    };
    let (blob, header) = write_state(&spool, source)
        .await
        .map_err(|error| match error {
            Error::Full(_) => Error::NoSpoolSpace,
            other => other,
        })?;

    for chunk in &blob.chunks {
        let file = spool.backend.get(Folder::Chunks, chunk.id).await?;
        let file = file.ok_or_else(|| Error::source_of("its temporary copy is gone"))?;
        let backend = &repository.files.backend;
        backend.put(Folder::Chunks, chunk.id, file.into()).await?;
    }
    Ok((blob, header))
}

/// The repository's key replaces that of `--secrets-key`, which a new board does not have.
async fn write_state(files: &Files, source: &Source) -> Result<(Blob, SnapshotHeader), Error> {
    let (source, now) = (source.clone(), coracle_object::clock::now());
    files
        .write_blob_from(move |out| source.write(out, now, None).map_err(of_store))
        .await
}

pub async fn remove_spool(data_dir: PathBuf) -> Result<(), Error> {
    let spool = data_dir.join(SPOOL);
    blocking(move || coracle_host::remove_if_present(&spool).map_err(Error::file(&spool))).await
}
