//! Each server's own copy of the channel's files. It fills from `--hub-channel`, from uploads and from other servers.

use super::ChannelServer;
use super::client::chunks;
use super::messages::PeerRequest;
use super::server::{REQUEST_TIMEOUT, describe};
use crate::protocol::frames::{self, FrameError};
use crate::{OpenError, Stream};
use coracle_channel::Blob;
use coracle_channel::channel::Channel;
use coracle_channel::index::{Envelope, IndexError};
use coracle_channel::store::{Chunks, StoreError};
use coracle_channel::summary::Summary;
use coracle_client::back_off::BackOff;
use coracle_containment::spawn_blocking;
use coracle_hub_api::rollout::{RolloutState, StateError};
use coracle_mesh::PeerId;
use coracle_object::clock;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

/// The [`Summary`] of a pushed channel. It brings that back after the restore of an older snapshot.
const HEAD: &str = "pushed.json";
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
const RETRY_MIN: Duration = Duration::from_secs(2);
/// A younger file may belong to a push that is still uploading.
const UNUSED_AGE: Duration = Duration::from_hours(6);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    #[error("no server that can be reached has the file {0}")]
    Missing(String),
    #[error(
        "no server that can be reached has the index of release {0}, so no file is deleted while that release is kept"
    )]
    MissingIndex(u64),
    #[error("cannot store the channel: {0}")]
    Store(#[from] StoreError),
    #[error("cannot store the channel: {0}")]
    Disk(#[from] io::Error),
    #[error("{HEAD} is damaged: {0}")]
    Head(#[from] serde_json::Error),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    State(#[from] StateError),
}

impl ChannelServer {
    /// Keeps the files of the stored channel, and no others. Never returns.
    pub(crate) async fn keep_replica(&self) {
        let mut states = self.state.subscribe();
        let mut back_off = BackOff::default();
        loop {
            let is_read = matches!(*states.borrow_and_update(), Some(Ok(_)));
            if !is_read {
                // `self` has the sender, so this cannot fail.
                let _ = states.changed().await;
                continue;
            }

            let channel = self.known();
            let result = Box::pin(self.sync(channel.as_ref(), UNUSED_AGE)).await;
            let error = result.err().map(|error| describe(&error));
            let now = clock::now().as_second();
            self.record(|state| state.record_replica(&self.node, error.as_deref(), now))
                .await;

            let pause = if error.is_some() {
                back_off.next_between(RETRY_MIN, CHECK_INTERVAL)
            } else {
                back_off.reset();
                CHECK_INTERVAL
            };
            let change =
                async { while self.known() == channel && states.changed().await.is_ok() {} };
            tokio::select! {
                () = sleep(pause) => {}
                () = change => {}
            }
        }
    }

    pub(crate) async fn sync(
        &self,
        channel: Option<&Summary>,
        unused_age: Duration,
    ) -> Result<(), ReplicaError> {
        if self.restore_head(channel).await? {
            return Ok(());
        }

        let Some(summary) = channel else {
            return Ok(self.store.remove_unused(&[], unused_age).await?);
        };

        let mut result = Ok(());
        let mut channel = self.read_channel(&summary.index).await?;
        for (serial, index) in &summary.earlier {
            match self.read_channel(index).await {
                Ok(earlier) => channel.include(&earlier, |other| other == *serial),
                Err(ReplicaError::Missing(_)) => result = Err(ReplicaError::MissingIndex(*serial)),
                Err(error) => result = Err(error),
            }
        }

        let mut used = channel.blobs();
        used.extend(summary.earlier.values().chain([&summary.index]).cloned());
        // An index that could not be read may name files of which this is the last copy.
        if result.is_ok() {
            self.store.remove_unused(&used, unused_age).await?;
        }

        // The loss of an older release's files is no problem until sites are sent to it.
        let targets = match &*self.state.borrow() {
            Some(Ok(state)) => state.targets(),
            _ => Vec::new(),
        };
        channel
            .releases
            .retain(|release| targets.contains(&release.serial));
        let required = channel.blobs();
        for blob in &used {
            match self.obtain(blob).await {
                Err(ReplicaError::Missing(_)) if !required.contains(blob) => {}
                obtained => result = result.and(obtained),
            }
        }
        result
    }

    /// Returns true if the pushed channel on disk was newer than the stored one. Otherwise it updates the disk.
    async fn restore_head(&self, channel: Option<&Summary>) -> Result<bool, ReplicaError> {
        let path = self.store.root().join(HEAD);
        let head: Option<Summary> = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            // The stored channel replaces a damaged file.
            Ok(bytes) if channel.is_some() => serde_json::from_slice(&bytes).ok(),
            bytes => Some(serde_json::from_slice(&bytes?)?),
        };

        if let Some(head) = &head
            && channel.is_none_or(|channel| head.serial > channel.serial)
        {
            RolloutState::update(&self.client, |state| state.record_push(head)).await?;
            return Ok(true);
        }

        match channel.filter(|channel| channel.is_pushed) {
            pushed if pushed == head.as_ref() => {}
            Some(pushed) => {
                let bytes = serde_json::to_vec(pushed)?;
                std::fs::create_dir_all(self.store.root())?;
                spawn_blocking(move || coracle_host::replace_durably(&path, &bytes))
                    .await
                    .map_err(io::Error::other)??;
            }
            None => coracle_host::remove_if_present(path)?,
        }
        Ok(false)
    }

    async fn read_channel(&self, index: &Blob) -> Result<Channel, ReplicaError> {
        self.obtain_to_send(index).await?;
        let text = self.store.read_index(index).await?;
        Ok(Envelope::parse(&text)?.parse_channel()?)
    }

    /// Stores the files that a push adds. A lost file of an earlier release must not hold up a withdrawal.
    pub(super) async fn obtain_added(
        &self,
        index: &Blob,
        parent: Option<&Blob>,
    ) -> Result<(), ReplicaError> {
        let mut added = self.read_channel(index).await?.blobs();
        if let Some(parent) = parent
            && let Ok(channel) = self.read_channel(parent).await
        {
            let old = channel.blobs();
            added.retain(|blob| !old.contains(blob));
        }

        for blob in &added {
            self.obtain(blob).await?;
        }
        Ok(())
    }

    /// Like [`ChannelServer::obtain`], for a file that is about to be read.
    pub(super) async fn obtain_to_send(&self, blob: &Blob) -> Result<(), ReplicaError> {
        if self.store.can_send(blob).await {
            return Ok(());
        }
        self.obtain(blob).await
    }

    /// Makes sure that this server has an intact file.
    async fn obtain(&self, blob: &Blob) -> Result<(), ReplicaError> {
        if self.store.has(blob).await {
            return Ok(());
        }

        let mut failure = ReplicaError::Missing(blob.name());
        if let Some(mut chunks) = self.files.read_source(blob).await {
            match Box::pin(self.store.write(blob, &mut chunks)).await {
                Ok(()) => return Ok(()),
                Err(error) => failure = error.into(),
            }
        }

        match Box::pin(self.read_elsewhere(blob)).await {
            Some(mut chunks) => Ok(Box::pin(self.store.write(blob, &mut chunks)).await?),
            None => Err(failure),
        }
    }

    /// Asks all servers at once, so that a dead one delays nothing.
    async fn read_elsewhere(&self, blob: &Blob) -> Option<Chunks> {
        let request = PeerRequest::Read(blob.clone());
        let mut answers = FuturesUnordered::new();
        for server in self.hub.other_servers() {
            answers.push(timeout(REQUEST_TIMEOUT, self.ask_peer(server, &request)));
        }

        while let Some(answer) = answers.next().await {
            if let Ok(Ok(stream)) = answer {
                return Some(chunks(stream, blob.bytes));
            }
        }
        None
    }

    /// Returns the rest of the stream after the answer.
    pub(super) async fn ask_peer(
        &self,
        server: PeerId,
        request: &PeerRequest,
    ) -> Result<Stream, PeerError> {
        let mut stream = self.hub.open_replica(server).await?;
        frames::write(&mut stream, request).await?;
        match frames::read(&mut stream).await? {
            None => Ok(stream),
            Some(failure) => Err(PeerError::Failed(failure)),
        }
    }

    pub(crate) async fn answer_peer(&self, mut stream: Stream) -> Result<(), FrameError> {
        let request = timeout(REQUEST_TIMEOUT, frames::read(&mut stream)).await;
        let body = match request.map_err(io::Error::from)?? {
            PeerRequest::Read(blob) => {
                let found = if self.store.can_send(&blob).await {
                    self.store.read(&blob, 0).ok()
                } else {
                    self.files.read_source(&blob).await
                };
                found.ok_or_else(|| ReplicaError::Missing(blob.name()))
            }
            PeerRequest::Store { index, parent } => {
                let stored = self.obtain_added(&index, parent.as_ref()).await;
                stored.map(|()| futures::stream::empty().boxed())
            }
        };

        let failure = body.as_ref().err().map(describe);
        frames::write(&mut stream, &failure).await?;
        if let Ok(mut chunks) = body {
            while let Some(chunk) = chunks.try_next().await? {
                stream.write_all(&chunk).await?;
            }
        }
        Ok(stream.shutdown().await?)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PeerError {
    #[error("it cannot be reached")]
    Open(#[from] OpenError),
    #[error("its connection has failed")]
    Link(#[from] FrameError),
    #[error("{0}")]
    Failed(String),
}
