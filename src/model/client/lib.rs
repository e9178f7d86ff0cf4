//! A Kubernetes API client with exchangeable transports: HTTPS for the command line, direct calls inside the node.
//!
//! Scheduler, controllers, kubelet and command line all use it, so their requests pass the same checks as any client's.
//! It does not depend on the API server's types. Bodies and lines of watches have size limits (`body`, `lines`).

pub mod batch;
pub mod cache;
mod cached_reads;
pub mod claim_conditions;
pub mod codecs;
pub mod discovery;
pub mod https;
pub mod informer;
pub mod kubeconfig;
pub mod lru;
pub mod object_versions;
pub mod outside;
pub mod reasons;
pub mod recorder;
pub mod resolve;
pub mod retry;
pub mod revisions;
pub mod server_time;
pub mod status_texts;
pub mod stored;
pub mod token_bucket;
pub mod unverified_tls;
pub mod verified_tls;

pub mod back_off;
mod body;
mod connection_error;
pub mod frugal;
mod json_position;
mod lines;
mod migration;
mod path;
mod read_object;
mod system_authorities;
mod token;
mod trusted_certificates;
mod typed;

pub use body::{BODY_BYTES_MAX, read as read_body, read_value};
pub use lines::Lines;
pub use path::{encode as encode_segment, object_path};
pub use read_object::version_of;
pub use typed::{DeleteParams, ListParams, MANAGED_FIELDS, PatchType};

use axum::body::Body;
use futures::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;

/// Carries HTTP requests to an API server.
pub trait Transport: Send + Sync + 'static {
    /// The request's URI has only a path and a query; the transport adds host and credentials.
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>>;
}

/// Why a request to the API failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server answered with a `Status`.
    #[error("{}", status.message.as_deref().unwrap_or("request failed"))]
    Status {
        code: u16,
        status: Box<k8s_openapi::apimachinery::pkg::apis::meta::v1::Status>,
    },
    /// Connection refused.
    #[error(
        "The connection to the server {server} was refused - did you specify the right host or port?"
    )]
    Refused { server: String },
    #[error("cannot reach the API server at {server}: {cause}")]
    Connect {
        server: String,
        failure: ConnectFailure,
        cause: String,
    },
    /// A name or an object that cannot be represented in HTTP or JSON.
    #[error("cannot build the request: {0}")]
    Request(String),
    #[error("cannot read the API server's answer: {0}")]
    Decode(String),
    /// The answer broke off, or did not come.
    #[error("cannot read the API server's answer: {0}")]
    Truncated(String),
}

/// How far a connection got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectFailure {
    /// The request was not sent.
    Unreachable,
    /// The server's certificate is not valid.
    Untrusted,
    /// The server may have received the request.
    Interrupted,
}

impl ClientError {
    /// Whether a later attempt may succeed, as after a restart or an election. A write may have taken effect.
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Status { code, .. } => matches!(code, 429 | 500 | 502..=504),
            ClientError::Connect { failure, .. } => *failure != ConnectFailure::Untrusted,
            ClientError::Refused { .. } | ClientError::Truncated(_) => true,
            ClientError::Request(_) | ClientError::Decode(_) => false,
        }
    }
    /// The HTTP status code, if the server answered.
    pub fn code(&self) -> Option<u16> {
        match self {
            ClientError::Status { code, .. } => Some(*code),
            _ => None,
        }
    }
    /// The `reason` of the server's `Status` (`NotFound`, `AlreadyExists`, …).
    pub fn reason(&self) -> Option<&str> {
        match self {
            ClientError::Status { status, .. } => status.reason.as_deref(),
            _ => None,
        }
    }
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }
    /// An outdated resourceVersion, or a name that already exists.
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }
    /// The namespace is being deleted, so nothing can be created in it.
    pub fn is_namespace_terminating(&self) -> bool {
        self.has_cause("NamespaceTerminating")
    }
    /// Whether the server's `Status` has a cause with this `reason`.
    pub fn has_cause(&self, reason: &str) -> bool {
        let ClientError::Status { status, .. } = self else {
            return false;
        };
        let details = status.details.as_ref();
        let mut causes = details.into_iter().flat_map(|d| d.causes.iter().flatten());
        causes.any(|cause| cause.reason.as_deref() == Some(reason))
    }
}

/// Turns the error for a missing object into `None`.
pub fn optional<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// An API client; clones share the transport.
#[derive(Clone)]
pub struct Client {
    pub transport: Arc<dyn Transport>,
    /// The `Accept` header of requests without one.
    accept: &'static str,
    /// The `User-Agent`, by which objects' `managedFields` name the component.
    agent: &'static str,
    retries: Option<retry::Retries>,
    contact: Arc<retry::Contact>,
    saver: Option<Arc<dyn informer::ListSaver>>,
}

impl Client {
    pub fn new(connection: impl Transport) -> Client {
        Client {
            transport: Arc::new(connection),
            accept: typed::WITHOUT_MANAGED_FIELDS,
            agent: concat!("coracle/", env!("CARGO_PKG_VERSION")),
            retries: None,
            contact: Arc::default(),
            saver: None,
        }
    }

    /// The client of a component that has another name in Kubernetes.
    #[must_use]
    pub fn with_agent(self, agent: &'static str) -> Client {
        Client { agent, ..self }
    }

    /// Also asks for the objects' `managedFields`, which are larger than most objects.
    #[must_use]
    pub fn with_managed_fields(self) -> Client {
        Client {
            accept: "application/json",
            ..self
        }
    }

    /// Asks only for the objects' metadata. Of custom kinds, that is available even if a webhook would have to convert the
    /// rest.
    #[must_use]
    pub fn with_metadata_only(self) -> Client {
        Client {
            accept: "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
            ..self
        }
    }

    /// Lets a server answer reads without asking the leader. The answers may be old.
    #[must_use]
    pub fn with_cached_reads(self) -> Client {
        let transport = Arc::new(cached_reads::CachedReads(self.transport));
        Client { transport, ..self }
    }

    /// Repeats requests through an outage, once the server has answered this client or a clone. A write is repeated only if
    /// it was not sent, or the server asks for that.
    #[must_use]
    pub fn with_retries(self, retries: retry::Retries) -> Client {
        let retries = Some(retries);
        Client { retries, ..self }
    }

    /// Why requests are being repeated, unless the server has answered since.
    pub fn last_error(&self) -> Option<String> {
        self.contact.last_error()
    }

    /// Sends any request; a response of 400 and above becomes [`ClientError::Status`].
    pub async fn request(&self, mut request: Request<Body>) -> Result<Response<Body>, ClientError> {
        let accept = http::HeaderValue::from_static(self.accept);
        let headers = request.headers_mut();
        headers.entry(http::header::ACCEPT).or_insert(accept);
        let agent = http::HeaderValue::from_static(self.agent);
        headers.entry(http::header::USER_AGENT).or_insert(agent);
        match self.retries {
            Some(retries) => retry::send(self, retries, request).await,
            None => self.send_once(request).await,
        }
    }

    /// No `async fn`, which would keep a second copy of the request in every caller's future.
    fn send_once(
        &self,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, ClientError>> + Send {
        let calling = self.transport.call(request);
        async move {
            let response = calling.await?;
            if response.status().as_u16() < 400 {
                self.contact.note_answer();
                return Ok(response);
            }

            let error = body::status_error(response).await;
            if !error.is_transient() {
                self.contact.note_answer();
            }
            Err(error)
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Client")
    }
}
