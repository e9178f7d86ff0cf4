//! The stored state of a hub's rollouts, with the stable release and the candidate. No I/O.

use super::observed::{Standing, Wave};
use coracle_channel::Blob;
use coracle_channel::summary::{Listed, Summary};
use coracle_channel::target::{ALL_SITES, Allowance, Allowed};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// So many stable releases are remembered, and as many others.
const HISTORY_MAX: usize = 16;
/// The files of so many stable releases stay available, so that two withdrawals in a row have a release to return to.
const STABLE_KEPT: usize = 3;

/// Servers of other versions read it, so fields may only be added. Times are Unix seconds, and decide no wave.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutState {
    pub timing: Timing,
    pub(super) paused_at: Option<i64>,
    /// A checksum of `--hub-channel`, which may contain a token. It is empty without that option.
    pub source: String,
    /// The newest channel that any server has had completely.
    pub channel: Option<Summary>,
    pub servers: BTreeMap<String, ServerCopy>,
    /// The servers that cannot complete their own copy of the channel's files.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replicas: BTreeMap<String, ServerCopy>,
    /// The latest first. Only that one can be under way, and the others are its history.
    pub rollouts: Vec<Rollout>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timing {
    /// How long a site's application must have worked with a release.
    pub soak_seconds: u64,
    /// How long a wave may take, in addition to the soak time.
    pub alarm_after_seconds: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            soak_seconds: 600,
            alarm_after_seconds: 7200,
        }
    }
}

/// One server's last attempt to read the channel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServerCopy {
    pub index: Option<Blob>,
    pub error: Option<String>,
    /// The copy would undo a part of the channel's history.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_refused: bool,
    pub since: i64,
    /// When the text of the error was last replaced.
    pub described_at: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rollout {
    pub serial: u64,
    /// All sites within this share may take the release. A higher signed share starts waves for the others.
    pub completed_share: u8,
    /// `None`: no site waits for the release.
    pub wave: Option<Wave>,
    pub progress_at: i64,
    /// Since when all sites of the open wave have run the release and been well.
    pub soaking_since: Option<i64>,
    pub admitted: BTreeMap<String, Admission>,
    pub skipped: BTreeSet<String>,
    pub stop: Option<Stop>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_withdrawn: bool,
}

impl Rollout {
    fn is_stable(&self) -> bool {
        self.completed_share >= ALL_SITES
    }

    pub fn is_complete(&self, release: Listed) -> bool {
        self.completed_share >= release.share.max(1) && self.wave.is_none()
    }
}

/// A site whose turn has come.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Admission {
    /// Its application has not worked since before its turn. That holds the rollout, but is no reason to stop it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_failing: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_passed: bool,
    /// It keeps its allowance after a stop, for `coracle release retry`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_retry: bool,
}

impl Admission {
    /// Whether the release has failed at this site.
    pub fn has_failed(&self, standing: Standing) -> bool {
        standing == Standing::Undone || standing == Standing::FAILING && !self.was_failing
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub site: String,
    /// Continues the site's name.
    pub reason: String,
}

impl RolloutState {
    /// The newest first.
    pub fn listed(&self) -> &[Listed] {
        self.channel
            .as_ref()
            .map_or(&[], |channel| &channel.releases)
    }

    fn is_withdrawn(&self, rollout: &Rollout) -> bool {
        let channel = self.channel.as_ref();
        rollout.is_withdrawn
            || channel.is_some_and(|channel| channel.withdrawn.contains(&rollout.serial))
    }

    pub(super) fn find_listed(&self, serial: u64) -> Option<Listed> {
        self.listed()
            .iter()
            .find(|release| release.serial == serial)
            .copied()
    }

    /// The serials of the stable release and its predecessors.
    pub fn stable(&self) -> impl Iterator<Item = u64> {
        self.rollouts
            .iter()
            .filter(|rollout| rollout.is_stable() && !self.is_withdrawn(rollout))
            .map(|rollout| rollout.serial)
    }

    /// The latest release, until it is stable or withdrawn.
    pub fn candidate(&self) -> Option<(Listed, &Rollout)> {
        let rollout = self
            .rollouts
            .first()
            .filter(|rollout| !rollout.is_stable() && !self.is_withdrawn(rollout))?;
        Some((self.find_listed(rollout.serial)?, rollout))
    }

    pub(super) fn candidate_mut(&mut self) -> Option<&mut Rollout> {
        self.candidate()?;
        self.rollouts.first_mut()
    }

    /// The releases whose files must stay available.
    pub fn needed_serials(&self) -> BTreeSet<u64> {
        let candidate = self.candidate().map(|(release, _)| release.serial);
        self.stable().take(STABLE_KEPT).chain(candidate).collect()
    }

    pub fn allowance(&self, site: &str) -> Allowance {
        let candidate = self.candidate().map(|(release, rollout)| {
            let is_open = self.paused_at.is_none() && rollout.stop.is_none();
            let share = match rollout.admitted.get(site) {
                Some(admission) if is_open || admission.may_retry => release.share,
                _ => rollout.completed_share.min(release.share),
            };
            Allowed {
                serial: release.serial,
                share,
            }
        });
        Allowance::new(self.stable().next(), candidate)
    }

    pub fn is_current(&self, copy: &ServerCopy) -> bool {
        self.channel
            .as_ref()
            .is_some_and(|channel| copy.index.as_ref() == Some(&channel.index))
    }

    /// Forgets the channel of a changed `--hub-channel`, because another one may be older.
    pub fn set_source(&mut self, source: Option<&str>) {
        let checksum = source.map_or_default(|text| Blob::of(text.as_bytes()).name());
        if self.source != checksum {
            self.source = checksum;
            self.channel.take_if(|channel| !channel.is_pushed);
            self.servers.clear();
        }
    }

    /// Records what a server has read.
    pub fn record_copy(&mut self, server: &str, found: Result<&Summary, &str>, now: i64) {
        let copy = ServerCopy {
            index: found.ok().map(|summary| summary.index.clone()),
            error: found.err().map(str::to_owned),
            is_refused: false,
            since: now,
            described_at: now,
        };
        let known = self
            .servers
            .entry(server.to_owned())
            .or_insert_with(|| copy.clone());
        // An error's text may vary with each attempt, so the pause between its updates doubles.
        let is_due = now.abs_diff(known.described_at) > known.described_at.abs_diff(known.since);
        if known.index != copy.index || known.is_refused {
            *known = copy;
        } else if known.error != copy.error && is_due {
            *known = ServerCopy {
                since: known.since,
                ..copy
            };
        }

        let Ok(summary) = found else { return };
        let is_held = self.servers.values().any(|copy| self.is_current(copy));
        let replaces = |known: &Summary| {
            summary.serial > known.serial
                || summary.index == known.index
                || summary.serial == known.serial && !is_held && !known.is_pushed
        };
        if self.channel.as_ref().is_none_or(replaces) {
            self.succeed(summary);
        }
    }

    /// Takes a channel over. Its newest release becomes the candidate, unless it has had a successor.
    pub fn adopt(&mut self, channel: &Summary) {
        self.channel = Some(channel.clone());
        for rollout in &mut self.rollouts {
            rollout.is_withdrawn |= channel.withdrawn.contains(&rollout.serial);
        }
        let Some(&Listed { serial, .. }) = channel.releases.first() else {
            return;
        };

        // A fleet without a stable release may also try an older one that no site has waited for.
        let has_stable = self
            .stable()
            .any(|serial| self.find_listed(serial).is_some());
        let is_past =
            |rollout: &Rollout| rollout.serial == serial || has_stable && rollout.serial > serial;
        if !self.rollouts.iter().any(is_past) {
            self.replace_candidate(serial);
        }
    }

    fn replace_candidate(&mut self, serial: u64) {
        let mut stable = 0;
        let mut others = 0;
        self.rollouts.retain_mut(|rollout| {
            rollout.admitted.clear();
            rollout.skipped.clear();

            let count = if rollout.is_stable() {
                &mut stable
            } else {
                &mut others
            };
            *count += 1;
            let has_begun = rollout.wave.is_some() || rollout.completed_share > 0;
            *count <= HISTORY_MAX && (has_begun || rollout.is_withdrawn)
        });
        self.rollouts.insert(
            0,
            Rollout {
                serial,
                ..Rollout::default()
            },
        );
    }
}
