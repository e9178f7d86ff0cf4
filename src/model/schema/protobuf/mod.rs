//! Decodes request bodies in Kubernetes' protobuf encoding (`application/vnd.kubernetes.protobuf`), which typed
//! client-go clients send.
//!
//! Returns the same JSON as Go's `encoding/json`, so that an object does not depend on its encoding. The
//! caller limits the size of the body; nesting and the number of values are limited here before anything is allocated,
//! and invalid input never panics. Unknown fields are skipped, as protobuf requires.
//!
//! There is no encoder: these clients also accept JSON responses.
//!
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#protobuf-encoding>

mod json_schema;
mod to_json;
mod wire;

use super::built_in;
use super::normalize::normalize;
use coracle_object::footprint::{Allow, TooLarge};
use serde_json::{Map, Value};
use to_json::Converter;
use wire::{Reader, WireValue};

/// Media type of protobuf bodies.
pub const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// The first bytes of every body.
const MAGIC: &[u8; 4] = b"k8s\0";

/// Why a body cannot be decoded.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DecodeErrorKind {
    #[error("the body does not start with Kubernetes' protobuf prefix \"k8s\\0\"")]
    NoMagic,
    #[error("truncated: {missing} bytes are missing")]
    Truncated { missing: u64 },
    #[error("varint longer than 64 bits")]
    Varint,
    #[error("invalid field number: must be between 1 and 2^29-1")]
    FieldNumber,
    #[error("unsupported wire type {0}")]
    WireType(u8),
    #[error("wrong wire type: expected a {expected}, got a {got}")]
    WrongType {
        expected: &'static str,
        got: &'static str,
    },
    #[error("invalid UTF-8")]
    NotText,
    #[error("invalid time: {0} seconds since 1970 is not between the years 1 and 9999")]
    NotATime(i64),
    #[error("invalid JSON")]
    NotJson,
    #[error("nested more than {max} levels deep")]
    TooDeep { max: usize },
    #[error("more than {max} values")]
    TooMany { max: usize },
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    #[error("content encoding {0:?} is not supported: send the object uncompressed")]
    Encoding(String),
    #[error(
        "content type {0:?} in the protobuf envelope is not supported: send protobuf, or plain JSON"
    )]
    ContentType(String),
    #[error("no protobuf schema for kind {kind:?} in version {api_version:?}: send JSON")]
    UnknownKind { api_version: String, kind: String },
}

/// A decoding error and the path of its field.
#[derive(Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// `spec.containers.image`; empty for the envelope.
    path: String,
    problem: DecodeErrorKind,
}

impl DecodeError {
    /// Prefixes the path with `field`.
    fn in_field(mut self, field: &str) -> DecodeError {
        self.path = if self.path.is_empty() {
            field.to_owned()
        } else {
            format!("{field}.{}", self.path)
        };
        self
    }
}

impl From<DecodeErrorKind> for DecodeError {
    fn from(problem: DecodeErrorKind) -> DecodeError {
        DecodeError {
            path: String::new(),
            problem,
        }
    }
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.path.is_empty() {
            write!(formatter, "{}: ", self.path)?;
        }
        self.problem.fmt(formatter)
    }
}

impl std::error::Error for DecodeError {}

/// Decodes `body`: the envelope `runtime.Unknown`, and the message of the type in its `typeMeta`.
pub fn decode(body: &[u8]) -> Result<Value, DecodeError> {
    decode_within(body, |_| true)
}

/// Like [`decode`], and fails if `allow` refuses the value's growth.
pub fn decode_within(body: &[u8], allow: Allow) -> Result<Value, DecodeError> {
    let envelope = body.strip_prefix(MAGIC).ok_or(DecodeErrorKind::NoMagic)?;
    let mut converter = Converter::new(allow);
    let mut object = Map::new();
    let mut raw: &[u8] = &[];
    let mut reader = Reader::new(envelope);
    while let Some((number, wire)) = reader.field()? {
        match number {
            1 => type_meta(bytes(wire)?, &mut object)
                .map_err(|problem| DecodeError::from(problem).in_field("typeMeta"))?,
            2 => raw = bytes(wire)?,
            3 => match text(wire)? {
                "" => {}
                other => return Err(DecodeErrorKind::Encoding(other.to_owned()).into()),
            },
            4 => match text(wire)? {
                "" | MEDIA_TYPE => {}
                other => return Err(DecodeErrorKind::ContentType(other.to_owned()).into()),
            },
            _ => {}
        }
    }
    let name = |field: &str| {
        object
            .get(field)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let (api_version, kind) = (name("apiVersion"), name("kind"));
    let found = built_in::kind(api_version, kind).ok_or_else(|| DecodeErrorKind::UnknownKind {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
    })?;
    converter.message(found, raw, &mut object)?;
    let mut object = Value::Object(object);
    // Go's encoder writes every field that is not a pointer, even if it is empty.
    normalize(found, &mut object);
    Ok(object)
}

/// Decodes `apiVersion` and `kind`.
fn type_meta(encoded: &[u8], object: &mut Map<String, Value>) -> Result<(), DecodeErrorKind> {
    let mut reader = Reader::new(encoded);
    while let Some((number, wire)) = reader.field()? {
        let name = match number {
            1 => "apiVersion",
            2 => "kind",
            _ => continue,
        };
        object.insert(name.to_owned(), text(wire)?.into());
    }
    Ok(())
}

fn bytes(wire: WireValue<'_>) -> Result<&[u8], DecodeErrorKind> {
    match wire {
        WireValue::Bytes(bytes) => Ok(bytes),
        other => Err(DecodeErrorKind::WrongType {
            expected: "length-delimited value",
            got: other.name(),
        }),
    }
}

fn text(wire: WireValue<'_>) -> Result<&str, DecodeErrorKind> {
    std::str::from_utf8(bytes(wire)?).map_err(|_| DecodeErrorKind::NotText)
}

#[cfg(test)]
mod tests;
