//! An image on its registry and mirrors, during one pull (OCI distribution-spec 1.1).

use super::blob;
use super::session::{RegistryRequest, Session, read_body};
use super::tokens::TokenCache;
use crate::documents::{INDEX_DEPTH_MAX, ManifestContent, ResolvedManifest, read_manifest};
use crate::sources::{Credentials, Endpoint};
use coracle_oci::digest::Digest;
use coracle_oci::manifest::{self, Descriptor};
use coracle_oci::{ImageError, Reference, media};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// After this time the registry is asked beside silent mirrors. It must answer before the pull takes the image that the
/// cluster has by the name.
const MIRRORS_PATIENCE: Duration = Duration::from_secs(5);

/// The endpoints of one image during one pull.
pub struct RemoteImage {
    name: Reference,
    sessions: Vec<Session>,
    /// The endpoint that returned the manifest.
    active: AtomicUsize,
    stall: Duration,
    responses: watch::Sender<()>,
}

impl RemoteImage {
    pub fn new(
        name: &Reference,
        endpoints: Vec<Endpoint>,
        tokens: &Arc<TokenCache>,
        stall: Duration,
    ) -> Result<RemoteImage, ImageError> {
        let responses = watch::Sender::new(());
        let sessions = endpoints
            .into_iter()
            .map(|endpoint| {
                Session::new(
                    endpoint,
                    name.registry(),
                    Arc::clone(tokens),
                    stall,
                    responses.clone(),
                )
            })
            .collect::<Result<Vec<_>, _>>()?;
        Ok(RemoteImage {
            name: name.clone(),
            sessions,
            active: AtomicUsize::new(0),
            stall,
            responses,
        })
    }

    pub fn name(&self) -> &Reference {
        &self.name
    }

    /// Changes with each response from now on, except when a mirror fails or lacks the image.
    pub fn responses(&self) -> watch::Receiver<()> {
        self.responses.subscribe()
    }

    /// Asks all endpoints for the name, only to see whether one responds.
    pub async fn probe(&self) {
        let wanted = self.name.digest_or_tag();
        let request = RegistryRequest::Resolve { wanted: &wanted };
        let sessions = self.sessions.iter();
        let mut asked: FuturesUnordered<_> = sessions
            .map(|session| session.send_with_retries(request))
            .collect();
        while let Some(Err(_)) = asked.next().await {}
    }

    pub fn registry(&self) -> String {
        let session = self.sessions.get(self.active());
        session.map_or_else(String::new, |session| session.endpoint.host.clone())
    }

    pub fn sessions(&self) -> &[Session] {
        &self.sessions
    }

    pub fn active(&self) -> usize {
        self.active.load(Ordering::Relaxed)
    }

    pub fn stall(&self) -> Duration {
        self.stall
    }

    /// The digest that the name points to now, from the response's header; `None` if the manifest must be read for it.
    pub async fn resolve(&self) -> Result<Option<Digest>, ImageError> {
        let wanted = self.name.digest_or_tag();
        let stagger =
            MIRRORS_PATIENCE / u32::try_from(self.sessions.len().max(2) - 1).unwrap_or(u32::MAX);
        let (mut waiting, mut asked) = (self.sessions.iter().enumerate(), FuturesUnordered::new());
        loop {
            if let Some((at, session)) = waiting.next() {
                let request =
                    session.send_with_retries(RegistryRequest::Resolve { wanted: &wanted });
                asked.push(request.map(move |answer| (at, answer)));
            }
            match tokio::time::timeout(stagger, asked.next()).await {
                Ok(None) => return Ok(None),
                Ok(Some((at, Ok(response)))) => {
                    self.active.store(at, Ordering::Relaxed);
                    let header = response.headers().get("docker-content-digest");
                    return Ok(
                        header.and_then(|value| Digest::parse(value.to_str().ok()?, "header").ok())
                    );
                }
                // The request for the manifest will return this error.
                Ok(Some((_, Err(error)))) => {
                    tracing::debug!(%error, "cannot resolve the image name");
                }
                Err(_) => {}
            }
        }
    }

    /// The manifest of the image for this machine, from the first endpoint that has it. One that has resolved the name is
    /// asked first.
    pub async fn fetch_manifest(&self) -> Result<ResolvedManifest, ImageError> {
        let mut failures = BTreeMap::new();
        let mut sessions: Vec<_> = self.sessions.iter().enumerate().collect();
        let active = self.active();
        sessions.sort_by_key(|(at, _)| *at != active);
        for (at, session) in sessions {
            match self.fetch_manifest_from(session).await {
                Ok(manifest) => {
                    self.active.store(at, Ordering::Relaxed);
                    return Ok(manifest);
                }
                Err(error) => {
                    if at + 1 < self.sessions.len() {
                        tracing::warn!(%error, image = self.name.store_key(), "cannot pull the image from a mirror; trying the next endpoint");
                    }
                    failures.insert(at, (session.endpoint.host.clone(), error));
                }
            }
        }
        // The last endpoint is the image's own registry.
        let mut failures: Vec<_> = failures.into_values().collect();
        let missing = failures.iter().find_map(|(_, error)| match error {
            ImageError::NotFound { reference } => Some(reference.clone()),
            _ => None,
        });
        Err(match (failures.pop(), missing) {
            (Some((_, error)), Some(reference)) if error.is_unreachable() => {
                ImageError::NotOnMirror {
                    reference,
                    error: Box::new(error.with_others(&failures)),
                }
            }
            (Some((_, error)), _) => error.with_others(&failures),
            (None, _) => ImageError::Aborted("no registry endpoint is configured".to_owned()),
        })
    }

    async fn fetch_manifest_from(&self, session: &Session) -> Result<ResolvedManifest, ImageError> {
        let what = self.name.store_key();
        let mut wanted = self.name.digest_or_tag();
        let mut promised = self.name.digest().cloned();
        let mut top = None;
        let mut is_stated = false;
        let mut documents = Vec::new();
        for _ in 0..INDEX_DEPTH_MAX {
            let response = session
                .send_with_retries(RegistryRequest::Manifest { wanted: &wanted })
                .await?;
            let header = response.headers().get(http::header::CONTENT_TYPE);
            let media_type = header
                .and_then(|value| value.to_str().ok())
                .unwrap_or("")
                .to_owned();
            let bytes = read_body(response, manifest::DOCUMENT_BYTES_MAX, self.stall)
                .await
                .map_err(|why| ImageError::Unreachable {
                    registry: session.endpoint.host.clone(),
                    why: format!("cannot receive the manifest of {what}: {why}"),
                })?;
            let digest = Digest::of(&bytes);
            if let Some(promised) = &promised {
                promised.verify(&digest, &format!("manifest of {what}"))?;
            }
            let top = top.get_or_insert(digest).clone();
            // Check the type, so that the error shows if a web page was returned instead.
            if !media_type.starts_with("text/plain")
                && !media_type.starts_with("application/octet-stream")
            {
                media::check_manifest(&media_type, &format!("manifest of {what}"))?;
            }
            let content = read_manifest(&bytes, &what)?;
            documents.extend(String::from_utf8(bytes));
            match content {
                ManifestContent::Image { config, layers } => {
                    return Ok(ResolvedManifest {
                        top_digest: top,
                        platform_is_stated: is_stated,
                        config,
                        layers,
                        documents,
                        configuration: None,
                    });
                }
                ManifestContent::Index {
                    chosen,
                    platform_is_stated,
                } => {
                    is_stated = platform_is_stated;
                    wanted = chosen.to_string();
                    promised = Some(chosen);
                }
            }
        }
        Err(ImageError::Malformed {
            what,
            why: format!("its indexes are nested more than {INDEX_DEPTH_MAX} deep"),
        })
    }

    /// Fetches the image's configuration and verifies its digest.
    pub async fn fetch_configuration(
        self: &Arc<Self>,
        descriptor: &Descriptor,
        id: &Digest,
    ) -> Result<String, ImageError> {
        let what = format!("configuration of {}", self.name.store_key());
        let mut stream =
            std::pin::pin!(blob::stream(Arc::clone(self), id, 0..descriptor.size, None));
        let mut bytes = Vec::new();
        while let Some(chunk) = stream.next().await {
            bytes.extend_from_slice(&chunk.map_err(|error| ImageError::from_stream(error, &what))?);
            if bytes.len() > manifest::DOCUMENT_BYTES_MAX {
                return Err(ImageError::Limit {
                    what: format!("bytes of the {what}"),
                    value: bytes.len() as u64,
                    limit: manifest::DOCUMENT_BYTES_MAX as u64,
                });
            }
        }
        id.verify(&Digest::of(&bytes), &what)?;
        String::from_utf8(bytes).map_err(|error| ImageError::Malformed {
            what,
            why: error.to_string(),
        })
    }

    /// The credentials that the endpoint in use accepted; `None`: it gives the image to everyone.
    pub fn accepted_credentials(&self) -> Option<Credentials> {
        self.sessions.get(self.active())?.accepted_credentials()
    }
}
