//! A server's admin API below `/coracle/`: status, history, snapshots, encryption keys of Secrets, members,
//! certificates, operations and the maintenance of nodes.

use super::apply::{self, ApplyApi};
use super::generation::{CONFIRM_PATH, forks};
use super::history::api::HistoryApi;
use super::membership::members::Members;
use super::membership::removal::NodeRemover;
use super::pki::CertificatesApi;
use axum::body::Body;
use bytes::Bytes;
use coracle_api::AdminApi;
use coracle_api::status::{ApiError, json_response};
use coracle_channel::evidence::EVIDENCE_PATH;
use coracle_diagnosis::cluster::Checks;
use coracle_diagnosis::health::{Health, PROBING};
use coracle_diagnosis::user_status::UserStatus;
use coracle_exposition::TextEncoder;
use coracle_hub::overview::Overview;
use coracle_hub_api::publishing::CHANNEL;
use coracle_mesh::PeerId;
use coracle_raft::{EncryptionAtRest, Raft};
use coracle_releases::site::load_evidence;
use coracle_snapshots::{ABORT_MARKER_PARAMETER, LOCK_HEADER, SnapshotKey, Source, abort_marker};
use coracle_store::engine::EngineError;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::{Method, Request, Response, header};
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

/// Concurrent expensive operations (snapshots, key rotations).
const OPERATIONS_MAX: usize = 1;
/// Snapshot chunks queued for a slow client: a quarter of a MiB with 64 KiB each.
const CHUNKS_WAITING: usize = 4;
/// A client that reads nothing for this long loses its snapshot, which takes disk space and keeps others from starting.
const STALL_TIMEOUT: Duration = Duration::from_mins(5);

/// This server's admin API.
pub struct ServerAdminApi {
    clients: coracle_executor::Clients,
    source: Source,
    /// The directory of this server's snapshots.
    snapshots: PathBuf,
    at_rest: EncryptionAtRest,
    members: Members,
    report: CertificatesApi,
    health: Arc<Health>,
    user_status: Arc<UserStatus>,
    overview: Arc<Overview>,
    operation_permits: Arc<Semaphore>,
    apply: ApplyApi,
    history: HistoryApi,
}

impl ServerAdminApi {
    pub fn new(
        (source, snapshots): (Source, PathBuf),
        clients: coracle_executor::Clients,
        raft: &Raft,
        report: CertificatesApi,
        removal: NodeRemover,
        health: Arc<Health>,
        overview: Arc<Overview>,
    ) -> ServerAdminApi {
        let members = Members {
            control: raft.control(),
            mesh: report.mesh.clone(),
            removal,
        };
        ServerAdminApi {
            clients,
            history: HistoryApi::new(report.client.clone()),
            apply: ApplyApi::default(),
            source,
            snapshots,
            at_rest: raft.encryption_at_rest(),
            members,
            report,
            health,
            user_status: Arc::default(),
            overview,
            operation_permits: Arc::new(Semaphore::new(OPERATIONS_MAX)),
        }
    }
}

impl AdminApi for ServerAdminApi {
    fn is_cluster_well(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.health.status(PROBING).await.is_itself_well() })
    }

    fn write_metrics(&self, page: &mut TextEncoder) {
        self.health.write_metrics(page);
        coracle_ingress::write_metrics(page);
    }

    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        if request.uri().path() == apply::PATH {
            let answer = self
                .apply
                .clone()
                .answer(self.clients.of_user.clone(), request);
            return Box::pin(async { answer.await.unwrap_or_else(ApiError::into_response) });
        }
        if request.uri().path() == coracle_history::PATH {
            let answer = self.history.clone().answer(request);
            return Box::pin(async { answer.await.unwrap_or_else(ApiError::into_response) });
        }
        if request.uri().path().starts_with(super::user_status::PREFIX) {
            let (client_of, status) = (self.clients.of_user.clone(), self.user_status.clone());
            return Box::pin(async move {
                let answer = super::user_status::answer(&client_of, &status, request).await;
                answer.unwrap_or_else(ApiError::into_response)
            });
        }

        let (source, at_rest) = (self.source.clone(), self.at_rest.clone());
        let permits = Arc::clone(&self.operation_permits);
        let (members, report) = (self.members.clone(), self.report.clone());
        let (directory, health) = (self.snapshots.clone(), self.health.clone());
        let (overview, clients) = (self.overview.clone(), self.clients.clone());
        Box::pin(async move {
            if request.uri().path().starts_with(coracle_orders::PATH) {
                let answer = Box::pin(super::operations::answer(&clients, request)).await;
                return answer.unwrap_or_else(ApiError::into_response);
            }

            if request.uri().path().starts_with(CHANNEL) {
                let answer = Box::pin(overview.serve_channel(request)).await;
                return answer.unwrap_or_else(ApiError::into_response);
            }

            if request
                .uri()
                .path()
                .starts_with(coracle_records::maintenance::PATH)
            {
                let answer = Box::pin(super::maintenance::answer(&report.client, request)).await;
                return answer.unwrap_or_else(ApiError::into_response);
            }

            let busy = || {
                ApiError::too_many_requests(
                    "a snapshot or key rotation is in progress; try again later",
                )
            };
            let (method, query) = (request.method(), request.uri().query().unwrap_or_default());
            let flag = |name: &str| {
                form_urlencoded::parse(query.as_bytes())
                    .any(|(key, value)| key == name && value == "true")
            };
            match request.uri().path() {
                "/coracle/snapshot" if method == Method::GET => match permits.try_acquire_owned() {
                    Ok(permit) => {
                        let wants_marker = flag(ABORT_MARKER_PARAMETER);
                        snapshot(source, permit, wants_marker).await
                    }
                    Err(_) => busy().into_response(),
                },
                "/coracle/encryption" if method == Method::GET => answer(at_rest.status().await),
                "/coracle/encryption/rotate" if method == Method::POST => {
                    let Ok(_permit) = permits.try_acquire_owned() else {
                        return busy().into_response();
                    };
                    // A separate task, so that a disconnected client does not leave it half done.
                    let rotating =
                        coracle_containment::spawn(async move { at_rest.rotate().await });
                    let ended = |e: tokio::task::JoinError| EngineError(e.to_string());
                    answer(rotating.await.map_err(ended).and_then(|done| done))
                }
                "/coracle/snapshot" | "/coracle/encryption" | "/coracle/encryption/rotate" => {
                    ApiError::method_not_allowed().into_response()
                }
                "/coracle/time" if method == Method::GET => answer(Ok(
                    serde_json::json!({"latest": report.mesh.time().for_signing()}),
                )),
                "/coracle/time" if method == Method::POST => {
                    super::pki::time_reset::answer(&report.mesh, request.uri()).await
                }
                CONFIRM_PATH if method == Method::POST => {
                    answer(Ok(json!({"number": forks::confirm(&report.mesh)})))
                }
                "/coracle/members" if method == Method::GET => members.list(flag("probe")).await,
                "/coracle/snapshots" if method == Method::GET => snapshots(&directory),
                // Who may read this sees names and messages of all namespaces.
                "/coracle/status" if method == Method::GET => answer(Ok(health
                    .status(Checks {
                        write: flag("write"),
                        is_routine: false,
                        ..PROBING
                    })
                    .await)),
                coracle_hub_api::overview::PATH if method == Method::GET => {
                    match overview.live_state().await {
                        Ok(live) => answer(Ok(live)),
                        Err(error) => ApiError::unavailable(error.to_string()).into_response(),
                    }
                }
                EVIDENCE_PATH if method == Method::GET => {
                    match load_evidence(&report.client).await {
                        Ok(evidence) => answer(Ok(evidence)),
                        Err(error) => ApiError::unavailable(error.to_string()).into_response(),
                    }
                }
                "/coracle/alerts/test" if method == Method::POST => {
                    match coracle_alerts::send_test(&report.client).await {
                        Ok(()) => json_response(200, json!({"status": "Success"}).to_string()),
                        Err(why) => ApiError::bad_request(why).into_response(),
                    }
                }
                path if path.starts_with("/coracle/certificates") => {
                    let rest = path.strip_prefix("/coracle/certificates").unwrap_or(path);
                    let holders = members.control.status().members.into_iter();
                    let holders: Vec<PeerId> =
                        holders.map(|member| PeerId(member.number)).collect();
                    report.answer(method, rest, request.uri(), &holders).await
                }
                path => match path.strip_prefix("/coracle/members/") {
                    Some(rest) => {
                        let words: Vec<&str> = rest.split('/').collect();
                        members.change(method, &words, request.uri().query()).await
                    }
                    None => ApiError::no_resource().into_response(),
                },
            }
        })
    }
}

/// The snapshots on this server, the newest first.
fn snapshots(directory: &Path) -> Response<Body> {
    let mut found = match coracle_snapshots::list(directory) {
        Ok(found) => found,
        Err(why) => return ApiError::internal(why.to_string()).into_response(),
    };
    found.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.head.created));
    let items = found.iter().map(|snapshot| {
        let created = snapshot.head.created.strftime("%Y-%m-%dT%H:%M:%SZ");
        json!({"name": snapshot.name, "created": created.to_string(), "bytes": snapshot.bytes, "node": snapshot.head.node})
    });
    let items: Vec<Value> = items.collect();
    json_response(200, json!({"items": items}).to_string())
}

fn answer<T: serde::Serialize>(outcome: Result<T, EngineError>) -> Response<Body> {
    let text = outcome
        .and_then(|value| serde_json::to_string(&value).map_err(|e| EngineError(e.to_string())));
    match text {
        Ok(text) => json_response(200, text),
        Err(why) => ApiError::internal(why.0).into_response(),
    }
}

/// Streams a snapshot from the store. If that fails, the stream ends with the cause, or breaks off without `wants_marker`.
async fn snapshot(
    source: Source,
    permit: tokio::sync::OwnedSemaphorePermit,
    wants_marker: bool,
) -> Response<Body> {
    let lock = match snapshot_lock().await {
        Ok(lock) => lock,
        Err(why) => return ApiError::internal(format!("{why:#}")).into_response(),
    };

    let (sender, mut receiver) = mpsc::channel(CHUNKS_WAITING);
    tokio::task::spawn_blocking(move || {
        let out = ChannelWriter {
            sender: sender.clone(),
            timeout: STALL_TIMEOUT,
        };
        if let Err(why) = source.write(out, coracle_object::clock::now(), None) {
            tracing::warn!("cannot send a complete snapshot: {why}");
            // A stalled client must not hold this thread and the permit.
            let error = io::Error::other(why);
            tokio::spawn(async move { sender.send(Err(error)).await });
        }
        drop(permit);
    });

    // A failure before the first bytes can still be an ordinary error.
    let first = receiver.recv().await;
    if let Some(Err(why)) = &first {
        return ApiError::internal(why.to_string()).into_response();
    }
    let rest = futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|chunk| (chunk, receiver))
    });
    let chunks = futures::stream::iter(first).chain(rest);
    let stream = chunks.map(move |chunk| match chunk {
        Err(why) if wants_marker => Ok(Bytes::from(abort_marker(&why.to_string()))),
        chunk => chunk,
    });
    let mut response = Response::new(Body::from_stream(stream));
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        http::HeaderValue::from_static("application/octet-stream"),
    );
    if let Some(lock) = lock {
        response.headers_mut().insert(LOCK_HEADER, lock);
    }
    response
}

/// The value of [`LOCK_HEADER`]. `None`: this server has no `--secrets-key`.
async fn snapshot_lock() -> Result<Option<http::HeaderValue>, anyhow::Error> {
    let deriving = tokio::task::spawn_blocking(|| SnapshotKey::or_secrets_key(None));
    let Some(lock) = deriving.await?? else {
        return Ok(None);
    };
    Ok(Some(serde_json::to_string(&lock)?.try_into()?))
}

/// Passes written data to the connection, and blocks while that is slow.
struct ChannelWriter {
    sender: mpsc::Sender<io::Result<Bytes>>,
    timeout: Duration,
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = Ok(Bytes::copy_from_slice(bytes));
        match Handle::current().block_on(self.sender.send_timeout(chunk, self.timeout)) {
            Ok(()) => Ok(bytes.len()),
            Err(SendTimeoutError::Closed(_)) => Err(io::ErrorKind::BrokenPipe.into()),
            Err(SendTimeoutError::Timeout(_)) => Err(io::Error::other(format!(
                "the client has read nothing for {} s",
                self.timeout.as_secs()
            ))),
        }
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Completes a key rotation interrupted by a stop or a crash, so that old keys are removed.
pub async fn finish_rotation(at_rest: EncryptionAtRest, stop: CancellationToken) {
    if at_rest.is_rotation_finished() {
        return;
    }
    tokio::select! {
        () = stop.cancelled() => {}
        done = at_rest.finish_rotation() => if let Err(why) = done {
            tracing::warn!("cannot re-encrypt Secrets, they remain encrypted with old keys: {why}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_snapshot_ends_when_its_client_stops_reading() {
        let (sender, _receiver) = mpsc::channel(1);
        let mut out = ChannelWriter {
            sender,
            timeout: Duration::from_millis(1),
        };

        let writing = tokio::task::spawn_blocking(move || {
            out.write_all(b"queued").unwrap();
            out.write_all(b"stalled").unwrap_err()
        });

        let error = writing.await.unwrap();
        assert!(error.to_string().contains("has read nothing"), "{error}");
    }
}
