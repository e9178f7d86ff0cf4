//! Changes of a channel that add no release: shares, withdrawals, keys, and the removal of unused files.

use super::error::{PublishError, at};
use super::{Catalog, Publisher};
use crate::channel::{PLACES, Release, parse_hex};
use crate::index::{KEY_CHANGES_MAX, KeyChange};
use crate::{Blob, PublicKey, Purpose, SigningKey, files};
use std::fs;
use std::io::Write;

#[derive(Debug, Default)]
pub struct Pruned {
    pub files: usize,
    pub bytes: u64,
}

impl Publisher {
    pub(super) fn catalog(&self) -> Result<Catalog, PublishError> {
        Ok(Catalog {
            channel: self.channel.clone(),
            unlisted: self.read_unlisted()?,
            needed: self.needed_by_hub.clone().unwrap_or_default(),
        })
    }

    pub(super) fn set_catalog(&mut self, catalog: Catalog) -> Result<(), PublishError> {
        self.channel = catalog.channel;
        self.channel.unlisted = None;
        if !catalog.unlisted.is_empty() && self.needed_by_hub.is_none() {
            let bytes = serde_json::to_vec(&catalog.unlisted)?;
            let blob = files::store(&self.blobs, |file| file.write_all(&bytes));
            self.channel.unlisted = Some(blob.map_err(at(&self.blobs))?);
        }
        Ok(())
    }

    fn read_unlisted(&self) -> Result<Vec<Release>, PublishError> {
        let Some(blob) = &self.channel.unlisted else {
            return Ok(Vec::new());
        };

        let path = self.blobs.join(blob.name());
        match fs::read(&path) {
            Ok(bytes) if Blob::of(&bytes) == *blob => Ok(serde_json::from_slice(&bytes)?),
            Ok(_) => Err(PublishError::DamagedBlob(path)),
            // A copy from a registry has neither this file nor those releases.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(at(&path)(error)),
        }
    }

    /// Changes the share of the newest release, and returns its number and its former share.
    pub fn set_share(mut self, share: u8) -> Result<(u64, u8), PublishError> {
        let newest = self
            .channel
            .releases
            .last_mut()
            .ok_or(PublishError::NoRelease)?;
        let former = std::mem::replace(&mut newest.share, share);
        let number = newest.number;

        let mut withdrawn = self.channel.withdrawn.iter();
        if share < PLACES.end && withdrawn.any(|withdrawal| withdrawal.number > number) {
            return Err(PublishError::Replaced(number));
        }

        self.commit()?;
        Ok((number, former))
    }

    /// Returns the number of the newest remaining release for all sites.
    pub fn withdraw(mut self, number: u64) -> Result<Option<u64>, PublishError> {
        let mut catalog = self.catalog()?;
        catalog.withdraw(number)?;
        self.set_catalog(catalog)?;
        self.commit()?;

        let for_all = self.channel.release_for(PLACES.end - 1);
        Ok(for_all.map(|release| release.number))
    }

    /// Removes the files that no release uses. With `keep`, it first drops older releases that no site needs.
    pub fn prune(mut self, keep: Option<usize>) -> Result<Pruned, PublishError> {
        self.channel.unlisted = None;
        if let Some(count) = keep {
            let mut catalog = self.catalog()?;
            catalog.relist(count.max(1));
            self.channel = catalog.channel;
        }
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
