//! The hub's API for publishers. The API server has authorized each request by its method and path.
//!
//! A push uploads its files, and then commits. The commit is one conditional write of the stored state, so a push that
//! fails before it changes nothing.

use super::ChannelServer;
use super::messages::PeerRequest;
use super::replica::{PeerError, ReplicaError};
use crate::OpenError;
use axum::body::Body;
use coracle_api::status::{ApiError, ApiResult, json_response};
use coracle_channel::channel::parse_hex;
use coracle_channel::store::StoreError;
use coracle_channel::{Blob, INDEX_BYTES_MAX};
use coracle_hub_api::Site;
use coracle_hub_api::publishing::{CHANNEL, Commit, FILES, Head, MISSING, PAUSE, RESUME};
use coracle_hub_api::rollout::{RolloutState, StateError};
use coracle_object::clock;
use coracle_releases::hub::ChannelCopy;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderValue, Method, Request, Response, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// A large copy in `--hub-channel` takes longer to verify, and is not waited for.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

fn status(code: u16, reason: &'static str, message: String) -> ApiError {
    ApiError {
        code,
        reason: reason.into(),
        ..ApiError::bad_request(message)
    }
}

fn conflict() -> ApiError {
    let message = "somebody else has changed the channel meanwhile; run the command again";
    status(409, "Conflict", message.to_owned())
}

impl From<ReplicaError> for ApiError {
    fn from(error: ReplicaError) -> ApiError {
        let message = error.to_string();
        match error {
            ReplicaError::Missing(_) => status(404, "NotFound", message),
            ReplicaError::Store(StoreError::Space(_) | StoreError::Disk(_)) => {
                status(507, "InsufficientStorage", format!("the hub {message}"))
            }
            ReplicaError::Store(StoreError::Damaged(_)) | ReplicaError::Index(_) => {
                ApiError::bad_request(message)
            }
            _ => ApiError::unavailable(message),
        }
    }
}

fn unavailable(error: StateError) -> ApiError {
    ApiError::unavailable(error.to_string())
}

fn json(value: &impl Serialize) -> ApiResult<Response<Body>> {
    let text =
        serde_json::to_string(value).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(json_response(200, text))
}

async fn parse<T: DeserializeOwned>(body: Body) -> ApiResult<T> {
    let bytes = axum::body::to_bytes(body, INDEX_BYTES_MAX).await;
    let bytes = bytes.map_err(|error| ApiError::bad_request(error.to_string()))?;
    serde_json::from_slice(&bytes).map_err(|error| ApiError::bad_request(error.to_string()))
}

fn file_of(path: &str) -> Option<Blob> {
    let (name, bytes) = path.strip_prefix(FILES)?.split_once('/')?;
    Some(Blob {
        sha256: parse_hex(name)?,
        bytes: bytes.parse().ok()?,
    })
}

impl ChannelServer {
    /// Serves the paths that begin with [`CHANNEL`].
    pub async fn serve(&self, request: Request<Body>) -> ApiResult<Response<Body>> {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path();
        let now = clock::now().as_second();

        match (parts.method, path, file_of(path)) {
            (Method::GET, CHANNEL, _) => return json(&self.head().await?),
            (Method::GET, _, Some(blob)) => return self.download(&blob).await,
            (Method::POST, MISSING, _) => return json(&self.missing(parse(body).await?).await?),
            (Method::PUT, _, Some(blob)) => self.upload(&blob, body).await?,
            (Method::PUT, CHANNEL, _) => Box::pin(self.commit(parse(body).await?)).await?,
            (Method::POST, PAUSE, _) => {
                RolloutState::update(&self.client, |state| state.pause(now))
                    .await
                    .map_err(unavailable)?;
            }
            (Method::POST, RESUME, _) => self.resume(now).await?,
            _ => return Err(ApiError::no_resource()),
        }
        json(&serde_json::json!({"status": "Success"}))
    }

    async fn resume(&self, now: i64) -> ApiResult<()> {
        let sites = self.hub.sites().borrow().clone();
        let sites: Vec<Site> = sites.values().map(|site| Site::clone(site)).collect();
        RolloutState::update(&self.client, |state| state.resume(&sites, now))
            .await
            .map_err(unavailable)?
            .map_err(|error| status(409, "Conflict", error.to_string()))
    }

    async fn head(&self) -> ApiResult<Head> {
        let _ = timeout(REFRESH_TIMEOUT, self.refresh()).await;
        let state = RolloutState::fetch(&self.client)
            .await
            .map_err(unavailable)?
            .unwrap_or_default();
        Ok(Head {
            needed: state.needed_serials(),
            serial: state.channel.as_ref().map_or(0, |channel| channel.serial),
            index: state.channel.map(|channel| channel.index),
        })
    }

    async fn download(&self, blob: &Blob) -> ApiResult<Response<Body>> {
        self.obtain_to_send(blob).await?;
        let chunks = self.store.read(blob, 0);
        let chunks = chunks.map_err(|error| ApiError::internal(format!("{error:#}")))?;

        let mut response = Response::new(Body::from_stream(chunks));
        let binary = HeaderValue::from_static("application/octet-stream");
        response.headers_mut().insert(header::CONTENT_TYPE, binary);
        Ok(response)
    }

    async fn missing(&self, blobs: Vec<Blob>) -> ApiResult<Vec<Blob>> {
        let mut missing = Vec::new();
        let mut bytes = 0;
        for blob in blobs {
            if !self.store.has(&blob).await {
                bytes = blob.bytes.saturating_add(bytes);
                missing.push(blob);
            }
        }

        self.store.ensure_space(bytes).map_err(ReplicaError::from)?;
        Ok(missing)
    }

    async fn upload(&self, blob: &Blob, body: Body) -> Result<(), ReplicaError> {
        let mut chunks = body.into_data_stream().map_err(io::Error::other).boxed();
        Ok(self.store.write(blob, &mut chunks).await?)
    }

    /// A repeated commit succeeds, because its first answer may have been lost.
    async fn commit(&self, Commit { index, parent }: Commit) -> ApiResult<()> {
        let state = RolloutState::fetch(&self.client)
            .await
            .map_err(unavailable)?
            .unwrap_or_default();
        if state.index() == Some(&index) {
            return Ok(());
        }
        if state.index() != parent.as_ref() {
            return Err(conflict());
        }

        self.obtain_added(&index, parent.as_ref()).await?;
        let text = self
            .store
            .read_index(&index)
            .await
            .map_err(ReplicaError::from)?;
        let copy = ChannelCopy::pushed(text, &self.store).map_err(ReplicaError::from)?;
        copy.check(state.channel.as_ref()).await.map_err(|error| {
            ApiError::bad_request(format!("the hub refuses the channel, because {error}"))
        })?;
        self.replicate(&index, parent.as_ref()).await?;

        let swap = |state: &mut RolloutState| {
            if state.index() == parent.as_ref() {
                state.record_push(&copy.summary);
            }
            state.index() == Some(&index)
        };
        let is_current = RolloutState::update(&self.client, swap)
            .await
            .map_err(unavailable)?;
        is_current.then_some(()).ok_or_else(conflict)
    }

    /// Waits until a majority of the servers has the files. Half are enough if the others fail, as beside a witness.
    async fn replicate(&self, index: &Blob, parent: Option<&Blob>) -> ApiResult<()> {
        let request = &PeerRequest::Store {
            index: index.clone(),
            parent: parent.cloned(),
        };
        let mut answers = FuturesUnordered::new();
        for (server, name) in self.hub.members().others {
            answers.push(async move { (name, self.ask_peer(server, request).await) });
        }

        let servers = answers.len() + 1;
        let mut copies = 1;
        let mut failures = Vec::new();
        while 2 * copies <= servers
            && let Some((name, answer)) = answers.next().await
        {
            match answer {
                Ok(_) => copies += 1,
                Err(PeerError::Open(OpenError::Unsupported)) => {
                    return Err(ApiError::unavailable(format!(
                        "the hub's server {name} takes no pushes; finish its start or its upgrade first"
                    )));
                }
                Err(error) => failures.push(format!("{name}: {error}")),
            }
        }

        if 2 * copies < servers {
            return Err(ApiError::unavailable(format!(
                "too few of the hub's servers have stored the files ({})",
                failures.join("; ")
            )));
        }
        Ok(())
    }
}
