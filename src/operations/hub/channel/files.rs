//! Sends the channel's files to sites, from this server's copy or from another server's.

use super::messages::{Answer, FileRequest, Quality, Request, Unavailable};
use crate::protocol::frames::{self, FrameError};
use crate::{Hub, Stream, StreamKind};
use coracle_channel::Blob;
use coracle_channel::store::{BlobStore, Chunks};
use coracle_releases::hub::ChannelCopy;
use futures::stream::{self, FuturesUnordered};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

/// For each queue. A transfer holds about 400 KiB of buffers.
const TRANSFERS_MAX: usize = 32;
/// A transfer then ends, and the site resumes it from the end of the queue. So slow sites cannot starve the others.
const TURN: Duration = Duration::from_mins(1);
/// The other server's queue may be full.
const FORWARD_TIMEOUT: Duration = Duration::from_mins(5);
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Default)]
struct Local {
    /// The last complete one.
    copy: Option<Arc<ChannelCopy>>,
    is_complete: bool,
}

struct Reply {
    answer: Answer,
    body: Chunks,
}

impl Reply {
    fn without_body(answer: Answer) -> Reply {
        Reply {
            answer,
            body: stream::empty().boxed(),
        }
    }
}

/// Forwarded requests have a queue of their own, so that two servers never wait for each other.
struct Queues {
    direct: Semaphore,
    forwarded: Semaphore,
}

impl Queues {
    fn new() -> Queues {
        Queues {
            direct: Semaphore::new(TRANSFERS_MAX),
            forwarded: Semaphore::new(TRANSFERS_MAX),
        }
    }
}

pub(super) struct Files {
    hub: Hub,
    store: Arc<BlobStore>,
    /// Of `--hub-channel`, for the files that the store lacks.
    local: Mutex<Local>,
    /// A withdrawal must not wait behind the downloads of the withdrawn release.
    index_queues: Queues,
    blob_queues: Queues,
}

impl Files {
    pub fn new(hub: Hub, store: Arc<BlobStore>) -> Files {
        Files {
            hub,
            store,
            local: Mutex::default(),
            index_queues: Queues::new(),
            blob_queues: Queues::new(),
        }
    }

    pub fn clear(&self) {
        *self.local.lock() = Local::default();
    }

    /// `None`: the check has failed.
    pub fn update(&self, copy: Option<Arc<ChannelCopy>>) {
        let mut local = self.local.lock();
        local.is_complete = copy.is_some();
        local.copy = copy.or(local.copy.take());
    }

    pub async fn send(
        &self,
        site: &str,
        request: FileRequest,
        is_index: bool,
        mut stream: Stream,
    ) -> Result<(), FrameError> {
        let queues = if is_index {
            &self.index_queues
        } else {
            &self.blob_queues
        };
        let queue = if request.forwarded.is_some() {
            &queues.forwarded
        } else {
            &queues.direct
        };
        let opening = async {
            (
                queue.acquire().await,
                Box::pin(self.open(site, &request)).await,
            )
        };
        let (_permit, mut reply) = tokio::select! {
            opened = opening => opened,
            // A site sends nothing more, so it has given up.
            _ = stream.read_u8() => return Ok(()),
        };

        let sending = async {
            frames::write(&mut stream, &reply.answer).await?;
            while let Some(chunk) = reply.body.try_next().await? {
                stream.write_all(&chunk).await?;
            }
            Ok(())
        };
        let sent = timeout(TURN, sending).await.unwrap_or(Ok(()));

        // The send buffer is in use until the site has read it and closes the stream.
        let closing = async {
            stream.shutdown().await?;
            stream.read_u8().await
        };
        let _ = timeout(TURN, closing).await;
        sent
    }

    async fn open(&self, site: &str, request: &FileRequest) -> Reply {
        let missing = || Reply::without_body(Answer::Unavailable(Unavailable::NoFile));
        if let Some(quality) = request.forwarded {
            return self
                .open_here(request, quality)
                .await
                .unwrap_or_else(missing);
        }

        for quality in [Quality::Complete, Quality::Any] {
            if let Some(reply) = self.open_here(request, quality).await {
                return reply;
            }
            if let Ok(Some(reply)) =
                timeout(FORWARD_TIMEOUT, self.open_elsewhere(site, request, quality)).await
            {
                return reply;
            }
        }
        missing()
    }

    /// Reads a file of `--hub-channel`.
    pub async fn read_source(&self, blob: &Blob) -> Option<Chunks> {
        let copy = self
            .local
            .lock()
            .copy
            .clone()
            .filter(|copy| copy.has(blob))?;
        copy.read(blob, 0).await.ok()
    }

    fn open_stored(&self, blob: &Blob, from: Option<u64>) -> Result<Reply, anyhow::Error> {
        Ok(match from {
            Some(from) => Reply {
                answer: Answer::File,
                body: self.store.read(blob, from)?,
            },
            None => Reply::without_body(Answer::Validator(self.store.validator(blob)?)),
        })
    }

    async fn open_here(&self, request: &FileRequest, quality: Quality) -> Option<Reply> {
        let FileRequest { blob, from, .. } = request;
        if from.is_some_and(|from| from > blob.bytes) {
            return None;
        }
        if self.store.can_send(blob).await
            && let Ok(reply) = self.open_stored(blob, *from)
        {
            return Some(reply);
        }

        let copy = {
            let local = self.local.lock();
            local
                .copy
                .clone()
                .filter(|_| local.is_complete || quality == Quality::Any)?
        };
        if !copy.has(blob) {
            return None;
        }

        let log = |error| tracing::debug!("cannot serve the channel: {error}");
        let Some(from) = from else {
            let validator = copy.validator(blob).await.map_err(log).ok()?;
            return Some(Reply::without_body(Answer::Validator(validator)));
        };

        // The turn begins at the first byte, which a web server without ranges is slow to reach.
        let mut body = copy.read(blob, *from).await.map_err(log).ok()?.peekable();
        Pin::new(&mut body).peek().await;
        Some(Reply {
            answer: Answer::File,
            body: body.boxed(),
        })
    }

    /// Asks all servers at once, so that a dead one delays nothing.
    async fn open_elsewhere(
        &self,
        site: &str,
        request: &FileRequest,
        quality: Quality,
    ) -> Option<Reply> {
        let request = &Request::File(FileRequest {
            forwarded: Some(quality),
            ..request.clone()
        });
        let mut replies = FuturesUnordered::new();
        for server in self.hub.other_servers() {
            replies.push(async move {
                let mut stream = self
                    .hub
                    .forward(server, site, StreamKind::Channel)
                    .await
                    .map_err(io::Error::other)?;
                frames::write(&mut stream, request).await?;
                Ok::<_, FrameError>(Reply {
                    answer: frames::read(&mut stream).await?,
                    body: ReaderStream::with_capacity(stream, CHUNK_BYTES).boxed(),
                })
            });
        }

        while let Some(reply) = replies.next().await {
            match reply {
                Ok(Reply {
                    answer: Answer::Unavailable(_),
                    ..
                }) => {}
                Ok(reply) => return Some(reply),
                Err(error) => {
                    tracing::debug!("cannot ask another server for a file of the channel: {error}");
                }
            }
        }
        None
    }
}
