//! This node's part of the history. It has last lines of all namespaces, so it needs the same right as their logs: `nodes/proxy`.

use super::stats::answer;
use super::{HttpError, Server, query, value};
use ::http::{Response, Uri};
use axum::body::Body;
use axum::extract::State;
use coracle_history::query::NodeQuery;

/// `?query=` has a [`NodeQuery`] as JSON.
pub async fn read(State(server): State<Server>, uri: Uri) -> Result<Response<Body>, HttpError> {
    let query: NodeQuery =
        serde_json::from_str(value(&query(&uri), "query").unwrap_or_default())
            .map_err(|error| HttpError::bad_request(format!("invalid query: {error}")))?;

    let recorder = server.ctx.history.recorder.clone();
    let reading = coracle_containment::spawn_blocking(move || {
        // The record follows a step of the clock first.
        recorder.now();
        serde_json::to_string(&recorder.read(query)).map_err(|error| error.to_string())
    });
    let json = reading.await.map_err(|error| error.to_string()).flatten();
    Ok(answer(
        json.map_err(HttpError::internal)?,
        "application/json",
    ))
}
