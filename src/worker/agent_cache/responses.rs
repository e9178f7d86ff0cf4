//! API responses made from the replica.

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use coracle_store::Key;
use http::{Response, StatusCode, header};
use serde_json::json;

pub fn object(code: u16, json: impl Into<Body>) -> Response<Body> {
    let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (
        status,
        [(header::CONTENT_TYPE, "application/json")],
        json.into(),
    )
        .into_response()
}

/// A list response from stored objects.
pub fn list(version: &str, objects: impl Iterator<Item = Bytes>) -> Response<Body> {
    let head =
        json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": version}});
    let mut text = head.to_string().into_bytes();
    text.pop();
    text.extend_from_slice(b",\"items\":[");
    for (number, json) in objects.enumerate() {
        if number > 0 {
            text.push(b',');
        }
        text.extend_from_slice(&json);
    }
    text.extend_from_slice(b"]}");
    object(200, text)
}

pub fn refused(code: u16, reason: &str, message: &str) -> Response<Body> {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": message, "reason": reason, "code": code,
    });
    object(code, status.to_string())
}

pub fn not_found(key: &Key) -> Response<Body> {
    let mut parts = key.0.split('/');
    let (plural, name) = (parts.next().unwrap_or_default(), parts.next_back());
    let message = format!("{plural} {:?} not found", name.unwrap_or_default());
    refused(404, "NotFound", &message)
}

/// Makes the client list again before it watches.
pub fn expired() -> Response<Body> {
    let message =
        "the list came from this node's replica; servers are available again, list from them";
    refused(410, "Expired", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lists_are_json() {
        let objects = ["{\"a\":1}", "{}"].map(|text| Bytes::from_static(text.as_bytes()));
        for (count, objects) in [(2, objects.to_vec()), (0, Vec::new())] {
            let list = coracle_client::read_value(list("0", objects.into_iter())).await;
            let list = list.unwrap();
            assert_eq!(list["items"].as_array().unwrap().len(), count);
            assert_eq!(list["metadata"]["resourceVersion"], "0");
        }
    }
}
