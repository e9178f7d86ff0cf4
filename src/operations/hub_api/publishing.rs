//! The paths and bodies of the hub's API for publishers.

use coracle_channel::Blob;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// GET returns the [`Head`], and PUT takes a [`Commit`].
pub const CHANNEL: &str = "/coracle/channel";
/// POST takes a list of files, and returns those that must be uploaded.
pub const MISSING: &str = "/coracle/channel/missing";
/// GET and PUT, followed by `SHA256/BYTES`.
pub const FILES: &str = "/coracle/channel/files/";
pub const PAUSE: &str = "/coracle/channel/pause";
pub const RESUME: &str = "/coracle/channel/resume";

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Head {
    /// `None`: the hub has no channel yet.
    pub index: Option<Blob>,
    pub serial: u64,
    /// The serials of the releases that must stay listed.
    pub needed: BTreeSet<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Commit {
    pub index: Blob,
    /// The index that the publisher has read.
    pub parent: Option<Blob>,
}

pub const PUBLISHER_ROLE: &str = "coracle:release-publisher";
