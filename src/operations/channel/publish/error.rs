//! Why a channel was not changed.

use super::Leak;
use crate::PublicKey;
use crate::channel::NoObjects;
use crate::index::IndexError;
use crate::sealing::SealError;
use crate::values::ValueError;
use coracle_binary::ReadError;
use coracle_oci::ImageError;
use coracle_records::skew::OLDEST_PEER;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    #[error("{path}: {cause}")]
    File { path: PathBuf, cause: io::Error },
    #[error("{0} has no channel; `coracle release build` creates one")]
    NoChannel(PathBuf),
    #[error("{path}: {cause}")]
    Index { path: PathBuf, cause: IndexError },
    #[error("another command is changing {0}; wait for it")]
    Busy(PathBuf),
    #[error(
        "another key has signed {0}; to replace a key, see `coracle release change-key --help`"
    )]
    OtherKey(PathBuf),
    #[error("the key {0} was revoked, and cannot be used again")]
    Revoked(PublicKey),
    #[error("the key {0} signs this channel; choose another one")]
    SameKey(PublicKey),
    #[error("the channel has reached its limit of {0}")]
    Limit(&'static str),
    #[error("{0} is missing or damaged; restore it from a copy of the channel")]
    DamagedBlob(PathBuf),
    #[error("the channel has no release")]
    NoRelease,
    #[error("the channel does not offer release {0}; see `coracle release list`")]
    UnknownRelease(u64),
    #[error(
        "a later release has ended the rollout of release {0}; give it the share 100, or build it again"
    )]
    Replaced(u64),
    #[error("the channel has no site {0}; add it with `coracle release site add`")]
    UnknownSite(String),
    #[error(
        "the site {0} has this name or key already; to replace it, use `coracle release site remove` first"
    )]
    SiteExists(String),
    #[error("the site has no value or secret {0}")]
    UnknownValue(String),
    #[error("{0:?} is no name for a value; use letters, digits and _")]
    InvalidName(String),
    #[error("{0} is declared twice")]
    DeclaredTwice(String),
    #[error(
        "{0} is a secret, and anybody could read it as a value; use `coracle release site seal`"
    )]
    SecretInClear(String),
    #[error("{0} is a secret, and sites refuse it as a value; choose another name")]
    SecretAsValue(String),
    #[error("{0} has more than 64 KiB")]
    ValueTooLarge(String),
    #[error("the secret {0} is empty")]
    EmptySecret(String),
    #[error("{0:?} is no version such as 1.2.3")]
    InvalidVersion(String),
    #[error("{0} is older than --min-version, or than {OLDEST_PEER}")]
    BinaryTooOld(PathBuf),
    #[error("{0:#}")]
    Manifests(anyhow::Error),
    #[error("sites would refuse this release, whose objects count as one file: {0:#}")]
    TooLarge(anyhow::Error),
    #[error(
        "{0}: the images and claims of a chart are unknown; put the output of `helm template` into the folder"
    )]
    Chart(String),
    #[error("{0}: going back could delete its claims; set its retention policy to Retain")]
    DeletesClaims(String),
    #[error("{0} is defined twice, with different content")]
    Duplicate(String),
    #[error(
        "{object}: the image {image} may change; add its archive with --image, or name it by its digest. The archives have: {archived}"
    )]
    UnsignedImage {
        object: String,
        image: String,
        archived: String,
    },
    #[error("{what}: {cause}")]
    Image {
        what: String,
        cause: Box<ImageError>,
    },
    #[error("{0} has an image without a name and tag; write --image NAME:TAG={0}")]
    UnnamedImage(PathBuf),
    #[error("{path} is damaged: the layer {diff_id} has other content; save the image again")]
    DamagedLayer { path: PathBuf, diff_id: String },
    #[error("the archives have two different images {name} for {architecture}")]
    AmbiguousImage { name: String, architecture: String },
    #[error("{}\nNothing was published. If this is intended, add --force.", .0.join("\n"))]
    Checks(Vec<String>),
    #[error("{}\nNothing was published.", .0.iter().map(Leak::to_string).collect::<Vec<_>>().join("\n"))]
    Leaks(Vec<Leak>),
    #[error(
        "{0} gets each site's value, but a Compose file needs it when the release is built; use two variables"
    )]
    NeededEarly(String),
    #[error(transparent)]
    Losses(anyhow::Error),
    #[error(transparent)]
    Binary(#[from] ReadError),
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error(transparent)]
    NoObjects(#[from] NoObjects),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Adds the path to an I/O error.
pub fn at(path: &Path) -> impl Fn(io::Error) -> PublishError {
    |cause| PublishError::File {
        path: path.to_owned(),
        cause,
    }
}
