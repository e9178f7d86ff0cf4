//! Names the one release that a site should run: the candidate if its turn has come, and otherwise the stable one.

use crate::channel::Channel;
use serde::{Deserialize, Serialize};

/// The share that includes every site.
pub const ALL_SITES: u8 = 100;

/// The candidate, and then the stable release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance(pub Vec<Allowed>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    pub serial: u64,
    /// The lower of this and the signed share counts.
    pub share: u8,
}

impl Allowance {
    /// `stable` is a serial.
    pub fn new(stable: Option<u64>, candidate: Option<Allowed>) -> Allowance {
        let candidate = candidate.filter(|candidate| candidate.share > 0);
        let stable = stable.map(|serial| Allowed {
            serial,
            share: ALL_SITES,
        });
        Allowance(candidate.into_iter().chain(stable).collect())
    }

    /// Without a hub, the signed shares decide. A release that has had a successor is never the candidate again.
    pub fn of(channel: &Channel) -> Allowance {
        let stable = channel
            .releases
            .iter()
            .rfind(|release| release.share >= ALL_SITES);
        let candidate = channel.releases.last().filter(|newest| {
            newest.share < ALL_SITES
                && channel
                    .withdrawn
                    .iter()
                    .all(|other| other.serial < newest.serial)
        });

        Allowance::new(
            stable.map(|release| release.serial),
            candidate.map(|release| Allowed {
                serial: release.serial,
                share: release.share,
            }),
        )
    }

    /// Returns the serial of a site's target. `min_share` is its `--release-wave`.
    pub fn target(&self, min_share: u8) -> Option<u64> {
        let allowed = self.0.iter().find(|allowed| min_share <= allowed.share);
        allowed.map(|allowed| allowed.serial)
    }
}
