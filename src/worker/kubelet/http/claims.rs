//! Lets a person accept the loss of a local claim's data, for `coracle volume accept-damage`.
//!
//! It is a request and no annotation, because a restored snapshot would bring that back, and accept the next loss.

use super::{HttpError, Server};
use axum::extract::{Path, State};
use serde_json::json;

pub async fn accept_loss(
    State(server): State<Server>,
    Path(volume): Path<String>,
) -> Result<String, HttpError> {
    let ctx = &server.ctx;
    let accepted = ctx.local_volumes.accept_loss(ctx, &volume).await;
    let was_lost = accepted.map_err(|error| HttpError::internal(error.to_string()))?;
    Ok(json!({"wasLost": was_lost}).to_string())
}
