//! Requests to one endpoint: authentication, retries, and error messages for users.

use super::challenge::{self, Challenge};
use super::login::{self, Realm};
use super::tokens::{Key, TokenCache};
use super::{range, retry, tls};
use crate::sources::{Credentials, Endpoint};
use coracle_client::outside::{self, OutsideError, certificate_error, with_causes};
use coracle_oci::{ImageError, media};
use http::header::{ACCEPT, AUTHORIZATION, HeaderMap, HeaderValue, RANGE, WWW_AUTHENTICATE};
use reqwest::{Client, Method, Response, Url};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Maximum bytes of an error response that are read for its message.
const ERROR_BYTES_MAX: usize = 16 * 1024;

/// A request to an endpoint.
#[derive(Debug, Clone, Copy)]
pub enum RegistryRequest<'a> {
    /// Only the digest that the name points to.
    Resolve {
        wanted: &'a str,
    },
    Manifest {
        wanted: &'a str,
    },
    /// The blob from this byte on.
    Blob {
        digest: &'a str,
        from: u64,
    },
}

/// One endpoint during one pull.
pub struct Session {
    pub endpoint: Endpoint,
    /// The registry in the image's name.
    registry: String,
    client: Client,
    tokens: Arc<TokenCache>,
    /// Timeout while no data arrives.
    stall: Duration,
    /// Index of the credentials in use; the number of credentials stands for anonymous access.
    credentials_index: AtomicUsize,
    responses: watch::Sender<()>,
}

impl Session {
    pub fn new(
        endpoint: Endpoint,
        registry: &str,
        tokens: Arc<TokenCache>,
        stall: Duration,
        responses: watch::Sender<()>,
    ) -> Result<Session, ImageError> {
        Ok(Session {
            client: tls::client(&endpoint, stall)?,
            endpoint,
            registry: registry.to_owned(),
            tokens,
            stall,
            credentials_index: AtomicUsize::new(0),
            responses,
        })
    }

    /// The credentials that the last request used; `None`: it was anonymous.
    pub fn accepted_credentials(&self) -> Option<Credentials> {
        let index = self.credentials_index.load(Ordering::Relaxed);
        self.endpoint.credentials.get(index).cloned()
    }

    /// Sends a request, and retries while a later attempt may succeed. Returns only successful responses.
    pub async fn send_with_retries(
        &self,
        registry_request: RegistryRequest<'_>,
    ) -> Result<Response, ImageError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let (error, wait) = match self.send_with_any_credentials(registry_request).await? {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) => {
                    let status = response.status().as_u16();
                    let delay = outside::requested_delay(response.status(), response.headers());
                    let wait = match delay {
                        // `None` if the registry requests a long delay: then fail and leave the delay to the pod's
                        // back-off.
                        Some(asked) => (asked <= retry::RETRY_AFTER_MAX).then_some(asked),
                        None => Some(retry::backoff(tries, self.stall, rand::random())),
                    };
                    let error = self.response_error(registry_request, response).await;
                    (error, wait.filter(|_| retry::is_transient(status)))
                }
                Err(why) => {
                    let error = ImageError::Unreachable {
                        registry: self.endpoint.host.clone(),
                        why,
                    };
                    (
                        error,
                        Some(retry::backoff(tries, self.stall, rand::random())),
                    )
                }
            };
            match wait {
                Some(wait) if tries < retry::REQUEST_TRIES_MAX => {
                    tracing::debug!(%error, ?wait, "retrying a request to the registry");
                    tokio::time::sleep(wait).await;
                }
                _ => return Err(error),
            }
        }
    }

    /// Tries each of the credentials, then anonymous access, until one is accepted. The inner error may be temporary.
    async fn send_with_any_credentials(
        &self,
        request: RegistryRequest<'_>,
    ) -> Result<Result<Response, String>, ImageError> {
        let nobody = self.endpoint.credentials.len();
        let mut first_refusal = None;
        for who in self.credentials_index.load(Ordering::Relaxed)..=nobody {
            let response = match self
                .send_as(self.endpoint.credentials.get(who), request)
                .await?
            {
                Ok(response) => response,
                Err(why) => return Ok(Err(why)),
            };
            // Registries also return 404 for images without permission.
            let refused = matches!(response.status().as_u16(), 401 | 403)
                || response.status() == 404 && !matches!(request, RegistryRequest::Blob { .. });
            if !refused {
                self.credentials_index.store(who, Ordering::Relaxed);
                return Ok(Ok(response));
            }
            first_refusal.get_or_insert(response);
        }
        match first_refusal {
            Some(response) => Ok(Ok(response)),
            None => Err(self.unauthorized(request)),
        }
    }

    async fn send_as(
        &self,
        credentials: Option<&Credentials>,
        request: RegistryRequest<'_>,
    ) -> Result<Result<Response, String>, ImageError> {
        let endpoint = &self.endpoint;
        let key = Key::new(&endpoint.base, &endpoint.repository, credentials);
        let cached = self.tokens.get(&key, Instant::now());
        let header = cached.and_then(|(challenge, token)| {
            login::authorization_header(&challenge, credentials, &token)
        });
        let own = self.url(request)?;
        let response = match self.send_once(request, own.clone(), header).await? {
            Ok(response) if response.status() == 401 => response,
            other => return Ok(other),
        };
        // After a redirect another registry asks. It gets a token of its own, and never this one's credentials.
        let is_own = response.url().origin() == own.origin();
        let (url, credentials) = if is_own {
            (own, credentials)
        } else {
            (response.url().clone(), None)
        };
        self.tokens.remove(&key);
        let challenges = response.headers().get_all(WWW_AUTHENTICATE);
        let offered: Vec<Challenge> = challenges
            .iter()
            .filter_map(|value| challenge::parse(value.to_str().ok()?))
            .collect();
        let is_bearer = |challenge: &&Challenge| matches!(challenge, Challenge::Bearer { .. });
        let Some(challenge) = offered.iter().find(is_bearer).or(offered.first()) else {
            return Ok(Ok(response));
        };
        let (token, life) = match (challenge, credentials) {
            (Challenge::Basic, Some(Credentials::Login { .. })) => (String::new(), None),
            (Challenge::Basic, _) => return Ok(Ok(response)),
            (Challenge::Bearer { .. }, Some(Credentials::Bearer { token })) => {
                (token.clone(), None)
            }
            (
                Challenge::Bearer {
                    realm,
                    service,
                    scope,
                },
                credentials,
            ) => {
                let realm = Realm {
                    address: realm,
                    service: service.as_deref(),
                    scope: scope.as_deref(),
                };
                let token =
                    login::request_token(&self.client, endpoint, self.stall, realm, credentials);
                match token.await? {
                    Ok(Some(token)) => {
                        self.responses.send_replace(());
                        token
                    }
                    Ok(None) => return Ok(Ok(response)),
                    Err(why) => return Ok(Err(why)),
                }
            }
        };
        // Read the body to its end, so that the connection can be reused.
        let _ = read_body(response, ERROR_BYTES_MAX, self.stall).await;
        let header = login::authorization_header(challenge, credentials, &token);
        let answer = self.send_once(request, url, header).await?;
        if let Ok(response) = &answer
            && is_own
            && response.status() != 401
        {
            self.tokens
                .put(key, challenge.clone(), token, life, Instant::now());
        }
        Ok(answer)
    }

    fn url(&self, request: RegistryRequest<'_>) -> Result<Url, ImageError> {
        let Endpoint {
            base, repository, ..
        } = &self.endpoint;
        let address = match request {
            RegistryRequest::Resolve { wanted } | RegistryRequest::Manifest { wanted } => {
                format!("{base}/{repository}/manifests/{wanted}")
            }
            RegistryRequest::Blob { digest, .. } => format!("{base}/{repository}/blobs/{digest}"),
        };
        let mut url = Url::parse(&address).map_err(|error| ImageError::Registry {
            registry: self.endpoint.host.clone(),
            why: format!("{address:?} is not a valid URL: {error}"),
        })?;
        if self.endpoint.is_mirror {
            // Tell the mirror which registry is meant, as containerd does, because some serve several.
            url.query_pairs_mut().append_pair("ns", &self.registry);
        }
        Ok(url)
    }

    /// Sends one request. The outer error is permanent; the inner one is a network error that may be retried.
    async fn send_once(
        &self,
        registry_request: RegistryRequest<'_>,
        url: Url,
        authorization: Option<HeaderValue>,
    ) -> Result<Result<Response, String>, ImageError> {
        let method = match registry_request {
            RegistryRequest::Resolve { .. } => Method::HEAD,
            _ => Method::GET,
        };
        let mut headers = HeaderMap::new();
        match registry_request {
            RegistryRequest::Blob { from: 0, .. } => {}
            RegistryRequest::Blob { from, .. } => {
                if let Ok(range) = HeaderValue::from_str(&range::header(from)) {
                    headers.insert(RANGE, range);
                }
            }
            _ => {
                headers.insert(ACCEPT, HeaderValue::from_static(media::ACCEPT));
            }
        }
        if let Some(authorization) = authorization {
            headers.insert(AUTHORIZATION, authorization);
        }
        let request = outside::send(self.client.request(method, url).headers(headers));
        match tokio::time::timeout(self.stall, request).await {
            Ok(Ok(response)) => {
                self.report_response(response.status());
                Ok(Ok(response))
            }
            // Connection refused or unknown host: a retry within seconds would not help.
            Ok(Err(OutsideError::Request(error))) if error.is_connect() || error.is_timeout() => {
                let registry = self.endpoint.host.clone();
                Err(match certificate_error(&error) {
                    Some(why) => ImageError::Certificate {
                        registry,
                        why: why.to_string(),
                    },
                    None => ImageError::Unreachable {
                        registry,
                        why: with_causes(&error),
                    },
                })
            }
            Ok(Err(error @ OutsideError::TooManyRedirects)) => Err(ImageError::Unreachable {
                registry: self.endpoint.host.clone(),
                why: error.to_string(),
            }),
            Ok(Err(error)) => Ok(Err(error.to_string())),
            Err(_) => Err(ImageError::Unreachable {
                registry: self.endpoint.host.clone(),
                why: stall_message(self.stall),
            }),
        }
    }

    /// A mirror that lacks the image says nothing about the link to the registry.
    fn report_response(&self, status: http::StatusCode) {
        let is_registry = !self.endpoint.is_mirror || self.endpoint.host == self.registry;
        if is_registry || status.is_success() || status == 401 {
            self.responses.send_replace(());
        }
    }

    fn reference(&self, request: RegistryRequest<'_>) -> String {
        let repository = format!("{}/{}", self.endpoint.host, self.endpoint.repository);
        match request {
            RegistryRequest::Resolve { wanted } | RegistryRequest::Manifest { wanted }
                if !wanted.contains(':') =>
            {
                format!("{repository}:{wanted}")
            }
            RegistryRequest::Resolve { wanted } | RegistryRequest::Manifest { wanted } => {
                format!("{repository}@{wanted}")
            }
            RegistryRequest::Blob { digest, .. } => format!("{repository}@{digest}"),
        }
    }

    fn unauthorized(&self, request: RegistryRequest<'_>) -> ImageError {
        ImageError::Unauthorized {
            registry: self.endpoint.host.clone(),
            reference: self.reference(request),
        }
    }

    /// Converts an error response to an error for users.
    async fn response_error(&self, request: RegistryRequest<'_>, response: Response) -> ImageError {
        let status = response.status();
        match status.as_u16() {
            401 | 403 => return self.unauthorized(request),
            404 => {
                return ImageError::NotFound {
                    reference: self.reference(request),
                };
            }
            _ => {}
        }
        let body = read_body(response, ERROR_BYTES_MAX, self.stall).await;
        let words = body
            .ok()
            .and_then(|body| error_message(&body))
            .unwrap_or_default();
        ImageError::Registry {
            registry: self.endpoint.host.clone(),
            why: format!("{status}{words}"),
        }
    }
}

/// `: CODE: message` from distribution's error body.
fn error_message(body: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Body {
        errors: Vec<Words>,
    }
    #[derive(serde::Deserialize)]
    struct Words {
        #[serde(default)]
        code: String,
        #[serde(default)]
        message: String,
    }
    let body: Body = serde_json::from_slice(body).ok()?;
    let first = body.errors.into_iter().next()?;
    let text = format!(": {}: {}", first.code, first.message);
    Some(text.chars().take(300).collect())
}

/// Reads a body of at most `bytes_max`.
pub async fn read_body(
    mut response: Response,
    bytes_max: usize,
    stall: Duration,
) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    loop {
        let chunk = tokio::time::timeout(stall, response.chunk())
            .await
            .map_err(|_| stall_message(stall))?
            .map_err(|error| with_causes(&error.without_url()))?;
        let Some(chunk) = chunk else {
            return Ok(bytes);
        };
        if bytes.len() + chunk.len() > bytes_max {
            return Err(format!("a response is larger than {bytes_max} bytes"));
        }
        bytes.extend_from_slice(&chunk);
    }
}

pub fn stall_message(stall: Duration) -> String {
    format!("no data arrived for {} s", stall.as_secs_f32())
}
