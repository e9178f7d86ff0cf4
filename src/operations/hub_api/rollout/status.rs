//! Describes the rollouts for people. No I/O.

use super::observed::{Exclusion, Observed, Standing, Wave};
use super::state::{Rollout, RolloutState, Stop, Timing};
use crate::Site;
use coracle_channel::summary::{Listed, Summary};
use coracle_diagnosis::cause::sentence;
use jiff::Timestamp;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    pub is_paused: bool,
    /// The number of the release that has last passed all waves.
    pub stable: Option<u64>,
    /// The number of the release that is to replace it.
    pub candidate: Option<u64>,
    #[serde(flatten)]
    pub timing: Timing,
    /// The newest first.
    pub releases: Vec<ReleaseProgress>,
    /// By server.
    pub channel_errors: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Phase {
    /// No site waits for the release.
    Idle,
    Progressing,
    Paused,
    Stopped,
    Complete,
    /// A newer release came before it was complete.
    Superseded,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseProgress {
    pub number: u64,
    /// Numbers begin again when a channel is rebuilt, but serials do not.
    pub serial: u64,
    pub share: u8,
    pub phase: Phase,
    /// A sentence.
    pub summary: String,
    /// The site that has stopped it.
    pub stopped_by: Option<String>,
    /// Set once all sites of the open wave run it and are well.
    pub soak_ends_at: Option<String>,
    pub running: usize,
    /// The sites that follow the hub's channel.
    pub total: usize,
    /// By wave. It is empty unless the release is meant for some of them.
    pub sites: Vec<SiteProgress>,
}

#[derive(Debug, Clone, Serialize)]
pub struct SiteProgress {
    pub name: String,
    pub wave: String,
    /// Continues the site's name.
    pub state: String,
}

impl RolloutState {
    pub fn status<'a>(&self, sites: impl Iterator<Item = &'a Site>) -> RolloutStatus {
        let sites = by_wave(sites);
        let never_begun = Rollout::default();
        let releases = self.listed().iter().filter_map(|release| {
            let rollout = self
                .rollouts
                .iter()
                .find(|rollout| rollout.serial == release.serial);
            Some(self.progress(
                *release,
                rollout.unwrap_or(&never_begun),
                self.channel.as_ref()?,
                &sites,
            ))
        });
        let stable = self
            .stable()
            .next()
            .and_then(|serial| self.find_listed(serial));

        RolloutStatus {
            is_paused: self.paused_at.is_some(),
            stable: stable.map(|release| release.number),
            candidate: self.candidate().map(|(release, _)| release.number),
            timing: self.timing,
            releases: releases.collect(),
            channel_errors: self.channel_errors(),
        }
    }

    pub fn channel_errors(&self) -> BTreeMap<String, String> {
        const STALE: &str = "its copy is older than one that the hub has served; if it is the right one, publish any change to it";

        let behind = self
            .servers
            .iter()
            // Pushes leave `--hub-channel` behind.
            .filter(|(_, copy)| {
                copy.error.is_some() || !(self.is_current(copy) || self.is_pushed())
            });
        behind
            .map(|(name, copy)| {
                (
                    name.clone(),
                    copy.error.as_deref().unwrap_or(STALE).to_owned(),
                )
            })
            .collect()
    }

    pub fn phase(&self, release: Listed, rollout: &Rollout) -> Phase {
        if rollout.is_complete(release) {
            Phase::Complete
        } else if self
            .candidate()
            .is_none_or(|(candidate, _)| candidate != release)
        {
            Phase::Superseded
        } else if rollout.stop.is_some() {
            Phase::Stopped
        } else if rollout.wave.is_none() {
            Phase::Idle
        } else if self.paused_at.is_some() {
            Phase::Paused
        } else {
            Phase::Progressing
        }
    }

    /// Continues "release 7".
    pub fn describe(&self, release: Listed, rollout: &Rollout) -> String {
        match (self.phase(release, rollout), &rollout.stop, rollout.wave) {
            (Phase::Complete, ..) => "is rolled out".to_owned(),
            (Phase::Superseded, ..) => "was superseded".to_owned(),
            (_, Some(Stop { site, reason, .. }), _) => {
                format!("is stopped, because site {site} {reason}")
            }
            (Phase::Paused, ..) => "is paused".to_owned(),
            (.., None) => "has no site that waits for it".to_owned(),
            (.., Some(Wave::Last)) => "is rolling out to the unlabelled sites".to_owned(),
            (.., Some(wave)) => format!("is rolling out to wave {wave}"),
        }
    }

    fn soak_end(&self, rollout: &Rollout) -> Option<Timestamp> {
        let since = rollout.soaking_since?;
        Timestamp::from_second(since.saturating_add_unsigned(self.timing.soak_seconds)).ok()
    }

    fn progress(
        &self,
        release: Listed,
        rollout: &Rollout,
        channel: &Summary,
        sites: &[Observed<'_>],
    ) -> ReleaseProgress {
        let candidate = self.candidate().map(|(candidate, _)| candidate);
        let is_target = candidate == Some(release)
            || self.stable().next() == Some(release.serial)
                && candidate.is_none_or(|candidate| candidate.share < release.share);
        let shown = if is_target { sites } else { &[] };
        let rows = shown.iter().map(|site| {
            let standing = match site.standing(release, rollout, channel) {
                Standing::Excluded(Exclusion::Allowed) if site.runs(release.serial) => {
                    Standing::Running(site.report.application_state())
                }
                Standing::Excluded(Exclusion::Allowed) if site.has_undone(release.serial) => {
                    Standing::Undone
                }
                standing => standing,
            };
            SiteProgress {
                name: site.name.to_owned(),
                wave: site.wave.to_string(),
                state: standing.to_string(),
            }
        });

        ReleaseProgress {
            number: release.number,
            serial: release.serial,
            share: release.share,
            phase: self.phase(release, rollout),
            summary: sentence(&format!(
                "release {} {}",
                release.number,
                self.describe(release, rollout)
            )),
            stopped_by: rollout.stop.as_ref().map(|stop| stop.site.clone()),
            soak_ends_at: self
                .soak_end(rollout)
                .filter(|_| is_target)
                .map(|end| end.to_string()),
            running: sites
                .iter()
                .filter(|site| site.runs(release.serial))
                .count(),
            total: sites.iter().filter(|site| site.release().is_some()).count(),
            sites: rows.collect(),
        }
    }
}

pub(super) fn by_wave<'a>(sites: impl Iterator<Item = &'a Site>) -> Vec<Observed<'a>> {
    let mut sites: Vec<Observed<'_>> = sites.filter_map(Observed::of).collect();
    sites.sort_by_key(|site| (site.wave, site.name));
    sites
}
