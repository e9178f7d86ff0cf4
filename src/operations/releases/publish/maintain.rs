//! Changes of a channel that add no release: shares, withdrawals, keys, and the removal of unused files.

use super::error::{PublishError, at};
use super::{Publisher, legacy};
use crate::channel::{Blob, Channel, PLACES, Release, Withdrawal, parse_hex};
use crate::files;
use crate::index::{KEY_CHANGES_MAX, KeyChange, LegacyIndex};
use crate::keys::{PublicKey, Purpose, SigningKey};
use std::collections::BTreeSet;
use std::fs;
use std::io::Write;

/// Sites download the list at each visit, so it stays short.
const RELEASES_LISTED: usize = 5;
/// So many older ones can return to the list.
const UNLISTED_MAX: usize = 100;
/// A site that runs an even older withdrawn release moves on to a newer one anyway.
const WITHDRAWALS_KEPT: usize = 100;

#[derive(Debug, Default)]
pub struct Pruned {
    pub files: usize,
    pub bytes: u64,
}

/// Keeps the newest `count` releases, and those that any site needs: to run, to go back to, or for its upgrade.
fn retain_releases(channel: &mut Channel, count: usize) {
    let mut needed: Vec<_> = channel.releases.iter().rev().take(count).collect();
    for place in PLACES {
        let offered = || channel.offered_to(place);
        needed.extend(offered().take(count.clamp(1, 2)));
        needed.extend(offered().find(|release| legacy::is_understood(release)));
        needed.extend(offered().find(|release| !release.binaries().is_empty()));
    }

    let serials: BTreeSet<u64> = needed.iter().map(|release| release.serial).collect();
    channel
        .releases
        .retain(|release| serials.contains(&release.serial));
}

impl Publisher {
    /// Shortens or refills the list, so that the withdrawal of many bad releases brings back the last good one.
    pub(super) fn relist(&mut self) -> Result<(), PublishError> {
        let mut others = self.take_unlisted()?;
        others.append(&mut self.channel.releases);
        others.sort_by_key(|release| release.serial);
        self.channel.releases.clone_from(&others);
        retain_releases(&mut self.channel, RELEASES_LISTED);

        others.retain(|release| !self.channel.releases.contains(release));
        others.drain(..others.len().saturating_sub(UNLISTED_MAX));
        if !others.is_empty() {
            let bytes = serde_json::to_vec(&others)?;
            let blob = files::store(&self.blobs, |file| file.write_all(&bytes));
            self.channel.unlisted = Some(blob.map_err(at(&self.blobs))?);
        }
        Ok(())
    }

    fn take_unlisted(&mut self) -> Result<Vec<Release>, PublishError> {
        let Some(blob) = self.channel.unlisted.take() else {
            return Ok(Vec::new());
        };

        let path = self.blobs.join(blob.name());
        match fs::read(&path) {
            Ok(bytes) if Blob::of(&bytes) == blob => Ok(serde_json::from_slice(&bytes)?),
            Ok(_) => Err(PublishError::DamagedBlob(path)),
            // A copy from a registry has neither this file nor those releases.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(at(&path)(error)),
        }
    }

    /// Changes the share of the newest release, and returns its number.
    pub fn set_share(mut self, share: u8) -> Result<u64, PublishError> {
        let newest = self
            .channel
            .releases
            .last_mut()
            .ok_or(PublishError::NoRelease)?;
        newest.share = share;
        let number = newest.number;

        self.commit()?;
        Ok(number)
    }

    /// Returns the numbers of the releases that its sites take instead.
    pub fn withdraw(mut self, number: u64) -> Result<BTreeSet<u64>, PublishError> {
        // An unlisted release would return with the withdrawal of a newer one.
        let unlisted = self.take_unlisted()?;
        let channel = &mut self.channel;
        channel.releases.extend(unlisted);

        let position = channel
            .releases
            .iter()
            .position(|release| release.number == number);
        let release = channel
            .releases
            .remove(position.ok_or(PublishError::UnknownRelease(number))?);
        channel.withdrawn.push(Withdrawal {
            number,
            serial: release.serial,
        });
        channel
            .withdrawn
            .sort_by_key(|withdrawal| withdrawal.number);
        channel
            .withdrawn
            .drain(..channel.withdrawn.len().saturating_sub(WITHDRAWALS_KEPT));
        self.relist()?;
        self.commit()?;

        let instead = (0..release.share.max(1)).filter_map(|place| self.channel.release_for(place));
        Ok(instead.map(|release| release.number).collect())
    }

    /// Removes the files that no release uses. With `keep`, it first drops older releases that no site needs.
    pub fn prune(mut self, keep: Option<usize>) -> Result<Pruned, PublishError> {
        if let Some(count) = keep {
            retain_releases(&mut self.channel, count.max(1));
        }
        self.channel.unlisted = None;
        let used = self.commit()?;

        let mut pruned = Pruned::default();
        for entry in fs::read_dir(&self.blobs).map_err(at(&self.blobs))? {
            let entry = entry.map_err(at(&self.blobs))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if parse_hex(&name).is_some() && !used.contains(&name) {
                let path = entry.path();
                pruned.files += 1;
                pruned.bytes += entry.metadata().map_err(at(&path))?.len();
                fs::remove_file(&path).map_err(at(&path))?;
            }
        }
        Ok(pruned)
    }

    /// Makes the sites trust a spare key too.
    pub fn add_key(mut self, spare: PublicKey) -> Result<(), PublishError> {
        if spare == self.key.public() {
            return Err(PublishError::SameKey(spare));
        }
        self.state_keys(spare, None)?;
        self.commit().map(drop)
    }

    /// Revokes a spare key, or the lost key from which this one takes over.
    pub fn revoke_key(mut self, revoked: PublicKey) -> Result<(), PublishError> {
        self.state_keys(self.key.public(), Some(revoked))?;
        self.commit().map(drop)
    }

    /// Replaces the signing key.
    pub fn change_key(mut self, new_key: SigningKey) -> Result<(), PublishError> {
        self.state_keys(new_key.public(), Some(self.key.public()))?;

        // A legacy site cannot follow the change. If the old key's view upgrades it, it follows afterwards.
        let view = self.legacy_view()?;
        let offers = serde_json::from_str::<LegacyIndex>(&view.text)?.releases;
        if !offers.is_empty() && offers.iter().all(|offer| !offer.binaries().is_empty()) {
            self.channel.frozen_view = Some(Blob::of(view.text.as_bytes()));
            self.view = Some(view);
        }

        self.key = new_key;
        self.commit().map(drop)
    }

    /// Adds a statement with all keys that are trusted from now on.
    fn state_keys(
        &mut self,
        added: PublicKey,
        revoked: Option<PublicKey>,
    ) -> Result<(), PublishError> {
        if self.channel.key_changes.len() >= KEY_CHANGES_MAX {
            return Err(PublishError::Limit("100 key changes"));
        }
        if revoked == Some(added) {
            return Err(PublishError::SameKey(added));
        }

        let mut keys = self.keys()?;
        for key in [self.key.public(), added] {
            if keys.revoked.contains(&key) {
                return Err(PublishError::Revoked(key));
            }
            if !keys.trusted.contains(&key) {
                keys.trusted.push(key);
            }
        }
        keys.trusted.retain(|key| Some(*key) != revoked);

        let change = KeyChange {
            trust: keys.trusted,
            revoke: revoked.into_iter().collect(),
        };
        self.channel
            .key_changes
            .push(self.key.sign(Purpose::KeyChange, &change)?);
        Ok(())
    }
}
