//! A directory of a channel's files, named by their content. It is a hub's own copy, or a publisher's cache of it.

use crate::channel::BLOBS;
use crate::space::{SpaceError, ensure_space, spare_bytes};
use crate::{Blob, INDEX_BYTES_MAX, files};
use anyhow::Context as _;
use bytes::Bytes;
use coracle_containment::spawn_blocking;
use coracle_host::pacing::AsyncPacedFile;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use ring::digest::{Context, SHA256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::io::ReaderStream;

/// A transfer without progress for this long counts as cut.
const SILENCE_MAX: Duration = Duration::from_mins(1);
/// A disk can damage a file without changing its metadata, so a hash is trusted only for this long.
const CHECK_AGE_MAX: Duration = Duration::from_hours(24);
/// The same for a file that somebody downloads.
const SENT_CHECK_AGE_MAX: Duration = Duration::from_mins(10);

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Space(#[from] SpaceError),
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error("the transfer of a file was cut: {0}")]
    Cut(io::Error),
    #[error("the file {0} is incomplete or damaged")]
    Damaged(String),
}

/// Deletes an unfinished file, also when its transfer is dropped.
struct Unfinished(PathBuf);

impl Drop for Unfinished {
    fn drop(&mut self) {
        // After a failure, `remove_unused` finds it.
        let _ = std::fs::remove_file(&self.0);
    }
}

struct Check {
    validator: String,
    at: Instant,
}

pub struct BlobStore {
    root: PathBuf,
    /// The intact files by their names.
    verified: Arc<Mutex<BTreeMap<String, Check>>>,
    /// Not the files' own times, because the wall clock may jump.
    unused_since: Mutex<BTreeMap<String, Instant>>,
}

impl BlobStore {
    /// The first write creates the directory.
    pub fn new(root: PathBuf) -> BlobStore {
        BlobStore {
            root,
            verified: Arc::default(),
            unused_since: Mutex::default(),
        }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    fn path(&self, blob: &Blob) -> PathBuf {
        self.root.join(BLOBS).join(blob.name())
    }

    /// Returns a text that changes when the file is replaced.
    pub fn validator(&self, blob: &Blob) -> Result<String, anyhow::Error> {
        validator(&self.path(blob)).with_context(|| blob.name())
    }

    /// Whether the file is intact. One that cannot be read must be written again, like a missing one.
    pub async fn has(&self, blob: &Blob) -> bool {
        self.verify(blob, CHECK_AGE_MAX).await
    }

    /// Like [`BlobStore::has`], but needs a recent hash.
    pub async fn can_send(&self, blob: &Blob) -> bool {
        self.verify(blob, SENT_CHECK_AGE_MAX).await
    }

    async fn verify(&self, blob: &Blob, max_age: Duration) -> bool {
        // A push relies on the files that it has asked for.
        self.unused_since.lock().await.remove(&blob.name());

        let Ok(validator) = self.validator(blob) else {
            return false;
        };
        let at = Instant::now();
        if let Some(check) = self.verified.lock().await.get_mut(&blob.name())
            && check.validator == validator
        {
            if check.at.elapsed() < max_age {
                return true;
            }
            // Otherwise each site of a wave would start a hash of its own.
            check.at = at;
        }

        // The thread records the result, because the caller may give up on a large file.
        let directory = self.root.join(BLOBS);
        let verified = self.verified.clone();
        let blob = blob.clone();
        let hashing = spawn_blocking(move || {
            let is_intact = files::is_intact(&directory, &blob);
            if is_intact {
                verified
                    .blocking_lock()
                    .insert(blob.name(), Check { validator, at });
            } else {
                verified.blocking_lock().remove(&blob.name());
            }
            is_intact
        });
        hashing.await.unwrap_or(false)
    }

    /// Returns the bytes from `from` on, without verifying them.
    pub fn read(&self, blob: &Blob, from: u64) -> Result<Chunks, anyhow::Error> {
        read_from(&self.path(blob), from).with_context(|| blob.name())
    }

    pub async fn read_index(&self, blob: &Blob) -> Result<Vec<u8>, StoreError> {
        let path = self.path(blob);
        if tokio::fs::metadata(&path).await?.len() <= INDEX_BYTES_MAX as u64 {
            let index = tokio::fs::read(path).await?;
            if Blob::of(&index) == *blob {
                return Ok(index);
            }
        }
        Err(StoreError::Damaged(blob.name()))
    }

    /// Fails if so many bytes would leave the node too little space.
    pub fn ensure_space(&self, bytes: u64) -> Result<(), StoreError> {
        std::fs::create_dir_all(self.root.join(BLOBS))?;
        let needed = bytes.saturating_add(spare_bytes(bytes));
        Ok(ensure_space(&self.root, needed)?)
    }

    /// The file appears only if it is complete, verified and on disk.
    pub async fn write(&self, blob: &Blob, chunks: &mut Chunks) -> Result<(), StoreError> {
        self.ensure_space(blob.bytes)?;
        let directory = self.root.join(BLOBS);
        let unfinished =
            Unfinished(directory.join(format!("unfinished-{}", rand::random::<u64>())));
        let mut out = AsyncPacedFile::new(std::fs::File::create(&unfinished.0)?)?;

        let mut hash = Context::new(&SHA256);
        let mut bytes = 0;
        while bytes <= blob.bytes {
            let next = timeout(SILENCE_MAX, chunks.try_next()).await;
            let next = next.unwrap_or_else(|elapsed| Err(elapsed.into()));
            let Some(chunk) = next.map_err(StoreError::Cut)? else {
                break;
            };
            bytes += chunk.len() as u64;
            hash.update(&chunk);
            out.write_all(&chunk).await?;
        }
        if bytes != blob.bytes || hash.finish().as_ref() != blob.sha256 {
            return Err(StoreError::Damaged(blob.name()));
        }

        out.flush().await?;
        out.file.sync_all().await?;
        self.unused_since.lock().await.remove(&blob.name());
        tokio::fs::rename(&unfinished.0, self.path(blob)).await?;
        // The first write has created the three directories below the root's parent.
        for directory in std::path::absolute(directory)?.ancestors().take(4) {
            tokio::fs::File::open(directory).await?.sync_all().await?;
        }

        if let Ok(validator) = self.validator(blob) {
            let check = Check {
                validator,
                at: Instant::now(),
            };
            self.verified.lock().await.insert(blob.name(), check);
        }
        Ok(())
    }

    /// Deletes the files that have been neither `used` nor asked for during `min_age`.
    pub async fn remove_unused(&self, used: &[Blob], min_age: Duration) -> io::Result<()> {
        let used: BTreeSet<String> = used.iter().map(Blob::name).collect();
        let mut entries = match tokio::fs::read_dir(self.root.join(BLOBS)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };

        let mut unused_since = self.unused_since.lock().await;
        let mut remaining = BTreeMap::new();
        while let Some(entry) = entries.next_entry().await? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if used.contains(&name) {
                continue;
            }

            let since = unused_since
                .get(&name)
                .copied()
                .unwrap_or_else(Instant::now);
            if since.elapsed() < min_age {
                remaining.insert(name, since);
            } else {
                coracle_host::remove_if_present(entry.path())?;
                self.verified.lock().await.remove(&name);
            }
        }
        *unused_since = remaining;
        Ok(())
    }
}

pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// Returns a text that changes when the file is replaced, without reading it.
pub fn validator(path: &Path) -> io::Result<String> {
    let data = std::fs::metadata(path)?;
    Ok(format!(
        "{} {}.{}",
        data.len(),
        data.ctime(),
        data.ctime_nsec()
    ))
}

/// Returns the bytes of a file from `from` on.
pub fn read_from(path: &Path, from: u64) -> io::Result<Chunks> {
    let mut file = std::fs::File::open(path)?;
    file.seek(io::SeekFrom::Start(from))?;
    Ok(ReaderStream::with_capacity(tokio::fs::File::from_std(file), 64 << 10).boxed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    async fn write(store: &BlobStore) -> Blob {
        let blob = Blob::of(b"good");
        let mut chunks = futures::stream::iter([Ok("good".into())]).boxed();
        store.write(&blob, &mut chunks).await.unwrap();
        blob
    }

    /// Damages a file, and hides the change of its metadata.
    async fn rot(store: &BlobStore, blob: &Blob) {
        std::fs::write(store.path(blob), "gone").unwrap();
        let validator = store.validator(blob).unwrap();
        let mut verified = store.verified.lock().await;
        verified.get_mut(&blob.name()).unwrap().validator = validator;
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_file_ages_from_its_last_use_whatever_its_date() {
        let directory = tempfile::tempdir().unwrap();
        let store = BlobStore::new(directory.path().to_owned());
        let blob = write(&store).await;
        let file = std::fs::File::open(store.path(&blob)).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();

        let age = Duration::from_hours(1);
        let stays = async |used: &[Blob]| {
            advance(age).await;
            store.remove_unused(used, age).await.unwrap();
            store.path(&blob).exists()
        };
        assert!(stays(&[]).await);
        assert!(store.has(&blob).await);
        assert!(stays(&[]).await);
        assert!(stays(std::slice::from_ref(&blob)).await);
        assert!(stays(&[]).await);
        assert!(!stays(&[]).await);
    }

    #[tokio::test(start_paused = true)]
    async fn rot_is_found_within_a_day_and_sooner_by_a_download() {
        let directory = tempfile::tempdir().unwrap();
        let store = BlobStore::new(directory.path().to_owned());
        let blob = write(&store).await;
        rot(&store, &blob).await;
        advance(SENT_CHECK_AGE_MAX).await;
        assert!(store.has(&blob).await, "an idle hub has read the file");
        assert!(!store.can_send(&blob).await);
        assert!(!store.has(&blob).await);

        write(&store).await;
        advance(CHECK_AGE_MAX).await;
        assert!(store.has(&blob).await);
        rot(&store, &blob).await;
        advance(CHECK_AGE_MAX).await;
        assert!(!store.has(&blob).await);
    }
}
