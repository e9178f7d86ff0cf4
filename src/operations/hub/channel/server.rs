//! The hub's end, on every server: reads `--hub-channel`, and tells each site which releases it may take.

use super::files::Files;
use super::messages::{Answer, Request, Unavailable};
use crate::protocol::frames::{self, FrameError};
use crate::report::plain_text;
use crate::rollout::{RolloutState, Stored};
use crate::{Hub, Stream, StreamKind};
use coracle_client::Client;
use coracle_image::Images;
use coracle_object::clock;
use coracle_releases::Blob;
use coracle_releases::hub::Upstream;
use futures::StreamExt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const DIRECTORY_INTERVAL: Duration = Duration::from_secs(5);
const REMOTE_INTERVAL: Duration = Duration::from_secs(30);
/// It is long enough to hash several gigabytes on an SD card. Finished files are not hashed again.
const LOAD_TIMEOUT: Duration = Duration::from_mins(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ERROR_BYTES_MAX: usize = 300;

pub struct ChannelServer {
    hub: Hub,
    client: Client,
    node: String,
    images: Option<Arc<Images>>,
    /// `None` until it was read.
    state: watch::Sender<Option<Result<RolloutState, Unavailable>>>,
    files: Files,
}

impl ChannelServer {
    /// Takes the hub's channel streams. They wait for [`ChannelServer::run`]. Only a registry needs `images`.
    pub fn new(
        hub: &Hub,
        client: Client,
        node: String,
        images: Option<Arc<Images>>,
    ) -> Arc<ChannelServer> {
        let server = Arc::new(ChannelServer {
            hub: hub.clone(),
            client,
            node,
            images,
            state: watch::Sender::new(None),
            files: Files::new(hub.clone()),
        });

        let weak = Arc::downgrade(&server);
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
        if let Some(source) = self.hub.settings().and_then(|settings| settings.channel) {
            tokio::join!(self.follow_state(), self.follow_source(&source));
        }

        self.state
            .send_replace(Some(Err(Unavailable::NotConfigured)));
        std::future::pending::<()>().await;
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

    async fn follow_source(&self, source: &str) {
        let mut upstream = source
            .parse()
            .map(|source| Upstream::new(source, self.images.clone()));
        let is_directory = upstream.as_ref().is_ok_and(Upstream::is_directory);
        loop {
            let loaded = match &mut upstream {
                Ok(upstream) => match timeout(LOAD_TIMEOUT, Box::pin(upstream.load())).await {
                    Ok(loaded) => loaded
                        .map(Arc::new)
                        .map_err(|error| plain_text(&error.to_string(), ERROR_BYTES_MAX)),
                    Err(_) => Err("reading it takes too long".to_owned()),
                },
                Err(error) => Err(format!("--hub-channel: {error}")),
            };
            self.files.update(loaded.clone().ok());

            let found = loaded
                .as_ref()
                .map(|copy| &copy.summary)
                .map_err(String::as_str);
            let record = |state: &mut RolloutState| {
                state.set_source(Some(source));
                state.record_copy(&self.node, found, clock::now().as_second());
            };
            if self.would_change(record)
                && let Err(error) = RolloutState::update(&self.client, record).await
            {
                tracing::debug!("cannot record this server's copy of the channel: {error}");
            }
            sleep(if is_directory {
                DIRECTORY_INTERVAL
            } else {
                REMOTE_INTERVAL
            })
            .await;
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
                    answer = self.offer(site, unless.as_ref()) => answer,
                    // A site sends nothing more, so it has given up.
                    _ = stream.read_u8() => return Ok(()),
                };
                frames::write(&mut stream, &answer).await?;
                Ok(stream.shutdown().await?)
            }
        }
    }

    fn is_index(&self, blob: &Blob) -> bool {
        matches!(&*self.state.borrow(), Some(Ok(RolloutState { channel: Some(channel), .. })) if channel.index == *blob)
    }

    async fn offer(&self, site: &str, unless: Option<&Answer>) -> Answer {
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
                    },
                    Ok(_) => Answer::Unavailable(Unavailable::NoChannel),
                    Err(reason) => Answer::Unavailable(*reason),
                });
            if let Some(answer) = answer.filter(|answer| Some(answer) != unless) {
                return answer;
            }
            // `self` has the sender, so this cannot fail.
            let _ = states.changed().await;
        }
    }
}
