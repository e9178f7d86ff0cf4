//! The hub's end, on every server: reads `--hub-channel`, and tells each site which releases it may take.

use super::files::Files;
use super::messages::{Answer, Request, Unavailable};
use crate::protocol::frames::{self, FrameError};
use crate::{Hub, Stream, StreamKind};
use anyhow::anyhow;
use coracle_channel::Blob;
use coracle_channel::store::BlobStore;
use coracle_channel::summary::Summary;
use coracle_client::Client;
use coracle_hub_api::report::plain_text;
use coracle_hub_api::rollout::{RolloutState, Stored};
use coracle_image::Images;
use coracle_object::clock;
use coracle_releases::hub::{ChannelCopy, Upstream, UpstreamError};
use futures::StreamExt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// In the data directory.
const STORE: &str = "hub-channel";
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(5);
const REMOTE_INTERVAL: Duration = Duration::from_secs(30);
/// It is long enough to hash several gigabytes on an SD card. Finished files are not hashed again.
const LOAD_TIMEOUT: Duration = Duration::from_mins(10);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ERROR_BYTES_MAX: usize = 300;

pub struct ChannelServer {
    pub(super) hub: Hub,
    pub(super) client: Client,
    pub(super) node: String,
    images: Option<Arc<Images>>,
    /// `None` until it was read.
    pub(super) state: watch::Sender<Option<Result<RolloutState, Unavailable>>>,
    pub(super) files: Files,
    pub(super) store: Arc<BlobStore>,
    refresh_requested: Notify,
    /// When the last finished reading of `--hub-channel` began.
    read_at: watch::Sender<Option<Instant>>,
}

/// An error's text, for the stored state and for other servers.
pub(super) fn describe(error: &impl std::fmt::Display) -> String {
    plain_text(&error.to_string(), ERROR_BYTES_MAX)
}

async fn load(
    upstream: &mut Upstream,
    known: Option<&Summary>,
) -> Result<ChannelCopy, UpstreamError> {
    let loading = async {
        let copy = upstream.load().await?;
        copy.check(known).await?;
        Ok(copy)
    };
    let loaded = timeout(LOAD_TIMEOUT, Box::pin(loading)).await;
    loaded.unwrap_or_else(|_| Err(UpstreamError::Source(anyhow!("reading it takes too long"))))
}

impl ChannelServer {
    /// Takes the hub's channel streams. They wait for [`ChannelServer::run`]. Only a registry needs `images`.
    pub fn new(
        hub: &Hub,
        client: Client,
        node: String,
        data_dir: &Path,
        images: Option<Arc<Images>>,
    ) -> Arc<ChannelServer> {
        let store = Arc::new(BlobStore::new(data_dir.join(STORE)));
        let server = Arc::new(ChannelServer {
            hub: hub.clone(),
            client,
            node,
            images,
            state: watch::Sender::new(None),
            files: Files::new(hub.clone(), store.clone()),
            store,
            refresh_requested: Notify::new(),
            read_at: watch::Sender::new(None),
        });

        let weak = Arc::downgrade(&server);
        hub.set_channel(weak.clone());
        hub.serve(StreamKind::Channel, move |site, stream| {
            let server = weak.upgrade();
            // The stream may last for days, and must not keep an old report in memory.
            let site = site.name().to_owned();
            Box::pin(async move {
                if let Some(server) = server
                    && let Err(error) = server.answer(&site, stream).await
                {
                    tracing::debug!(site, "a request for the channel has failed: {error}");
                }
            })
        });
        server
    }

    /// Runs while the cluster is a hub, and never returns.
    pub async fn run(&self) {
        self.state.send_replace(None);
        self.files.clear();
        tokio::join!(
            self.follow_state(),
            self.follow_source(),
            self.keep_replica()
        );
    }

    fn source(&self) -> Option<String> {
        self.hub.settings()?.channel
    }

    /// The stored channel, as far as this server has heard.
    pub(super) fn known(&self) -> Option<Summary> {
        self.state.borrow().as_ref()?.as_ref().ok()?.channel.clone()
    }

    /// Waits until a copy that has just arrived in this server's `--hub-channel` is recorded.
    pub(super) async fn refresh(&self) {
        if self.source().is_some() {
            let now = Some(Instant::now());
            self.refresh_requested.notify_one();
            // `self` has the sender, so this cannot fail.
            let _ = self
                .read_at
                .subscribe()
                .wait_for(|began| *began >= now)
                .await;
        }
    }

    pub(crate) async fn follow_state(&self) {
        let mut states = Stored::watch(&self.client);
        while let Some(stored) = states.next().await {
            let state = stored
                .map(Stored::into_state)
                .map_err(|_| Unavailable::NoChannel);
            self.state.send_replace(Some(state));
        }
    }

    async fn follow_source(&self) {
        let Some(source) = self.source() else { return };
        let mut upstream = source
            .parse()
            .map(|source| Upstream::new(source, self.images.clone()));
        let interval = if upstream.as_ref().is_ok_and(Upstream::is_directory) {
            DIRECTORY_INTERVAL
        } else {
            REMOTE_INTERVAL
        };

        let _ = self.state.subscribe().wait_for(Option::is_some).await;
        loop {
            let began = Instant::now();
            let known = self.known();
            let loaded = match &mut upstream {
                Ok(upstream) => load(upstream, known.as_ref()).await.map(Arc::new),
                Err(error) => Err(UpstreamError::Source(anyhow!("--hub-channel: {error}"))),
            };
            self.files.update(loaded.as_ref().ok().cloned());

            self.record(|state| {
                // Otherwise the check is out of date, and the next round repeats it.
                if state.index() == known.as_ref().map(|known| &known.index) {
                    state.set_source(Some(&source));
                    self.record_source(state, loaded.as_deref());
                }
            })
            .await;

            self.read_at.send_replace(Some(began));
            let _ = timeout(interval, self.refresh_requested.notified()).await;
        }
    }

    fn record_source(&self, state: &mut RolloutState, found: Result<&ChannelCopy, &UpstreamError>) {
        let now = clock::now().as_second();
        match found {
            Ok(copy) => state.record_copy(&self.node, Ok(&copy.summary), now),
            Err(UpstreamError::Refused(cause)) => state.record_refusal(&self.node, describe(cause)),
            Err(UpstreamError::NoChannel) if state.is_pushed() => state.forget_copy(&self.node),
            Err(error) => state.record_copy(&self.node, Err(&describe(error)), now),
        }
    }

    /// The callers repeat it in their next round.
    pub(super) async fn record(&self, change: impl Fn(&mut RolloutState)) {
        if self.would_change(&change)
            && let Err(error) = RolloutState::update(&self.client, change).await
        {
            tracing::debug!("cannot record this server's copy of the channel: {error}");
        }
    }

    /// Spares an idle hub the requests to its API.
    fn would_change(&self, change: impl Fn(&mut RolloutState)) -> bool {
        let Some(Ok(state)) = &*self.state.borrow() else {
            return true;
        };
        let mut changed = state.clone();
        change(&mut changed);
        changed != *state
    }

    async fn answer(&self, site: &str, mut stream: Stream) -> Result<(), FrameError> {
        match timeout(REQUEST_TIMEOUT, frames::read(&mut stream))
            .await
            .map_err(io::Error::from)??
        {
            Request::File(request) => {
                let is_index = self.is_index(&request.blob);
                Box::pin(self.files.send(site, request, is_index, stream)).await
            }
            Request::Offer { unless } => {
                let answer = tokio::select! {
                    answer = self.offer(site, unless) => answer,
                    // A site sends nothing more, so it has given up.
                    _ = stream.read_u8() => return Ok(()),
                };
                frames::write(&mut stream, &answer).await?;
                Ok(stream.shutdown().await?)
            }
        }
    }

    fn is_index(&self, blob: &Blob) -> bool {
        matches!(&*self.state.borrow(), Some(Ok(RolloutState { channel: Some(channel), .. })) if channel.index == *blob || channel.earlier.values().any(|index| index == blob))
    }

    async fn offer(&self, site: &str, unless: Option<Answer>) -> Answer {
        let mut states = self.state.subscribe();
        loop {
            let answer = states
                .borrow_and_update()
                .as_ref()
                .map(|state| match state {
                    Ok(
                        state @ RolloutState {
                            channel: Some(channel),
                            ..
                        },
                    ) => Answer::Offer {
                        index: channel.index.clone(),
                        allowance: state.allowance(site),
                        earlier: channel.earlier_indexes(&state.allowance(site)),
                    },
                    Ok(_) if self.source().is_none() => {
                        Answer::Unavailable(Unavailable::NotConfigured)
                    }
                    Ok(_) => Answer::Unavailable(Unavailable::NoChannel),
                    Err(reason) => Answer::Unavailable(*reason),
                });
            if let Some(answer) = answer.filter(|answer| Some(answer) != unless.as_ref()) {
                return answer;
            }
            // `self` has the sender, so this cannot fail.
            let _ = states.changed().await;
        }
    }
}
