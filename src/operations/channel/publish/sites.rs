//! The table of sites, with their values and sealed secrets.
//!
//! Each release has its own copy, so a changed value goes through a trial, and going back restores the old one.

use super::encode::read_json;
use super::{PublishError, Publisher};
use crate::SitePublicKey;
use crate::channel::{File, Role};
use crate::values::{Declaration, SiteEntry, SiteTable, is_name};
use std::collections::BTreeMap;
use std::path::Path;

pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// Each site holds the table in memory while it renders a release.
const TABLE_BYTES_MAX: usize = 8 << 20;

pub enum SiteChange {
    Add(SitePublicKey),
    /// For a replaced board. The values stay, and the secrets must be sealed again.
    ReplaceKey(SitePublicKey),
    Set(BTreeMap<String, String>),
    Seal {
        name: String,
        secret: Vec<u8>,
    },
    Unset(Vec<String>),
    Remove,
}

pub(super) fn read_table(blobs: &Path, file: Option<&File>) -> Result<SiteTable, PublishError> {
    file.map_or_else(|| Ok(SiteTable::new()), |file| read_json(blobs, file))
}

pub(super) fn check_value(name: &str, value: &[u8]) -> Result<(), PublishError> {
    if !is_name(name) {
        return Err(PublishError::InvalidName(name.to_owned()));
    }
    if value.len() > VALUE_BYTES_MAX {
        return Err(PublishError::ValueTooLarge(name.to_owned()));
    }
    Ok(())
}

/// The declared names that the site has no value for.
pub fn missing(entry: &SiteEntry, declarations: &[Declaration]) -> Vec<String> {
    let required = declarations
        .iter()
        .filter(|declaration| declaration.default.is_none());
    required
        .filter(|declaration| entry.get(declaration).is_none())
        .map(|declaration| declaration.name.clone())
        .collect()
}

fn apply(table: &mut SiteTable, site: &str, change: SiteChange) -> Result<(), PublishError> {
    if let SiteChange::Add(key) = &change {
        let key = key.to_string();
        // The same name with the same key is no conflict.
        if let Some((_, other)) = table
            .iter()
            .find(|(other, entry)| (**other == key) != (entry.name == site))
        {
            return Err(PublishError::SiteExists(other.name.clone()));
        }
        site.clone_into(&mut table.entry(key).or_default().name);
    }

    let found = table.iter_mut().find(|(_, entry)| entry.name == site);
    let (key, entry) = found.ok_or_else(|| PublishError::UnknownSite(site.to_owned()))?;
    match change {
        SiteChange::Add(_) => {}
        SiteChange::ReplaceKey(new_key) => {
            let values = std::mem::take(&mut entry.values);
            apply(table, site, SiteChange::Remove)?;
            apply(table, site, SiteChange::Add(new_key))?;
            apply(table, site, SiteChange::Set(values))?;
        }
        SiteChange::Set(values) => {
            for (name, value) in values {
                check_value(&name, value.as_bytes())?;
                if entry.secrets.contains_key(&name) {
                    return Err(PublishError::SecretInClear(name));
                }
                entry.values.insert(name, value);
            }
        }
        SiteChange::Seal { name, secret } => {
            check_value(&name, &secret)?;
            if secret.is_empty() {
                return Err(PublishError::EmptySecret(name));
            }
            let sealed = key.parse::<SitePublicKey>()?.seal(&name, &secret)?;
            entry.values.remove(&name);
            entry.secrets.insert(name, sealed);
        }
        SiteChange::Unset(names) => {
            for name in names {
                if entry
                    .values
                    .remove(&name)
                    .or(entry.secrets.remove(&name))
                    .is_none()
                {
                    return Err(PublishError::UnknownValue(name));
                }
            }
        }
        SiteChange::Remove => table.retain(|_, entry| entry.name != site),
    }
    Ok(())
}

impl Publisher {
    /// Returns whether the newest release has the change already, because the site could not run it before.
    pub fn change_site(self, site: &str, change: SiteChange) -> Result<bool, PublishError> {
        self.amend_site(site, change, u64::MAX)
    }

    /// Like [`Publisher::change_site`], but also changes the releases whose serial is above `running`.
    pub fn amend_site(
        mut self,
        site: &str,
        change: SiteChange,
        running: u64,
    ) -> Result<bool, PublishError> {
        if let SiteChange::Set(values) = &change
            && let Some(newest) = self.channel.releases.last()
            && let Some(secret) = newest
                .values
                .iter()
                .find(|declared| declared.is_secret && values.contains_key(&declared.name))
        {
            return Err(PublishError::SecretInClear(secret.name.clone()));
        }

        let mut table = read_table(&self.blobs, self.channel.sites.as_ref())?;
        apply(&mut table, site, change)?;
        self.channel.sites = Some(self.add_table(&table, &[])?);

        // A site that lacks a value cannot have applied the release, so its entry there may still change.
        let mut releases = self.channel.releases.clone();
        let mut is_in_newest = false;
        if let Some((key, entry)) = table.iter().find(|(_, entry)| entry.name == site) {
            for release in &mut releases {
                let mut copy = read_table(&self.blobs, release.file(&Role::Sites))?;
                let published = copy.insert(key.clone(), entry.clone()).unwrap_or_default();
                let is_ahead = release.serial > running && !release.values.is_empty();
                is_in_newest = is_ahead || !missing(&published, &release.values).is_empty();
                if is_in_newest {
                    release.files.retain(|file| file.role != Role::Sites);
                    release
                        .files
                        .push(self.add_table(&copy, &self.bases(&Role::Sites))?);
                }
            }
        }

        self.channel.releases = releases;
        self.commit()?;
        Ok(is_in_newest)
    }

    pub(super) fn add_table(
        &self,
        table: &SiteTable,
        bases: &[&File],
    ) -> Result<File, PublishError> {
        let bytes = serde_json::to_vec(table)?;
        if bytes.len() > TABLE_BYTES_MAX {
            return Err(PublishError::Limit(
                "8 MiB for the values and secrets of all sites",
            ));
        }
        self.add_bytes(Role::Sites, &bytes, bases)
    }
}
