//! Stores events while no server answers, counts repeated ones, and sends them in order later.

use super::responses;
use super::rows::Lookup;
use super::transport::{TransportState, into_response, is_unavailable};
use super::urgency::Urgency;
use axum::body::Body;
use bytes::Bytes;
use coracle_client::ClientError;
use coracle_schema::patch;
use coracle_store::Key;
use http::{Method, Request, Response, header};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Limit of stored events; beyond it the oldest is dropped. A repeatedly failing pod needs only four, with counters.
const EVENTS_MAX: usize = 256;
/// Largest event accepted: its message has at most 1 KiB.
const EVENT_BYTES_MAX: usize = 64 * 1024;
/// The prefix of events' keys.
pub const PREFIX: &str = "events/";

/// Creates an event on a server, or stores it until one answers.
pub async fn create(
    shared: &Arc<TransportState>,
    namespace: &str,
    request: Request<Body>,
) -> Result<Response<Body>, ClientError> {
    let (parts, body) = read_body(request).await?;
    let buffered = Request::from_parts(parts, Body::from(body.clone()));
    let answer = shared.send_buffered(buffered).await;
    let Some(key) = key(namespace, &body).filter(|_| is_unavailable(&answer)) else {
        return into_response(answer);
    };
    let _guard = shared.sending_events.lock().await;
    drop_oldest(shared).await;
    shared.replica.store(key, Some(body.clone())).await;
    shared.has_stored_events.fetch_add(1, Ordering::Relaxed);
    Ok(responses::object(201, body))
}

/// Updates an event, stored here or on a server.
pub async fn change(
    shared: &Arc<TransportState>,
    key: &Key,
    request: Request<Body>,
) -> Result<Response<Body>, ClientError> {
    let (parts, body) = read_body(request).await?;
    if shared.has_stored_events.load(Ordering::Relaxed) > 0 {
        let _guard = shared.sending_events.lock().await;
        if let Lookup::Object(json) = shared.replica.find(key).await {
            let media = parts.headers.get(header::CONTENT_TYPE);
            let media = media.and_then(|media| media.to_str().ok());
            let event: Value = serde_json::from_slice(&json)
                .map_err(|cause| ClientError::Decode(cause.to_string()))?;
            let patched = patch::apply(media.unwrap_or_default(), &event, &body)
                .map_err(|cause| ClientError::Request(cause.to_string()))?;
            let json = Bytes::from(patched.to_string());
            shared.replica.store(key.clone(), Some(json.clone())).await;
            return Ok(responses::object(200, json));
        }
    }
    let buffered = Request::from_parts(parts, Body::from(body));
    into_response(shared.send_buffered(buffered).await)
}

/// Sends the stored events in the background, once a server answers.
pub fn send_in_background(shared: &Arc<TransportState>) {
    if shared.has_stored_events.load(Ordering::Relaxed) == 0 {
        return;
    }
    let shared = shared.clone();
    tokio::spawn(async move {
        // One sender at a time is enough.
        if let Ok(_guard) = shared.sending_events.try_lock() {
            send_stored(&shared).await;
        }
    });
}

async fn send_stored(shared: &Arc<TransportState>) {
    let Some(mut queue) = shared.replica.list(PREFIX).await else {
        return;
    };
    queue.sort_by_key(|(_, json)| time_of(json));
    let count = queue.len();
    for (key, json) in queue {
        let Some(request) = request(&key, json) else {
            continue;
        };
        // Boxed, because sending may start this function again.
        let answer = Box::pin(shared.send_buffered(request)).await;
        if is_unavailable(&answer) {
            return;
        }
        // Refused events would be refused again, for example in a deleted namespace.
        shared
            .replica
            .update(move |rows| rows.remove(&key, Urgency::Now))
            .await;
        shared.has_stored_events.fetch_sub(1, Ordering::Relaxed);
    }
    shared.has_stored_events.store(0, Ordering::Relaxed);
    if count > 0 {
        tracing::info!(
            "sent {count} events to the cluster that were stored while no server answered"
        );
    }
}

fn request(key: &Key, json: Bytes) -> Option<Request<Body>> {
    let namespace = key.0.split('/').nth(1)?;
    Request::builder()
        .method(Method::POST)
        .uri(format!("/api/v1/namespaces/{namespace}/events"))
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json")
        .header(header::CONTENT_LENGTH, json.len())
        .body(Body::from(json))
        .ok()
}

async fn drop_oldest(shared: &Arc<TransportState>) {
    let Some(mut queue) = shared.replica.list(PREFIX).await else {
        return;
    };
    shared
        .has_stored_events
        .store(queue.len(), Ordering::Relaxed);
    if queue.len() < EVENTS_MAX {
        return;
    }
    queue.sort_by_key(|(_, json)| time_of(json));
    if let Some((oldest, _)) = queue.into_iter().next() {
        shared
            .replica
            .update(move |rows| rows.remove(&oldest, Urgency::NextFlush))
            .await;
        shared.has_stored_events.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn read_body(request: Request<Body>) -> Result<(http::request::Parts, Bytes), ClientError> {
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, EVENT_BYTES_MAX)
        .await
        .map_err(|cause| ClientError::Request(cause.to_string()))?;
    Ok((parts, body))
}

fn key(namespace: &str, body: &[u8]) -> Option<Key> {
    let event: Value = serde_json::from_slice(body).ok()?;
    let name = event.get("metadata")?.get("name")?.as_str()?;
    Some(Key(format!("{PREFIX}{namespace}/{name}")))
}

/// The time of its last occurrence. These texts sort chronologically.
fn time_of(json: &[u8]) -> String {
    let event: Value = serde_json::from_slice(json).unwrap_or_default();
    let time = event.get("lastTimestamp").and_then(Value::as_str);
    time.unwrap_or_default().to_owned()
}
