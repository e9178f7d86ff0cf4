//! The facts that no later copy of a channel may undo. Hubs and sites remember them, and refuse such a copy.
//!
//! A copy need not descend from the last one, because a job may build its channel from nothing each time.

use crate::PublicKey;
use crate::channel::Channel;
use crate::index::{Envelope, KeyChange};
use crate::values::Declaration;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// For each kind of fact.
const ENTRIES_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Regression {
    #[error("it offers release {0}, which was withdrawn; withdraw it in this copy too")]
    ListsWithdrawn(u64),
    #[error("it lacks the withdrawal of release {0}; use the current copy, or build a new release")]
    LacksWithdrawal(u64),
    #[error("it undoes the revocation of the key {0}; revoke or change it in this copy too")]
    RevokedKey(PublicKey),
    #[error(
        "its release {number} leaves ${{{name}}} as plain text, which was a value or secret before; build on the current copy, or declare it again"
    )]
    Undeclared { number: u64, name: String },
    #[error("it turns the secret {0} into a readable value; give that value another name")]
    SecretAsValue(String),
    #[error(
        "it needs {0}, but has lost the values and secrets of all sites; build on the current copy, or add the sites again"
    )]
    LacksSites(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    withdrawn: BTreeSet<Withdrawn>,
    revoked: Vec<Revocation>,
    /// Whether each name is a secret.
    declared: BTreeMap<String, bool>,
    has_sites: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Withdrawn {
    serial: u64,
    number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Revocation {
    key: PublicKey,
    /// The keys that stayed trusted.
    remaining: Vec<PublicKey>,
    /// Of the first channel that was seen with it.
    serial: u64,
}

fn key_changes(channel: &Channel) -> impl Iterator<Item = KeyChange> {
    // A statement that cannot be parsed changes no key.
    let statements = channel.key_changes.iter();
    statements.filter_map(|statement| serde_json::from_str(&statement.text).ok())
}

/// The latest declaration of a name comes last.
fn declarations(channel: &Channel) -> impl Iterator<Item = &Declaration> {
    let of_releases = channel.releases.iter().flat_map(|release| &release.values);
    of_releases.chain(&channel.declared)
}

impl History {
    pub fn of(channel: &Channel) -> History {
        let withdrawn = channel.withdrawn.iter().map(|withdrawal| Withdrawn {
            serial: withdrawal.serial,
            number: withdrawal.number,
        });
        let revoked = key_changes(channel).flat_map(|KeyChange { trust, revoke }| {
            revoke.into_iter().map(move |key| Revocation {
                key,
                remaining: trust.clone(),
                serial: channel.serial,
            })
        });
        let declared = declarations(channel).map(|value| (value.name.clone(), value.is_secret));

        History {
            withdrawn: withdrawn.collect(),
            revoked: revoked.collect(),
            declared: declared.collect(),
            has_sites: channel.sites.is_some(),
        }
    }

    /// Adds the facts of a later copy.
    pub fn merged(mut self, later: &History) -> History {
        self.withdrawn.extend(later.withdrawn.iter().cloned());
        while self.withdrawn.len() > ENTRIES_MAX {
            self.withdrawn.pop_first();
        }

        for revocation in &later.revoked {
            if self.revoked.len() < ENTRIES_MAX && !self.is_revoked(revocation.key) {
                self.revoked.push(revocation.clone());
            }
        }

        if self.declared.len() > ENTRIES_MAX {
            self.declared.clear();
        }
        self.declared.extend(later.declared.clone());
        self.has_sites |= later.has_sites;
        self
    }

    pub fn is_withdrawn(&self, serial: u64) -> bool {
        self.withdrawn.iter().any(|known| known.serial == serial)
    }

    fn is_revoked(&self, key: PublicKey) -> bool {
        self.revoked.iter().any(|known| known.key == key)
    }

    /// Checks the withdrawals and declarations of a later copy.
    pub fn check(&self, channel: &Channel) -> Result<(), Regression> {
        let copy = History::of(channel);
        let serials = || channel.releases.iter().map(|release| release.serial);

        for lost in self.withdrawn.difference(&copy.withdrawn) {
            if serials().any(|serial| serial == lost.serial) {
                return Err(Regression::ListsWithdrawn(lost.number));
            }

            // A site that was off would keep it, unless a newer release takes its place.
            let withdrawn = copy.withdrawn.iter().map(|other| other.serial);
            let newest = serials().chain(withdrawn).max();
            if newest.is_some_and(|serial| serial < lost.serial) {
                return Err(Regression::LacksWithdrawal(lost.number));
            }
        }

        for (name, was_secret) in &self.declared {
            match copy.declared.get(name) {
                Some(false) if *was_secret => return Err(Regression::SecretAsValue(name.clone())),
                Some(_) if self.has_sites && !copy.has_sites => {
                    return Err(Regression::LacksSites(name.clone()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that a later copy would not let a site trust a revoked key.
    pub fn check_keys(&self, envelope: &Envelope, channel: &Channel) -> Result<(), Regression> {
        let copy = History::of(channel);
        let oldest = channel.releases.first().map(|release| release.serial);

        for known in &self.revoked {
            let is_trusted =
                || key_changes(channel).any(|change| change.trust.contains(&known.key));
            let is_stale = || {
                oldest.is_some_and(|serial| serial < known.serial)
                    && envelope.is_from(&known.remaining)
            };
            let is_undone = !copy.is_revoked(known.key) && (is_trusted() || is_stale());
            if is_undone || envelope.is_from(&[known.key]) {
                return Err(Regression::RevokedKey(known.key));
            }
        }
        Ok(())
    }

    /// The names of all values that a channel has declared.
    pub fn declared_names(&self) -> impl Iterator<Item = &str> {
        self.declared.keys().map(String::as_str)
    }
}
