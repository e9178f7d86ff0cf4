//! Unpacks a layer while it arrives.

use crate::Images;
use crate::durable::Durability;
use crate::import::ProgressReader;
use crate::layers::{ExpectedLayer, Layers};
use crate::neighbours::Claim;
use bytes::Bytes;
use coracle_oci::{ImageError, Progress};
use futures::{Stream, StreamExt};
use std::io::{self, Read};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Unpacks the layer `expected` from `stream`. Other nodes can read it meanwhile.
pub(super) async fn unpack(
    images: &Images,
    expected: ExpectedLayer,
    durability: Durability,
    stream: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    claim: &Claim,
    sender: &mpsc::Sender<Progress>,
) -> Result<(), ImageError> {
    let (digest, total_bytes) = (expected.diff_id.to_string(), expected.transferred_bytes);
    // Dropping this future (a cancelled pull) ends the stream, and so the blocking thread.
    let abandoned = CancellationToken::new();
    let _guard = abandoned.clone().drop_guard();
    let stream = stream
        .take_until(abandoned.clone().cancelled_owned())
        .boxed();
    let reader = tokio_util::io::StreamReader::new(stream);
    let layers: Arc<Layers> = Arc::clone(&images.layers);
    let arriving = Arc::clone(&claim.layer);
    let message = move |done_bytes| Progress::Layer {
        digest: digest.clone(),
        done_bytes,
        total_bytes,
    };
    let sending = sender.clone();
    let unpacking = coracle_containment::spawn_blocking(move || {
        let mut failure = None;
        let reader = TransferReader {
            inner: tokio_util::io::SyncIoBridge::new(reader),
            cancellation: abandoned,
            failure: &mut failure,
        };
        let tell = |done_bytes| {
            let _ = sending.try_send(message(done_bytes));
        };
        let reader = ProgressReader::new(reader, total_bytes, &tell);
        let result = layers.add(&expected, reader, Some(&arriving), durability);
        (result, failure, message(total_bytes))
    });
    let (result, failed, last) = unpacking
        .await
        .map_err(|error| ImageError::Aborted(error.to_string()))?;
    match (result, failed) {
        (Ok(()), _) => {
            let _ = sender.send(last).await;
            Ok(())
        }
        // Disk and digest errors show the cause themselves. Otherwise return the failed transfer, which caused the
        // error.
        (Err(ImageError::Malformed { .. }), Some(failure)) => Err(failure),
        (Err(error), _) => Err(error),
    }
}

/// The blocking reader of a transfer. It stops when the pull is cancelled, and records the network error.
struct TransferReader<'a, R> {
    inner: R,
    cancellation: CancellationToken,
    failure: &'a mut Option<ImageError>,
}

impl<R: Read> Read for TransferReader<'_, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        // After an error the stream would return end of file.
        if self.failure.is_some() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let read = self.inner.read(buf);
        if self.cancellation.is_cancelled() {
            *self.failure = Some(ImageError::Aborted("the pull was cancelled".to_owned()));
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        match read {
            Err(error) => {
                *self.failure = Some(ImageError::from_stream(error, "the layer's transfer"));
                Err(io::ErrorKind::ConnectionAborted.into())
            }
            done => done,
        }
    }
}
