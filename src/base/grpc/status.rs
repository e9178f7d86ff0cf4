//! The result of a call: <https://github.com/grpc/grpc/blob/master/doc/statuscodes.md>

use http::{HeaderMap, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

const CODE_HEADER: &str = "grpc-status";
const MESSAGE_HEADER: &str = "grpc-message";
const MESSAGE_ESCAPES: &AsciiSet = &CONTROLS.add(b'%');
/// Maximum length of a message that is passed on. It ends up in events and statuses, which have limits of their own.
const MESSAGE_CHARS_MAX: usize = 2048;

/// A code, with its standard number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

const CODES: [Code; 17] = [
    Code::Ok,
    Code::Canceled,
    Code::Unknown,
    Code::InvalidArgument,
    Code::DeadlineExceeded,
    Code::NotFound,
    Code::AlreadyExists,
    Code::PermissionDenied,
    Code::ResourceExhausted,
    Code::FailedPrecondition,
    Code::Aborted,
    Code::OutOfRange,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
    Code::Unauthenticated,
];

/// Why a call failed. Displayed like Go's errors, which appear in Kubernetes' events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub code: Code,
    pub message: String,
}

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Status { code, message } = self;
        write!(f, "rpc error: code = {code:?} desc = {message}")
    }
}

impl std::error::Error for Status {}

impl Status {
    pub fn new(code: Code, message: impl Into<String>) -> Status {
        let message = message.into();
        Status { code, message }
    }

    /// The connection failed.
    pub(crate) fn unavailable(error: &dyn std::error::Error) -> Status {
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Status::new(Code::Unavailable, cause.to_string())
    }

    /// Reads trailers, or the headers of a response without a message. `None` if they have no status.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Status> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let number: usize = text(CODE_HEADER)?.parse().ok()?;
        let message = percent_decode_str(text(MESSAGE_HEADER).unwrap_or_default())
            .decode_utf8_lossy()
            .chars()
            .take(MESSAGE_CHARS_MAX)
            .collect::<String>();
        let code = CODES.get(number).copied().unwrap_or(Code::Unknown);
        Some(Status { code, message })
    }

    /// The status of a response that does not come from a gRPC server:
    /// <https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md>
    pub(crate) fn from_http(status: StatusCode) -> Status {
        let code = match status.as_u16() {
            200 | 400 => Code::Internal,
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            404 => Code::Unimplemented,
            429 | 502..=504 => Code::Unavailable,
            _ => Code::Unknown,
        };
        Status::new(
            code,
            format!("the response has no status, only HTTP {status}"),
        )
    }

    pub(crate) fn to_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(CODE_HEADER, HeaderValue::from(self.code as u16));
        let message = utf8_percent_encode(&self.message, MESSAGE_ESCAPES).to_string();
        if let Ok(message) = HeaderValue::from_str(&message)
            && !message.is_empty()
        {
            headers.insert(MESSAGE_HEADER, message);
        }
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_their_numbers() {
        for (number, code) in CODES.into_iter().enumerate() {
            assert_eq!(code as usize, number);
        }
    }

    #[test]
    fn statuses_survive_headers() {
        for message in ["", "plain", "100 % für\nalle"] {
            let status = Status::new(Code::NotFound, message);
            assert_eq!(Status::from_headers(&status.to_headers()), Some(status));
        }
        assert_eq!(Status::from_headers(&HeaderMap::new()), None);
    }
}
