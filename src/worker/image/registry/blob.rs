//! Streams a blob. An interrupted or stalled transfer continues where it stopped.
//!
//! The reader sees one continuous stream, so its hashes and its decompressor continue too. After a restart of the
//! process a layer starts again from zero: to continue it, the compressed bytes would have to be stored on the card
//! too, and everything written twice.

use super::range::{Continuation, continuation};
use super::remote::RemoteImage;
use super::retry;
use super::session::{RegistryRequest, stall_message};
use crate::slots::Slot;
use bytes::Bytes;
use coracle_oci::ImageError;
use coracle_oci::digest::Digest;
use futures::Stream;
use http::header::CONTENT_RANGE;
use reqwest::Response;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// The state of one transfer.
struct BlobTransfer {
    remote: Arc<RemoteImage>,
    digest: String,
    /// Size of the blob; 0 if unknown.
    size: u64,
    done: u64,
    /// Bytes to skip in the current response, because they were already received.
    skip: u64,
    response: Option<Response>,
    /// Failures since the last progress.
    failures: u32,
    progress: u64,
    /// Index of the current endpoint.
    endpoint: usize,
    is_over: bool,
    /// `None`: a small blob, which is not worth waiting for.
    slot: Option<Slot>,
    last_data: Instant,
}

/// Streams the blob `digest` of `size` bytes. The stream ends after an error, which contains an `ImageError`.
pub fn stream(
    remote: Arc<RemoteImage>,
    digest: &Digest,
    bytes: std::ops::Range<u64>,
    slot: Option<Slot>,
) -> impl Stream<Item = io::Result<Bytes>> + Send + use<> {
    let transfer = BlobTransfer {
        endpoint: remote.active(),
        remote,
        digest: digest.to_string(),
        size: bytes.end,
        done: bytes.start,
        skip: 0,
        response: None,
        failures: 0,
        progress: 0,
        is_over: false,
        slot,
        last_data: Instant::now(),
    };
    futures::stream::unfold(transfer, |mut transfer| async move {
        if transfer.is_over {
            return None;
        }
        match transfer.next().await {
            Ok(Some(bytes)) => Some((Ok(bytes), transfer)),
            Ok(None) => None,
            Err(error) => {
                transfer.is_over = true;
                Some((Err(io::Error::other(error)), transfer))
            }
        }
    })
}

impl BlobTransfer {
    async fn next(&mut self) -> Result<Option<Bytes>, ImageError> {
        loop {
            if self.size > 0 && self.done == self.size {
                return Ok(None);
            }
            let Some(response) = &mut self.response else {
                self.request_rest().await?;
                continue;
            };
            let stall = self.remote.stall();
            let why = match tokio::time::timeout(stall, response.chunk()).await {
                Ok(Ok(Some(bytes))) => {
                    if let Some(bytes) = self.accept(bytes)? {
                        return Ok(Some(bytes));
                    }
                    continue;
                }
                Ok(Ok(None)) if self.size == 0 && self.skip == 0 => return Ok(None),
                Ok(Ok(None)) => "the response ended early".to_owned(),
                Ok(Err(error)) => coracle_client::outside::with_causes(&error.without_url()),
                Err(_) => stall_message(stall),
            };
            self.response = None;
            self.wait_for_retry(why, false).await?;
        }
    }

    /// Handles a chunk and returns its new bytes.
    fn accept(&mut self, mut bytes: Bytes) -> Result<Option<Bytes>, ImageError> {
        let skipped = self.skip.min(bytes.len() as u64);
        self.skip -= skipped;
        let bytes = bytes.split_off(skipped as usize);
        if bytes.is_empty() {
            return Ok(None);
        }
        self.done += bytes.len() as u64;
        if self.size > 0 && self.done > self.size {
            return Err(ImageError::Malformed {
                what: format!("blob {}", self.digest),
                why: format!(
                    "it is longer than the {} bytes stated in its manifest",
                    self.size
                ),
            });
        }
        self.progress += bytes.len() as u64;
        if self.progress >= retry::PROGRESS_BYTES {
            (self.failures, self.last_data) = (0, Instant::now());
            self.slot.iter_mut().for_each(Slot::resume);
        }
        Ok(Some(bytes))
    }

    /// Requests the missing bytes, from the other endpoints too if one does not have the blob.
    async fn request_rest(&mut self) -> Result<(), ImageError> {
        let mut refusals = Vec::new();
        let endpoints = self.remote.sessions();
        for _ in 0..endpoints.len() {
            let blob_request = RegistryRequest::Blob {
                digest: &self.digest,
                from: self.done,
            };
            #[expect(clippy::indexing_slicing, reason = "the remainder is below the length")]
            let session = &endpoints[self.endpoint % endpoints.len()];
            match session.send_with_retries(blob_request).await {
                Ok(response) => {
                    let header = response.headers().get(CONTENT_RANGE);
                    let range = header.and_then(|value| value.to_str().ok());
                    let status = response.status().as_u16();
                    match continuation(status, range, self.done, self.size) {
                        Continuation::AtRequestedByte => self.skip = 0,
                        Continuation::AtStart { skip } => self.skip = skip,
                        Continuation::Unusable => {
                            let registry = session.endpoint.host.clone();
                            let why = format!(
                                "a request from byte {} on for {} got {status} with {range:?}",
                                self.done, self.digest
                            );
                            refusals
                                .push((registry.clone(), ImageError::Registry { registry, why }));
                            self.endpoint += 1;
                            continue;
                        }
                    }
                    self.response = Some(response);
                    self.progress = 0;
                    return Ok(());
                }
                Err(error) => {
                    tracing::debug!(%error, digest = self.digest, "an endpoint did not return the blob");
                    refusals.push((session.endpoint.host.clone(), error));
                    self.endpoint += 1;
                }
            }
        }
        // The first endpoint asked is the one that had the manifest.
        let mut refusals = refusals.into_iter();
        let first = refusals.next();
        let others: Vec<_> = refusals.collect();
        match first.map(|(_, error)| error.with_others(&others)) {
            // This registry had the manifest a moment ago, so retry more often than for one that never responded.
            Some(error) if error.is_transient() => {
                self.wait_for_retry(error.to_string(), error.is_unreachable())
                    .await
            }
            Some(error) => Err(error),
            None => Err(ImageError::Aborted(
                "no registry endpoint is configured".to_owned(),
            )),
        }
    }

    /// Counts a failure and waits for the next attempt. Fails after too many, unless the link is away and a part has
    /// arrived.
    async fn wait_for_retry(&mut self, why: String, is_outage: bool) -> Result<(), ImageError> {
        self.failures += 1;
        let is_worth_waiting = is_outage
            && self.done >= retry::PROGRESS_BYTES
            && self.last_data.elapsed() < retry::OUTAGE_MAX;
        if self.failures >= retry::TRANSFER_FAILURES_MAX
            && !(is_worth_waiting && self.slot.as_mut().is_some_and(Slot::park))
        {
            return Err(ImageError::Unreachable {
                registry: self.remote.registry(),
                why: format!(
                    "the transfer of {} broke off {} times in a row, the last time after {} bytes: {why}",
                    self.digest, self.failures, self.done
                ),
            });
        }
        let wait = retry::backoff(self.failures, self.remote.stall(), rand::random());
        if self.failures <= retry::TRANSFER_FAILURES_MAX {
            tracing::info!(
                digest = self.digest,
                done_bytes = self.done,
                why,
                ?wait,
                "the transfer broke off and will continue after a wait"
            );
        }
        tokio::time::sleep(wait).await;
        Ok(())
    }
}
