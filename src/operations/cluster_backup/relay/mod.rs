//! Offers the repository of one claim in restic's REST protocol, so that agents need no credentials of the real server.
//!
//! Invariants: a token reaches only the files of its claim. Only the real server's word makes a file absent. A request beyond the
//! limits is refused and never waits, because unread uploads would block the others of their HTTP/2 connection.

mod protocol;
#[cfg(test)]
mod tests;

use crate::duty::read_access;
use axum::body::Body;
use coracle_records::cluster_backup::{Access, NAMESPACE, Route};
use coracle_repository::Error;
use coracle_repository::backend::Remote;
use coracle_repository::error::blocking;
use coracle_store::Store;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use protocol::{Call, empty};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

/// Each holds the buffers of two connections.
const REQUESTS_MAX: usize = 32;
/// restic sends five at a time, and those for its lock.
const CLAIM_REQUESTS_MAX: usize = 8;
/// A node backs up one claim at a time.
const SESSIONS_MAX: usize = 32;
/// A session ends after this long without a request, or at most twice as long.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

type ReadAccess = dyn Fn(&str) -> Result<Option<Access>, Error> + Send + Sync;

#[derive(Clone)]
pub struct Relay {
    /// Takes the name of a Secret.
    read_access: Arc<ReadAccess>,
    /// By token.
    sessions: Arc<Mutex<BTreeMap<Vec<u8>, Arc<Session>>>>,
    requests: Arc<Semaphore>,
}

/// Keeps the connections to one claim's repository.
struct Session {
    remote: OnceCell<Remote>,
    requests: Arc<Semaphore>,
    is_used: Mutex<bool>,
}

/// Held until the response has been sent.
type Permits = [OwnedSemaphorePermit; 2];

impl Relay {
    pub fn new(store: Store) -> Relay {
        Relay::with(Arc::new(move |secret| read_access(&store, secret)))
    }

    fn with(read_access: Arc<ReadAccess>) -> Relay {
        Relay {
            read_access,
            sessions: Arc::default(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
        }
    }

    /// Replaces a token in a pod's Secret with direct access, which saves a server a second TLS connection.
    ///
    /// This is the only way in which a pod gets the credentials. The result is never stored in the API, so no agent can read it,
    /// wherever the pod was scheduled. Whoever creates pods in `kube-system` can read the credentials anyway.
    pub fn bypass(&self, namespace: &str, secret: &mut Secret) {
        let data = secret.data.as_ref().filter(|_| namespace == NAMESPACE);
        let Some((route, token)) = data.and_then(Route::of_secret) else {
            return;
        };
        let Some(access) = self.authenticate(route, token) else {
            return;
        };

        let variables = access.direct_variables(route.namespace, route.claim);
        let encode = |(name, value): (_, String)| (name, ByteString(value.into_bytes()));
        secret.data = Some(variables.into_iter().map(encode).collect());
    }

    /// `None`: the request has no valid token for its path. Otherwise this takes its body.
    pub fn answer(
        &self,
        request: &mut Request<Body>,
    ) -> Option<BoxFuture<'static, Response<Body>>> {
        let uri = request.uri().clone();
        let (route, path) = Route::of_path(uri.path())?;
        let token = protocol::token(request.headers())?;
        let access = self.authenticate(route, &token)?;

        let admitted = Call::parse(request, path).and_then(|call| {
            let (session, permits) = self.admit(token).ok_or(StatusCode::TOO_MANY_REQUESTS)?;
            Ok((call, session, permits))
        });
        let location = access.claim_location(route.namespace, route.claim);
        let claim = format!("{}/{}", route.namespace, route.claim);

        let answer = async move {
            let (call, session, permits) = match admitted {
                Ok(admitted) => admitted,
                Err(status) => return empty(status),
            };
            let forward = async {
                // It reads the host's certificates.
                let open = || blocking(move || Remote::new(&location, &access.variables));
                let remote = session.remote.get_or_try_init(open).await?;
                call.forward(remote, permits).await
            };
            forward.await.unwrap_or_else(|failure| {
                // restic shows only the status.
                tracing::warn!(
                    "a request for the backups of {claim} has failed: {}",
                    failure.error
                );
                empty(failure.status)
            })
        };
        Some(answer.boxed())
    }

    fn authenticate(&self, route: Route<'_>, token: &[u8]) -> Option<Access> {
        let found = (self.read_access)(route.secret).inspect_err(|error| {
            tracing::warn!("cannot read the access to the cluster's repository: {error}");
        });
        found.ok()?.filter(|access| access.admits(route, token))
    }

    /// `None`: a limit is reached.
    fn admit(&self, token: Vec<u8>) -> Option<(Arc<Session>, Permits)> {
        let of_all = self.requests.clone().try_acquire_owned().ok()?;
        let mut sessions = self.sessions.lock();
        if sessions.len() >= SESSIONS_MAX && !sessions.contains_key(&token) {
            // One is idle, because this request has a permit too.
            let idle = sessions.iter().find(|(_, session)| session.is_idle());
            let idle = idle?.0.clone();
            sessions.remove(&idle);
        }

        if sessions.is_empty() {
            tokio::spawn(self.clone().end_idle_sessions());
        }
        let session = sessions.entry(token).or_insert_with(|| {
            Arc::new(Session {
                remote: OnceCell::new(),
                requests: Arc::new(Semaphore::new(CLAIM_REQUESTS_MAX)),
                is_used: Mutex::new(true),
            })
        });
        *session.is_used.lock() = true;
        let of_claim = session.requests.clone().try_acquire_owned().ok()?;
        Some((session.clone(), [of_all, of_claim]))
    }

    /// Returns when none is left.
    async fn end_idle_sessions(self) {
        loop {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            let mut sessions = self.sessions.lock();
            sessions.retain(|_, session| {
                std::mem::take(&mut *session.is_used.lock()) || !session.is_idle()
            });
            if sessions.is_empty() {
                return;
            }
        }
    }
}

impl Session {
    fn is_idle(&self) -> bool {
        self.requests.available_permits() == CLAIM_REQUESTS_MAX
    }
}
