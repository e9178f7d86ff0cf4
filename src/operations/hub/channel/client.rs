//! A site's end: gives the release follower the hub's channel. One idle stream waits for changes, so it never polls.

use super::messages::{Answer, FileRequest, Request, Unavailable};
use crate::protocol::frames::{self, FrameError};
use crate::{Agent, OpenError, Stream, StreamKind};
use bytes::Bytes;
use coracle_channel::store::Chunks;
use coracle_channel::{Blob, INDEX_BYTES_MAX};
use coracle_client::back_off::BackOff;
use coracle_releases::hub::{HubChannel, Offer};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout};

const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);
/// A download may wait for those of a thousand other sites.
const QUEUE_TIMEOUT: Duration = Duration::from_hours(1);
const RETRY_MIN: Duration = Duration::from_millis(500);
/// Without a link, an attempt sends nothing to the hub.
const LINK_RETRY_MAX: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_mins(5);
/// A hub keeps the candidate and a few stable releases.
const EARLIER_INDEXES_MAX: usize = 4;
const CHUNK_BYTES: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
enum ChannelError {
    #[error("cannot reach the hub")]
    Open(#[from] OpenError),
    #[error("the link to the hub has failed")]
    Link(#[from] FrameError),
    #[error("the hub does not answer")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the hub's answer does not match the request")]
    Unexpected,
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl From<Answer> for ChannelError {
    fn from(answer: Answer) -> ChannelError {
        match answer {
            Answer::Unavailable(reason) => reason.into(),
            _ => ChannelError::Unexpected,
        }
    }
}

#[derive(Default)]
struct Known {
    /// The answer that the follower has got last. `None` after an error.
    answer: Option<Answer>,
    indexes: Vec<Bytes>,
    /// Grows while the hub offers an index that it cannot deliver.
    back_off: BackOff,
}

pub struct ChannelClient {
    agent: Agent,
    known: Mutex<Known>,
}

impl ChannelClient {
    pub fn new(agent: Agent) -> ChannelClient {
        ChannelClient {
            agent,
            known: Mutex::default(),
        }
    }

    async fn ask(&self, request: Request) -> Result<(Answer, Stream), ChannelError> {
        let mut stream = self.agent.open(StreamKind::Channel).await?;
        frames::write(&mut stream, &request).await?;
        Ok((frames::read(&mut stream).await?, stream))
    }

    async fn ask_for_file(
        &self,
        blob: &Blob,
        from: Option<u64>,
    ) -> Result<(Answer, Stream), ChannelError> {
        let request = FileRequest {
            blob: blob.clone(),
            from,
            forwarded: None,
        };
        timeout(QUEUE_TIMEOUT, self.ask(Request::File(request))).await?
    }

    async fn open_file(&self, blob: &Blob, from: u64) -> Result<Chunks, ChannelError> {
        match self.ask_for_file(blob, Some(from)).await? {
            (Answer::File, stream) => Ok(chunks(stream, blob.bytes.saturating_sub(from))),
            (other, _) => Err(other.into()),
        }
    }

    /// Downloads it only if it has changed.
    async fn index(&self, blob: &Blob) -> Result<Bytes, ChannelError> {
        let cached = self.known.lock().indexes.clone();
        if let Some(index) = cached.into_iter().find(|index| Blob::of(index) == *blob) {
            return Ok(index);
        }
        if blob.bytes > INDEX_BYTES_MAX as u64 {
            return Err(ChannelError::Unexpected);
        }

        let chunks = self.open_file(blob, 0).await?;
        Ok(chunks
            .map_ok(Vec::from)
            .try_concat()
            .await
            .map_err(FrameError::Io)?
            .into())
    }

    /// Leaves out a lost one, which must not hide the current channel.
    async fn earlier_indexes(&self, blobs: &[Blob]) -> Result<Vec<Bytes>, ChannelError> {
        let mut indexes = Vec::new();
        for blob in blobs.iter().take(EARLIER_INDEXES_MAX) {
            match self.index(blob).await {
                Err(ChannelError::Unavailable(Unavailable::NoFile)) => {}
                index => indexes.push(index?),
            }
        }
        Ok(indexes)
    }

    async fn fetch_offer(&self) -> Result<Offer, ChannelError> {
        self.known.lock().answer = None;
        let (answer, _) = self.ask(Request::Offer { unless: None }).await?;
        let offer = match answer.clone() {
            Answer::Offer {
                index,
                allowance,
                earlier,
            } => Ok(Offer {
                index: self.index(&index).await?,
                earlier: self.earlier_indexes(&earlier).await?,
                allowance,
            }),
            other => Err(other.into()),
        };

        *self.known.lock() = Known {
            answer: Some(answer),
            indexes: offer
                .iter()
                .flat_map(|offer| offer.earlier.iter().chain([&offer.index]))
                .cloned()
                .collect(),
            back_off: BackOff::default(),
        };
        offer
    }

    async fn await_change(&self) {
        let mut link = self.agent.state();
        let mut back_off = BackOff::default();
        loop {
            let began = Instant::now();
            let unless = self.known.lock().answer.clone();
            let longest = match self.ask(Request::Offer { unless }).await {
                Ok(_) => break,
                Err(ChannelError::Open(OpenError::NotConnected | OpenError::NotApproved)) => {
                    LINK_RETRY_MAX
                }
                Err(_) => RETRY_MAX,
            };

            if began.elapsed() > ANSWER_TIMEOUT {
                back_off.reset();
            }
            tokio::select! {
                () = sleep(back_off.next_between(RETRY_MIN, longest)) => {}
                Ok(()) = link.changed() => back_off.reset(),
            }
        }

        let pause = self
            .known
            .lock()
            .back_off
            .next_between(RETRY_MIN, RETRY_MAX);
        sleep(pause).await;
    }
}

/// Exactly `bytes`. An early end is an error, so that the download resumes and does not count as damaged.
pub(super) fn chunks(stream: Stream, bytes: u64) -> Chunks {
    let chunks = futures::stream::try_unfold(stream.take(bytes), |mut rest| async move {
        if rest.limit() == 0 {
            return Ok(None);
        }

        let mut chunk = Vec::with_capacity(rest.limit().min(CHUNK_BYTES) as usize);
        if timeout(ANSWER_TIMEOUT, rest.read_buf(&mut chunk)).await?? == 0 {
            return Err(io::Error::other("the hub has ended the download early"));
        }
        Ok(Some((Bytes::from(chunk), rest)))
    });
    chunks.boxed()
}

impl HubChannel for ChannelClient {
    fn offer(&self) -> BoxFuture<'_, Result<Offer, anyhow::Error>> {
        Box::pin(async {
            Ok(timeout(ANSWER_TIMEOUT, self.fetch_offer())
                .await
                .map_err(ChannelError::from)??)
        })
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.await_change())
    }

    fn read<'a>(
        &'a self,
        blob: &'a Blob,
        from: u64,
    ) -> BoxFuture<'a, Result<Chunks, anyhow::Error>> {
        Box::pin(async move { Ok(self.open_file(blob, from).await?) })
    }

    fn validator<'a>(&'a self, blob: &'a Blob) -> BoxFuture<'a, Result<String, anyhow::Error>> {
        Box::pin(async {
            match self.ask_for_file(blob, None).await?.0 {
                Answer::Validator(validator) => Ok(validator),
                other => Err(ChannelError::from(other).into()),
            }
        })
    }
}
