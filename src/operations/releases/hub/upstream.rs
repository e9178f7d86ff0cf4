//! Reads a hub's `--hub-channel`, and accepts only a complete copy. It has no key, and verifies no signature.

use crate::source::{Source, Visit};
use crate::undeclared::find_undeclared;
use bytes::Bytes;
use coracle_channel::channel::{BLOBS, Channel, File};
use coracle_channel::history::Regression;
use coracle_channel::index::{Envelope, IndexError};
use coracle_channel::store::{BlobStore, Chunks};
use coracle_channel::summary::Summary;
use coracle_channel::{Blob, files};
use coracle_client::outside::Trust;
use coracle_containment::spawn_blocking;
use coracle_image::Images;
use futures::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    #[error("the directory has no channel.json")]
    NoChannel,
    #[error("{0:#}")]
    Source(anyhow::Error),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error("a file cannot be read: {0:#}")]
    Missing(anyhow::Error),
    #[error("the file {BLOBS}/{0} is incomplete or damaged")]
    Damaged(String),
    #[error(transparent)]
    Refused(#[from] Regression),
}

/// A channel that had all of its files when it was read.
pub struct ChannelCopy {
    pub summary: Summary,
    index: Bytes,
    blobs: Vec<Blob>,
    visit: Visit,
}

impl ChannelCopy {
    fn new(channel: &Channel, index: Vec<u8>, visit: Visit) -> ChannelCopy {
        ChannelCopy {
            summary: Summary::new(channel, &index),
            index: index.into(),
            blobs: channel.blobs(),
            visit,
        }
    }

    /// A channel whose files were uploaded to `store`.
    pub fn pushed(index: Vec<u8>, store: &BlobStore) -> Result<ChannelCopy, IndexError> {
        let channel = Envelope::parse(&index)?.parse_channel()?;
        let mut copy = ChannelCopy::new(&channel, index, Visit::Directory(store.root().to_owned()));
        copy.summary.is_pushed = true;
        Ok(copy)
    }

    /// Fails if this copy would replace `known`, and undo a part of its history.
    pub async fn check(&self, known: Option<&Summary>) -> Result<(), UpstreamError> {
        let Summary { serial, index, .. } = &self.summary;
        let replaced = known.filter(|known| known.serial <= *serial && known.index != *index);
        let Some(Summary { history, .. }) = replaced else {
            return Ok(());
        };

        let envelope = Envelope::parse(&self.index)?;
        let channel = envelope.parse_channel()?;
        history.check(&channel)?;
        history.check_keys(&envelope, &channel)?;

        let found = find_undeclared(history, &channel, &self.visit).await;
        match found.map_err(UpstreamError::Missing)? {
            Some(regression) => Err(regression.into()),
            None => Ok(()),
        }
    }

    /// Whether it is the index, or a file that it names.
    pub fn has(&self, blob: &Blob) -> bool {
        *blob == self.summary.index || self.blobs.contains(blob)
    }

    /// Returns the bytes from `from` on, also if a web server ignores ranges.
    pub async fn read(&self, blob: &Blob, from: u64) -> Result<Chunks, UpstreamError> {
        let (start, chunks) = if *blob == self.summary.index {
            (0, futures::stream::iter([Ok(self.index.clone())]).boxed())
        } else {
            self.visit
                .blob(blob, from)
                .await
                .map_err(UpstreamError::Missing)?
        };

        let mut to_skip = from.saturating_sub(start);
        let rest = chunks.map_ok(move |chunk| {
            let skipped = to_skip.min(chunk.len() as u64);
            to_skip -= skipped;
            chunk.slice(skipped as usize..)
        });
        Ok(rest
            .try_filter(|chunk| std::future::ready(!chunk.is_empty()))
            .boxed())
    }

    /// Returns a text that changes when the blob is replaced.
    pub async fn validator(&self, blob: &Blob) -> Result<String, UpstreamError> {
        self.visit
            .validator(blob)
            .await
            .map_err(UpstreamError::Missing)
    }
}

struct Check {
    validator: String,
    is_intact: bool,
}

pub struct Upstream {
    source: Source,
    images: Option<Arc<Images>>,
    /// By SHA-256, so that an unchanged file is read only once.
    checks: BTreeMap<[u8; 32], Check>,
}

impl Upstream {
    /// Only a registry needs `images`.
    pub fn new(source: Source, images: Option<Arc<Images>>) -> Upstream {
        Upstream {
            source,
            images,
            checks: BTreeMap::new(),
        }
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.source, Source::Directory(_))
    }

    pub async fn load(&mut self) -> Result<ChannelCopy, UpstreamError> {
        let trust = Trust::System(Vec::new());
        let found = self.source.visit(self.images.as_deref(), &trust).await;
        let (visit, index) = found
            .map_err(UpstreamError::Source)?
            .ok_or(UpstreamError::NoChannel)?;
        let channel = Envelope::parse(&index)?.parse_channel()?;

        let blobs = blobs_of(&channel);
        self.checks
            .retain(|sha256, _| blobs.iter().any(|blob| blob.sha256 == *sha256));
        for blob in &blobs {
            if !self
                .is_intact(&visit, blob)
                .await
                .map_err(UpstreamError::Missing)?
            {
                return Err(UpstreamError::Damaged(blob.name()));
            }
        }

        Ok(ChannelCopy::new(&channel, index, visit))
    }

    /// Hashes a local file whenever it has changed. A remote one must only deliver its last byte, once.
    async fn is_intact(&mut self, visit: &Visit, blob: &Blob) -> Result<bool, anyhow::Error> {
        let validator = if self.is_directory() {
            visit.validator(blob).await?
        } else {
            String::new()
        };
        if let Some(check) = self.checks.get(&blob.sha256)
            && check.validator == validator
        {
            return Ok(check.is_intact);
        }

        let is_intact = if let Visit::Directory(root) = visit {
            let path = root.join(BLOBS).join(blob.name());
            std::fs::metadata(&path)?.len() == blob.bytes
                && spawn_blocking(move || files::describe(&path)).await?? == *blob
        } else {
            let (_, mut chunks) = visit.blob(blob, blob.bytes.saturating_sub(1)).await?;
            chunks.try_next().await?;
            true
        };
        self.checks.insert(
            blob.sha256,
            Check {
                validator,
                is_intact,
            },
        );
        Ok(is_intact)
    }
}

/// The files that sites download. Those that only the publisher reads are left out.
fn blobs_of(channel: &Channel) -> Vec<Blob> {
    let files = channel.releases.iter().flat_map(|release| &release.files);
    files.flat_map(File::blobs).cloned().collect()
}
