//! The messages of a channel stream: one request, one answer, and after [`Answer::File`] the file's bytes.

use coracle_channel::Blob;
use coracle_channel::target::Allowance;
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
    Offer {
        index: Blob,
        allowance: Allowance,
        /// The indexes of allowed releases that `index` no longer lists.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        earlier: Vec<Blob>,
    },
    File,
    Validator(String),
    Unavailable(Unavailable),
}

/// From another server of the hub. The answer is the text of a failure, or null.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum PeerRequest {
    /// The file's bytes follow the answer.
    Read(Blob),
    /// Store the files of a push before it is committed.
    Store { index: Blob, parent: Option<Blob> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub enum Unavailable {
    #[error("the hub has no release yet; publish one with `coracle release push`")]
    NotConfigured,
    #[error("the hub lacks a file of the channel; see `coracle status` at the hub")]
    NoFile,
    #[error("the hub has no channel to offer; see `coracle status` at the hub")]
    #[serde(other)]
    NoChannel,
}
