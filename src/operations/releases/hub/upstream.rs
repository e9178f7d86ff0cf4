//! Reads a hub's `--hub-channel`, and accepts only a complete copy. It has no key, and verifies no signature.

use crate::channel::{BLOBS, Blob, Channel};
use crate::files;
use crate::index::{Envelope, IndexError};
use crate::source::{Chunks, Source, Visit};
use bytes::Bytes;
use coracle_client::outside::Trust;
use coracle_containment::spawn_blocking;
use coracle_image::Images;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A channel lists one release for each share at most, and a few more.
const SUMMARY_RELEASES_MAX: usize = 128;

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
}

/// The parts of a channel that a rollout depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    pub serial: u64,
    /// `channel.json`.
    pub index: Blob,
    /// The newest first.
    pub releases: Vec<Listed>,
    /// Serials.
    pub withdrawn: Vec<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub number: u64,
    pub serial: u64,
    pub share: u8,
}

impl Summary {
    fn new(channel: &Channel, index: &[u8]) -> Summary {
        let releases = channel.releases.iter().rev().map(|release| Listed {
            number: release.number,
            serial: release.serial,
            share: release.share,
        });
        let withdrawn = channel.withdrawn.iter().rev().map(|release| release.serial);

        Summary {
            serial: channel.serial,
            index: Blob::of(index),
            releases: releases.take(SUMMARY_RELEASES_MAX).collect(),
            withdrawn: withdrawn.take(SUMMARY_RELEASES_MAX).collect(),
        }
    }
}

/// A channel that had all of its files when it was read.
pub struct ChannelCopy {
    pub summary: Summary,
    index: Bytes,
    blobs: Vec<Blob>,
    visit: Visit,
}

impl ChannelCopy {
    /// Whether it is the index, or a file of a listed release.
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
        let envelope: Envelope = serde_json::from_slice(&index).map_err(IndexError::Malformed)?;
        let channel = envelope.parse_channel()?;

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

        Ok(ChannelCopy {
            summary: Summary::new(&channel, &index),
            index: index.into(),
            blobs,
            visit,
        })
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
    files
        .flat_map(|file| &file.encodings)
        .map(|encoding| encoding.blob.clone())
        .collect()
}
