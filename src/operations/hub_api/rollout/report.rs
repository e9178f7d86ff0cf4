//! The part of a site's report that is about releases.

use coracle_diagnosis::cluster::release::{DelayKind, ReleaseStatus};
use serde::{Deserialize, Serialize};

/// Numbers begin again when a channel is rebuilt, so only the serial identifies a release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseId {
    pub number: u64,
    pub serial: u64,
}

/// It has no text, so it needs no bounds. The cause of a rollback is among the site's problems.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReleaseReport {
    /// False for a site with a channel of its own.
    pub follows_hub: bool,
    /// The site's `--release-wave`: it takes the releases with at least this share.
    pub min_share: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running: Option<ReleaseId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trying: Option<ReleaseId>,
    /// It was rolled back, or has failed the site's checks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<ReleaseId>,
    /// A release's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pinned: Option<u64>,
    /// Only `Held`, `Refused` or `Blocked`. The other kinds come and go too often to be stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<DelayKind>,
    /// The nodes do not have the binary of the running release yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_upgrading: bool,
    /// None of the site's keys has signed the hub's channel.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses_channel: bool,
}

impl From<&ReleaseStatus> for ReleaseReport {
    fn from(status: &ReleaseStatus) -> ReleaseReport {
        let hub = status.hub.unwrap_or_default();
        let id = |number: Option<u64>, serial| number.map(|number| ReleaseId { number, serial });
        let undone = status.undone.as_ref().map(|undone| undone.number);
        let delay = status.delay.as_ref().map(|delay| delay.kind);

        ReleaseReport {
            follows_hub: status.hub.is_some(),
            min_share: status.wave,
            running: id(status.running, hub.running_serial),
            trying: id(status.trying, hub.trying_serial),
            undone: id(undone, hub.undone_serial),
            pinned: status.pinned,
            delay: delay.filter(|kind| !matches!(kind, DelayKind::Working | DelayKind::Unreadable)),
            is_upgrading: hub.is_upgrading,
            refuses_channel: status.refuses_hub_channel(),
        }
    }
}
