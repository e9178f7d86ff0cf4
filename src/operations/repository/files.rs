//! Writes and reads sealed files, and streams of any length as chunks. One chunk at a time is in memory.

use crate::backend::{Backend, Folder};
use crate::chain::{Blob, Chunk};
use crate::error::blocking;
use crate::sealing::Sealer;
use crate::{Error, FileId};
use std::io::Write;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::SyncIoBridge;

/// Sealing holds a chunk up to three times, and a small server has 40 MiB.
pub const CHUNK_BYTES: usize = 1 << 20;
const PIPE_BYTES: usize = 128 * 1024;

#[derive(Clone)]
pub struct Files {
    pub backend: Arc<Backend>,
    pub sealer: Sealer,
}

impl Files {
    pub async fn write(&self, folder: Folder, content: Vec<u8>) -> Result<Chunk, Error> {
        let sealer = self.sealer.clone();
        let (id, file) = blocking(move || {
            let file = sealer.seal(folder, content)?;
            Ok((FileId::of(&file), file))
        })
        .await?;

        let bytes = file.len() as u64;
        self.backend.put(folder, id, file.into()).await?;
        Ok(Chunk { id, bytes })
    }

    /// `None`: the file does not exist.
    pub async fn read(&self, folder: Folder, id: FileId) -> Result<Option<Vec<u8>>, Error> {
        let Some(file) = self.backend.get(folder, id).await? else {
            return Ok(None);
        };
        let sealer = self.sealer.clone();
        blocking(move || sealer.open(folder, file)).await.map(Some)
    }

    pub async fn read_chunk(&self, id: FileId) -> Result<Vec<u8>, Error> {
        let content = self.read(Folder::Chunks, id).await?;
        content.ok_or_else(|| Error::Damaged(Folder::Chunks.path(id)))
    }

    pub async fn write_blob(&self, mut source: impl AsyncRead + Unpin) -> Result<Blob, Error> {
        let mut blob = Blob::default();
        loop {
            let mut content = Vec::with_capacity(CHUNK_BYTES);
            let mut part = (&mut source).take(CHUNK_BYTES as u64);
            let bytes = part.read_to_end(&mut content).await;
            if bytes.map_err(Error::source_of)? == 0 {
                return Ok(blob);
            }
            blob.chunks.push(self.write(Folder::Chunks, content).await?);
        }
    }

    /// Stores what `produce` writes on a blocking thread.
    pub async fn write_blob_from<T: Send + 'static>(
        &self,
        produce: impl FnOnce(&mut dyn Write) -> Result<T, Error> + Send + 'static,
    ) -> Result<(Blob, T), Error> {
        let (reader, writer) = tokio::io::duplex(PIPE_BYTES);
        let mut writer = SyncIoBridge::new(writer);
        let producing = blocking(move || produce(&mut writer));

        // A failed upload also fails the producer, so its error comes first.
        let (blob, produced) = tokio::join!(self.write_blob(reader), producing);
        Ok((blob?, produced?))
    }
}
