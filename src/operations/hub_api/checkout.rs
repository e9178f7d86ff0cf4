//! The publisher's end: copies a hub's channel to a directory, and sends the changed directory back.

use crate::publishing::{CHANNEL, Commit, FILES, Head, MISSING};
use axum::body::Body;
use coracle_channel::Blob;
use coracle_channel::channel::{Channel, INDEX, Role};
use coracle_channel::index::{Envelope, IndexError};
use coracle_channel::store::{BlobStore, StoreError};
use coracle_client::{Client, ClientError};
use futures::{StreamExt, TryStreamExt};
use http::{Method, Request};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The last index that a hub has accepted from this directory.
const ACCEPTED: &str = "accepted.json";
const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);
/// A slower upload counts as cut.
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;
/// Enough for an election, or for the restart of a server.
const RETRY_TIME: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum CheckoutError {
    #[error(
        "this cluster takes no releases; it must be a hub (--hub) of this version, or use --channel DIR"
    )]
    NoHub,
    #[error("{0}; publishing needs the role {role}", role = crate::publishing::PUBLISHER_ROLE)]
    Forbidden(ClientError),
    #[error(
        "the hub has lost the files of its channel; start its other servers, publish from the computer that did so last, or add --start-over"
    )]
    Lost,
    #[error("the hub does not answer")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("nothing was published: {0}")]
    Unchanged(Box<CheckoutError>),
    #[error("the hub has not confirmed the change, so check it with `coracle release list`: {0}")]
    Unconfirmed(Box<CheckoutError>),
    #[error(transparent)]
    Api(ClientError),
    #[error("cannot copy the hub's channel to this computer: {0}")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Index(#[from] IndexError),
}

impl From<ClientError> for CheckoutError {
    fn from(error: ClientError) -> CheckoutError {
        if error.code() == Some(403) {
            CheckoutError::Forbidden(error)
        } else {
            CheckoutError::Api(error)
        }
    }
}

impl CheckoutError {
    /// The request may have taken effect, and another attempt may succeed.
    fn is_transient(&self) -> bool {
        match self {
            CheckoutError::Api(error) => error.is_transient(),
            CheckoutError::Timeout(_) | CheckoutError::Store(StoreError::Cut(_)) => true,
            _ => false,
        }
    }
}

async fn retry<T, F>(attempt: impl Fn() -> F) -> Result<T, CheckoutError>
where
    F: Future<Output = Result<T, CheckoutError>>,
{
    let mut first_failure = None;
    loop {
        match Box::pin(attempt()).await {
            Err(error) if error.is_transient() => {
                if first_failure.get_or_insert_with(Instant::now).elapsed() > RETRY_TIME {
                    return Err(error);
                }
            }
            result => return result,
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn time_for(bytes: u64) -> Duration {
    ANSWER_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

fn parse(index: &[u8]) -> Result<Channel, IndexError> {
    Envelope::parse(index)?.parse_channel()
}

fn decode<T: DeserializeOwned>(answer: Value) -> Result<T, ClientError> {
    serde_json::from_value(answer).map_err(|error| ClientError::Decode(error.to_string()))
}

/// The files that a command needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// None, because it begins a new channel.
    Nothing,
    /// All but images and binaries.
    Metadata,
    All,
}

pub struct Checkout {
    client: Client,
    store: BlobStore,
    pub head: Head,
}

impl Checkout {
    pub async fn open(client: Client, directory: PathBuf) -> Result<Checkout, CheckoutError> {
        let read = || async {
            Ok(timeout(
                ANSWER_TIMEOUT,
                client.send_value(Method::GET, CHANNEL, None),
            )
            .await??)
        };
        let head = match retry(read).await {
            Err(CheckoutError::Api(error)) if error.is_not_found() => {
                return Err(CheckoutError::NoHub);
            }
            answer => decode(answer?)?,
        };

        Ok(Checkout {
            client,
            store: BlobStore::new(directory),
            head,
        })
    }

    pub fn directory(&self) -> &Path {
        self.store.root()
    }

    /// Returns the last accepted index if the hub has gone back behind it, as after a restore.
    pub fn newer_index(&self) -> Result<Option<Vec<u8>>, CheckoutError> {
        let index = match std::fs::read(self.directory().join(ACCEPTED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            index => index?,
        };
        Ok((parse(&index)?.serial > self.head.serial).then_some(index))
    }

    /// Makes the directory a copy of the channel. It verifies no signature; the publisher does.
    pub async fn pull(&self, scope: Scope) -> Result<(), CheckoutError> {
        let path = self.directory().join(INDEX);
        let index = match (scope, self.newer_index()?, &self.head.index) {
            (Scope::Nothing, ..) | (_, None, None) => {
                return Ok(coracle_host::remove_if_present(path)?);
            }
            (_, Some(index), _) => index,
            (_, None, Some(blob)) => {
                if !retry(|| self.download(blob)).await? {
                    return Err(CheckoutError::Lost);
                }
                self.store.read_index(blob).await?
            }
        };

        // The publisher names the files that it lacks.
        for file in parse(&index)?.files() {
            if scope == Scope::All || matches!(file.role, Role::Objects | Role::Sites) {
                for blob in file.blobs() {
                    retry(|| self.download(blob)).await?;
                }
            }
        }
        coracle_host::replace_durably(&path, &index)?;
        // A web server may have to read it.
        Ok(std::fs::set_permissions(
            path,
            PermissionsExt::from_mode(0o644),
        )?)
    }

    /// Returns false if neither the directory nor the hub has the file.
    async fn download(&self, blob: &Blob) -> Result<bool, CheckoutError> {
        if self.store.has(blob).await {
            return Ok(true);
        }

        let body = match self.transfer(Method::GET, blob, Body::empty()).await {
            Err(CheckoutError::Api(error)) if error.is_not_found() => return Ok(false),
            body => body?,
        };
        let mut chunks = body.into_data_stream().map_err(io::Error::other).boxed();
        self.store.write(blob, &mut chunks).await?;
        Ok(true)
    }

    async fn transfer(
        &self,
        method: Method,
        blob: &Blob,
        body: Body,
    ) -> Result<Body, CheckoutError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{FILES}{}/{}", blob.name(), blob.bytes))
            .body(body)
            .map_err(|error| ClientError::Request(error.to_string()))?;
        let response = timeout(time_for(blob.bytes), self.client.request(request)).await??;
        Ok(response.into_body())
    }

    /// Makes the directory the hub's channel, unless somebody else has changed that since [`Checkout::open`].
    pub async fn push(&self) -> Result<(), CheckoutError> {
        let index = std::fs::read(self.directory().join(INDEX))?;
        let mut blobs = Vec::new();
        for blob in parse(&index)?.blobs().into_iter().chain([Blob::of(&index)]) {
            if self.store.has(&blob).await {
                blobs.push(blob);
            }
        }

        let uploaded = retry(|| self.upload(&blobs)).await;
        let bytes = uploaded.map_err(|error| CheckoutError::Unchanged(error.into()))?;

        let commit = json!(Commit {
            index: Blob::of(&index),
            parent: self.head.index.clone(),
        });
        let send = || async {
            let content = Some(("application/json", &commit));
            let sending = self.client.send_value(Method::PUT, CHANNEL, content);
            Ok(timeout(time_for(bytes), sending).await??)
        };
        let first: Result<Value, CheckoutError> = send().await;
        match first {
            Ok(_) => {}
            // Whatever fails afterwards, this attempt may have taken effect.
            Err(error) if error.is_transient() => {
                let repeated = retry(send).await;
                repeated.map_err(|error| CheckoutError::Unconfirmed(error.into()))?;
            }
            Err(error) => return Err(CheckoutError::Unchanged(error.into())),
        }

        coracle_host::replace_durably(&self.directory().join(ACCEPTED), &index)?;
        Ok(self.store.remove_unused(&blobs, Duration::ZERO).await?)
    }

    /// Sends the files that the hub lacks, and returns their size.
    async fn upload(&self, blobs: &[Blob]) -> Result<u64, CheckoutError> {
        let list = json!(blobs);
        let content = Some(("application/json", &list));
        let asking = self.client.send_value(Method::POST, MISSING, content);
        let missing: Vec<Blob> = decode(timeout(ANSWER_TIMEOUT, asking).await??)?;

        let mut bytes = 0;
        for blob in blobs.iter().filter(|blob| missing.contains(blob)) {
            let chunks = self.store.read(blob, 0).map_err(io::Error::other)?;
            let body = Body::from_stream(chunks);
            drop(self.transfer(Method::PUT, blob, body).await?);
            bytes += blob.bytes;
        }
        Ok(bytes)
    }
}
