//! Image management over HTTP, used by `coracle image`.

use super::{HttpError, Server, flag, query, value};
use crate::resources::gc::in_use;
use ::http::{Request, Response, StatusCode};
use axum::body::{Body, Bytes};
use axum::extract::State;
use coracle_image::{Credentials, Keyring};
use coracle_object::json_fields::FieldsMut;
use coracle_oci::{Image, ImageError, Progress, Reference};
use futures::{StreamExt, TryStreamExt};
use std::convert::Infallible;
use std::io::{self, BufWriter, Write};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Queue length for progress lines; if the client reads too slowly, intermediate steps are dropped.
const PROGRESS_QUEUE: usize = 64;

/// Time for a client to stop sending an archive that was refused.
const LINGER: Duration = Duration::from_secs(10);

/// An export is sent in chunks of this size, and at most this many wait for the client.
const EXPORT_CHUNK_BYTES: usize = 64 << 10;
const EXPORT_QUEUE: usize = 2;
/// A client that reads nothing for this long loses its export, which holds a thread.
const EXPORT_STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// With `synced`, it omits the images that would not survive a power cut.
pub async fn list(State(server): State<Server>, request: Request<Body>) -> Response<Body> {
    let images = server.ctx.puller.images();
    let mut all = images.list();
    if flag(&query(request.uri()), "synced") {
        all.retain(|image| images.is_synced(image));
    }

    let mut response = Response::new(Body::from(line(&all)));
    response.headers_mut().insert(
        ::http::header::CONTENT_TYPE,
        ::http::HeaderValue::from_static("application/json"),
    );
    response
}

/// Maximum size of the credentials in a pull request.
const CREDENTIALS_BYTES_MAX: usize = 16 * 1024;

/// Reads credentials from a pull request's body. If it is empty, the node's own credentials are used.
async fn credentials(body: Body) -> Result<Keyring, HttpError> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct PullCredentials {
        username: String,
        password: String,
    }
    let refuse = |why: String| {
        HttpError::bad_request(format!("invalid credentials in the request body: {why}"))
    };
    let body = axum::body::to_bytes(body, CREDENTIALS_BYTES_MAX)
        .await
        .map_err(|error| refuse(error.to_string()))?;
    if body.is_empty() {
        return Ok(Keyring::default());
    }
    let PullCredentials { username, password } =
        serde_json::from_slice(&body).map_err(|error| refuse(error.to_string()))?;
    Ok(Keyring::for_every_registry(Credentials::Login {
        username,
        password,
    }))
}

/// Pulls an image and streams the progress as one JSON object per line; the last one is `done` or `error`.
pub async fn pull(
    State(server): State<Server>,
    request: Request<Body>,
) -> Result<Response<Body>, HttpError> {
    let reference = reference(&request)?;
    let is_update = flag(&query(request.uri()), "update");
    let keyring = credentials(request.into_body()).await?;
    let (lines, body) = channel();
    let images = server.ctx.puller.images().clone();
    let changed = server.ctx.node_changed.clone();
    // The pull continues if the client disconnects, like a pull for a pod.
    coracle_containment::spawn(async move {
        let progress_lines = lines.clone();
        let progress = move |progress: Progress| send_progress(&progress_lines, &progress);
        let result = if is_update {
            images.pull_update(&reference, &keyring, &progress).await
        } else {
            images.pull(&reference, &keyring, &progress).await
        };
        // A server gives the cluster's tag back to the registry that has supplied another image.
        let is_from_registry = result
            .as_ref()
            .is_ok_and(|image| !images.is_imported(image));
        let facts = serde_json::json!({"fromRegistry": is_from_registry});
        let name = Reference::parse(&reference).map(|name| name.display_name());
        let result = result.and_then(|image| Ok(vec![image.only_named(&[name?])]));
        finish(&lines, result.map_err(|e| e.to_string()), facts).await;
        changed.notify_one();
    });
    Ok(body)
}

/// Imports an image from the request's body, a streamed OCI or docker archive of any size. With `replaceable`, the sender
/// keeps it, and garbage collection may remove it here.
pub async fn import(State(server): State<Server>, request: Request<Body>) -> Response<Body> {
    let is_replaceable = flag(&query(request.uri()), "replaceable");
    if !is_replaceable {
        server.ctx.imported_images.catch_up().await;
    }
    let (lines, body) = channel();
    let images = server.ctx.puller.images().clone();
    let changed = server.ctx.node_changed.clone();
    let facts = serde_json::json!({"architecture": server.ctx.imported_images.architecture()});
    let stream = request
        .into_body()
        .into_data_stream()
        .map_err(std::io::Error::other);
    let mut reader = SyncIoBridge::new(StreamReader::new(Box::pin(stream)));
    let progress_lines = lines.clone();
    let task = coracle_containment::spawn_blocking(move || {
        let progress = move |progress: Progress| send_progress(&progress_lines, &progress);
        let result = if is_replaceable {
            images.import_replaceable(&mut reader, &progress)
        } else {
            images.import(&mut reader, &progress)
        };
        (result, reader.into_inner())
    });
    coracle_containment::spawn(async move {
        let (result, rest) = match task.await {
            Ok((result, rest)) => (result.map_err(|e| e.to_string()), Some(rest)),
            Err(error) => (
                Err(format!("import was interrupted: {error}; try again")),
                None,
            ),
        };
        finish(&lines, result, facts).await;
        changed.notify_one();
        // Closing with unread data resets the connection, and the client would lose the reason for a refusal.
        if let Some(mut rest) = rest {
            let _ = tokio::time::timeout(
                LINGER,
                tokio::io::copy_buf(&mut rest, &mut tokio::io::sink()),
            )
            .await;
        }
    });
    body
}

/// Streams an image as an archive that [`import`] takes. A failure on the way aborts the response.
pub async fn export(
    State(server): State<Server>,
    request: Request<Body>,
) -> Result<Response<Body>, HttpError> {
    let mut image = find(&server, &reference(&request)?)?;
    let imported = &server.ctx.imported_images;
    // A second copy may have none of its names here.
    if let Some(record) = imported.record()
        && let Some(recorded) = record.image(&image.id, imported.architecture())
    {
        image.tags = record.tags(recorded).map(str::to_owned).collect();
        image.digests.clone_from(&recorded.digests);
    }

    let images = server.ctx.puller.images().clone();
    let export = coracle_containment::spawn_blocking(move || images.export(image)).await;
    let export = export.map_err(|error| HttpError::internal(error.to_string()))?;
    let export = export.map_err(|error| conflict(&error))?;

    let (chunks, mut queue) = mpsc::channel(EXPORT_QUEUE);
    let writing = coracle_containment::spawn_blocking(move || {
        export.write(BufWriter::with_capacity(EXPORT_CHUNK_BYTES, Chunks(chunks)))
    });
    let end = async move {
        let result = writing.await.unwrap_or_else(|error| Err(error.into()));
        result.map(|()| Bytes::new()).inspect_err(|error| {
            tracing::warn!(%error, "the export of an image has failed");
        })
    };
    let body = futures::stream::poll_fn(move |context| queue.poll_recv(context))
        .map(Ok)
        .chain(futures::stream::once(end));

    let mut response = Response::new(Body::from_stream(body));
    response.headers_mut().insert(
        ::http::header::CONTENT_TYPE,
        ::http::HeaderValue::from_static("application/x-tar"),
    );
    Ok(response)
}

/// Passes what a blocking thread writes to a response.
struct Chunks(mpsc::Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sending = (self.0).send_timeout(Bytes::copy_from_slice(bytes), EXPORT_STALL_TIMEOUT);
        let sent = tokio::runtime::Handle::current().block_on(sending);
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn find(server: &Server, reference: &str) -> Result<Image, HttpError> {
    let found = server.ctx.puller.images().find(reference);
    let found = found.map_err(|error| HttpError::bad_request(error.to_string()))?;
    found.ok_or_else(|| HttpError::not_found(format!("image \"{reference}\" is not on this node")))
}

fn conflict(error: &ImageError) -> HttpError {
    HttpError {
        code: StatusCode::CONFLICT,
        reason: "Conflict",
        message: error.to_string(),
    }
}

pub async fn remove(
    State(server): State<Server>,
    request: Request<Body>,
) -> Result<Response<Body>, HttpError> {
    let reference = reference(&request)?;
    find(&server, &reference)?;
    let try_remove = || {
        let (images, reference) = (server.ctx.puller.images().clone(), reference.clone());
        let used = in_use(&server.pods.views(), &images);
        coracle_containment::spawn_blocking(move || {
            images.remove(&reference, &|id| used.contains(id))
        })
    };

    let mut removed = try_remove().await;
    if matches!(removed, Ok(Err(ImageError::SuccessorUnsynced { .. }))) {
        server.ctx.puller.images().sync().await;
        removed = try_remove().await;
    }
    match removed {
        Ok(Ok(())) => {
            server.ctx.node_changed.notify_one();
            Ok(Response::new(Body::from("{}\n")))
        }
        Ok(Err(error)) => Err(conflict(&error)),
        Err(error) => Err(HttpError::internal(error.to_string())),
    }
}

fn reference(request: &Request<Body>) -> Result<String, HttpError> {
    let query = query(request.uri());
    match value(&query, "reference") {
        Some(reference) if !reference.is_empty() => Ok(reference.to_string()),
        _ => Err(HttpError::bad_request(
            "name the image with ?reference=<image>".to_string(),
        )),
    }
}

fn channel() -> (mpsc::Sender<Bytes>, Response<Body>) {
    let (lines, receiver) = mpsc::channel::<Bytes>(PROGRESS_QUEUE);
    let stream = futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|line| (line, receiver))
    });
    let body = Body::from_stream(stream.map(Ok::<_, Infallible>));
    let mut response = Response::new(body);
    response.headers_mut().insert(
        ::http::header::CONTENT_TYPE,
        ::http::HeaderValue::from_static("application/x-ndjson"),
    );
    (lines, response)
}

fn line(value: &impl serde::Serialize) -> Bytes {
    let mut bytes = serde_json::to_vec(value).unwrap_or_default();
    bytes.push(b'\n');
    bytes.into()
}

/// Sends a progress line if the queue has space. [`finish`] sends `done`, which must not be dropped.
fn send_progress(lines: &mpsc::Sender<Bytes>, progress: &Progress) {
    if !matches!(progress, Progress::Done { .. }) {
        let _ = lines.try_send(line(progress));
    }
}

/// Sends `done` once for each name, because `coracle image` prints one name per line. Each has the `facts`, for
/// the server that records the result.
async fn finish(
    lines: &mpsc::Sender<Bytes>,
    result: Result<Vec<Image>, String>,
    facts: serde_json::Value,
) {
    match result {
        Ok(images) => {
            for image in images.into_iter().flat_map(Image::for_each_name) {
                let done = Progress::Done {
                    image: Box::new(image),
                };
                let mut done = serde_json::json!(done);
                done.set("facts", facts.clone());
                let _ = lines.send(line(&done)).await;
            }
        }
        Err(error) => {
            let error = serde_json::json!({"phase": "error", "message": error});
            let _ = lines.send(line(&error)).await;
        }
    }
}
