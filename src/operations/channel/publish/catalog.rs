//! Decides which releases a channel lists. No I/O.

use super::PublishError;
use crate::channel::{Channel, PLACES, Release, Withdrawal};
use std::collections::BTreeSet;

/// Sites download the list at each visit, so it stays short.
const RELEASES_LISTED: usize = 5;
/// So many older ones can return to the list.
const UNLISTED_MAX: usize = 100;
/// A site that runs an even older withdrawn release moves on to a newer one anyway.
const WITHDRAWALS_KEPT: usize = 100;

#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub channel: Channel,
    /// Older releases, the oldest first. They return to the list when newer ones are withdrawn.
    pub unlisted: Vec<Release>,
    /// The serials of the releases that a hub needs. They stay listed.
    pub needed: BTreeSet<u64>,
}

impl Catalog {
    pub fn next_number(&self) -> u64 {
        let Channel {
            releases,
            withdrawn,
            ..
        } = &self.channel;
        let listed = releases.iter().map(|release| release.number);
        let withdrawn = withdrawn.iter().map(|withdrawal| withdrawal.number);
        listed.chain(withdrawn).max().unwrap_or(0) + 1
    }

    /// The release gets the next number, the channel's serial, and the last binaries if it has none.
    pub fn add(&mut self, mut release: Release) {
        release.number = self.next_number();
        release.serial = self.channel.serial;

        if release.binaries().is_empty() {
            let earlier = self.channel.releases.iter().map(Release::binaries);
            let last = earlier.rev().find(|files| !files.is_empty());
            release.files.extend(last.into_iter().flatten().cloned());
        }

        self.channel.releases.push(release);
        self.relist(RELEASES_LISTED);
    }

    pub fn withdraw(&mut self, number: u64) -> Result<(), PublishError> {
        let mut all = self.channel.releases.iter().chain(&self.unlisted);
        let release = all.find(|release| release.number == number);
        let serial = release.ok_or(PublishError::UnknownRelease(number))?.serial;
        for releases in [&mut self.channel.releases, &mut self.unlisted] {
            releases.retain(|release| release.serial != serial);
        }

        let withdrawn = &mut self.channel.withdrawn;
        withdrawn.push(Withdrawal { number, serial });
        withdrawn.sort_by_key(|withdrawal| withdrawal.number);
        withdrawn.drain(..withdrawn.len().saturating_sub(WITHDRAWALS_KEPT));
        self.relist(RELEASES_LISTED);
        Ok(())
    }

    /// Lists the newest `count` releases, and those that any site needs: to run, to go back to, or for its upgrade.
    pub(super) fn relist(&mut self, count: usize) {
        let channel = &mut self.channel;
        channel.releases.append(&mut self.unlisted);
        channel.releases.sort_by_key(|release| release.serial);

        let mut kept: Vec<_> = channel.releases.iter().rev().take(count).collect();
        for place in PLACES {
            let offered = || channel.offered_to(place);
            kept.extend(offered().take(count.clamp(1, 2)));
            kept.extend(offered().find(|release| !release.binaries().is_empty()));
        }
        let mut serials = self.needed.clone();
        serials.extend(kept.iter().map(|release| release.serial));

        (channel.releases, self.unlisted) = std::mem::take(&mut channel.releases)
            .into_iter()
            .partition(|release| serials.contains(&release.serial));
        self.unlisted
            .drain(..self.unlisted.len().saturating_sub(UNLISTED_MAX));
    }
}
