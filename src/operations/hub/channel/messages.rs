//! The messages of a channel stream: one request, one answer, and after [`Answer::File`] the file's bytes.

use coracle_releases::Blob;
use coracle_releases::hub::Allowance;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// The hub waits as long as its answer would be `unless`.
    Offer {
        unless: Option<Answer>,
    },
    File(FileRequest),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRequest {
    pub blob: Blob,
    /// `None` asks only for the validator.
    pub from: Option<u64>,
    /// Set by the server that passes the request on. It is not passed on again.
    pub forwarded: Option<Quality>,
}

/// Which copy of the channel a server may answer from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Quality {
    /// Its last check has passed.
    Complete,
    /// It was complete once. The directory may be in the middle of an update.
    Any,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    Offer { index: Blob, allowance: Allowance },
    File,
    Validator(String),
    Unavailable(Unavailable),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub enum Unavailable {
    #[error("the hub has no --hub-channel")]
    NotConfigured,
    #[error("the hub lacks a file of the channel; see `coracle status` at the hub")]
    NoFile,
    #[error("the hub has no channel to offer; see `coracle status` at the hub")]
    #[serde(other)]
    NoChannel,
}
