//! A hub's record of its channel. Servers of other versions read it, so fields may only be added. No I/O.

use crate::Blob;
use crate::channel::Channel;
use crate::history::History;
use crate::target::Allowance;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A channel lists one release for each share at most, and a few more.
const RELEASES_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub serial: u64,
    /// `channel.json`.
    pub index: Blob,
    /// The newest first, including those in `earlier`.
    pub releases: Vec<Listed>,
    /// Serials.
    pub withdrawn: Vec<u64>,
    /// The serials of releases that the fleet needs and `index` lacks, each with the last index that had it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier: BTreeMap<u64, Blob>,
    #[serde(default)]
    pub history: History,
    /// It came through the API, and not from `--hub-channel`.
    #[serde(default)]
    pub is_pushed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub number: u64,
    pub serial: u64,
    pub share: u8,
}

impl Summary {
    pub fn new(channel: &Channel, index: &[u8]) -> Summary {
        let releases = channel.releases.iter().rev().map(|release| Listed {
            number: release.number,
            serial: release.serial,
            share: release.share,
        });
        let withdrawn = channel.withdrawn.iter().rev().map(|release| release.serial);

        Summary {
            serial: channel.serial,
            index: Blob::of(index),
            releases: releases.take(RELEASES_MAX).collect(),
            withdrawn: withdrawn.take(RELEASES_MAX).collect(),
            history: History::of(channel),
            ..Summary::default()
        }
    }

    /// This copy as the successor of `known`. It keeps the history, and the releases with the `needed` serials.
    pub fn after(&self, known: &Summary, needed: &BTreeSet<u64>) -> Summary {
        let mut next = self.clone();
        next.history = known.history.clone().merged(&self.history);
        next.is_pushed |= known.is_pushed && known.index == self.index;

        next.withdrawn.extend(&known.withdrawn);
        next.withdrawn.sort_by_key(|serial| Reverse(*serial));
        next.withdrawn.dedup();
        next.withdrawn.truncate(RELEASES_MAX);

        for release in &known.releases {
            let serial = release.serial;
            let index = known.earlier.get(&serial).unwrap_or(&known.index);
            if needed.contains(&serial)
                && *index != self.index
                && !next.withdrawn.contains(&serial)
                && self.releases.iter().all(|listed| listed.serial != serial)
            {
                next.releases.push(*release);
                next.earlier.insert(serial, index.clone());
            }
        }
        next.releases.sort_by_key(|release| Reverse(release.serial));
        next
    }

    /// The indexes that a site needs besides the current one, the newest first.
    pub fn earlier_indexes(&self, allowance: &Allowance) -> Vec<Blob> {
        let mut indexes: Vec<Blob> = self
            .earlier
            .iter()
            .rev()
            .filter(|(serial, _)| allowance.0.iter().any(|allowed| allowed.serial == **serial))
            .map(|(_, index)| index.clone())
            .collect();
        indexes.dedup();
        indexes
    }
}
