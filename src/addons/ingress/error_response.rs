//! The ingress' own errors, as plain text or as a gRPC status.

use super::backend_tls::SettingsError;
use super::endpoints::Unavailable;
use super::external::ExternalError;
use super::upstream::{EndpointError, UploadError};
use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const GRPC_ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// Why a request got no complete response from a backend. Shown to HTTP clients.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error(transparent)]
    External(#[from] ExternalError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error("cannot set up TLS to the backend: {0}")]
    TlsSettings(#[from] Arc<SettingsError>),
    #[error("endpoint {address}: {error}")]
    Endpoint {
        address: SocketAddr,
        error: EndpointError,
    },
    #[error("the backend has not answered within the route's timeout of {0:?}")]
    Deadline(Duration),
    #[error("the request's host or path is not valid")]
    InvalidTarget,
}

impl ForwardError {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::External(ExternalError::Loop | ExternalError::TooManyHops) => {
                StatusCode::LOOP_DETECTED
            }
            Self::Upload(UploadError::TooLarge(_) | UploadError::BufferFull) => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            Self::Upload(UploadError::Disk(_)) => StatusCode::INSUFFICIENT_STORAGE,
            Self::Upload(UploadError::Stalled) => StatusCode::REQUEST_TIMEOUT,
            Self::Upload(UploadError::Broken) | Self::InvalidTarget => StatusCode::BAD_REQUEST,
            Self::Deadline(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::Endpoint { error, .. } if error.is_timeout() => StatusCode::GATEWAY_TIMEOUT,
            Self::Endpoint { .. } | Self::External(_) | Self::TlsSettings(_) => {
                StatusCode::BAD_GATEWAY
            }
        }
    }
}

/// Marks a response as the ingress' own.
#[derive(Clone)]
struct Reason(String);

pub fn error_response(status: StatusCode, why: impl Display) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{status}: {why}\n")));
    *response.status_mut() = status;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, text);
    response.extensions_mut().insert(Reason(why.to_string()));
    response
}

/// Turns an [`error_response`] into gRPC's "Trailers-Only" response, because gRPC clients show no body.
pub fn translate_to_grpc(response: &mut Response<Body>) {
    let Some(Reason(why)) = response.extensions().get() else {
        return;
    };
    let mut headers = grpc_status(response.status(), why);
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/grpc"),
    );
    *response = Response::default();
    *response.headers_mut() = headers;
}

pub fn grpc_status(status: StatusCode, why: &str) -> HeaderMap {
    let code: u16 = match status.as_u16() {
        408 | 504 => 4,  // DEADLINE_EXCEEDED
        403 => 7,        // PERMISSION_DENIED
        413 | 429 => 8,  // RESOURCE_EXHAUSTED
        404 => 12,       // UNIMPLEMENTED
        502 | 503 => 14, // UNAVAILABLE
        401 => 16,       // UNAUTHENTICATED
        _ => 13,         // INTERNAL
    };

    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", code.into());
    if let Ok(message) = utf8_percent_encode(why, GRPC_ESCAPED)
        .to_string()
        .try_into()
    {
        headers.insert("grpc-message", message);
    }
    headers
}
