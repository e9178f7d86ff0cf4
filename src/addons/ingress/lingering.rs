//! Discards the rest of an upload that was answered early, whatever its size. The connection is unprotected meanwhile.

use crate::headers::is_grpc;
use axum::body::{Body, HttpBody};
use coracle_connections::{Connection, lingering};
use http::Request;

pub fn enable(request: &mut Request<Body>, connection: &Connection) {
    if request.body().is_end_stream() || is_grpc(request.headers()) {
        return;
    }

    // After the response, these bytes would count as the head of another request.
    let connection = connection.clone();
    lingering::enable(request, usize::MAX, move || connection.record_request());
}
