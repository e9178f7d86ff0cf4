//! A site as a rollout sees it: its wave, its link, and how it stands with one release. No I/O.

use super::report::{ReleaseId, ReleaseReport};
use super::state::Rollout;
use crate::Site;
use crate::report::{ApplicationState, Report};
use crate::site::{CLONED, SILENT};
use coracle_channel::summary::{Listed, Summary};
use coracle_diagnosis::cluster::release::DelayKind;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::LazyLock;

/// A number. Sites with lower ones get a release first.
/// - On: Site (label)
/// - Set by: Administrator of the hub
/// - Section: Names that you set
pub const WAVE_LABEL: &str = "coracle.dev/wave";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Wave {
    Number(u32),
    /// The sites without a valid label.
    Last,
}

impl fmt::Display for Wave {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wave::Number(number) => number.fmt(formatter),
            Wave::Last => formatter.write_str("last"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// It is connected, and its stored report is its newest.
    Current,
    /// It is connected, but a newer report may be on its way.
    Lagging,
    /// It is not known to be connected, and not yet silent.
    Unknown,
    Silent,
    Cloned,
}

/// Why a site takes no part in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exclusion {
    Skipped,
    OwnChannel,
    OutsideShare,
    NewerRelease,
    /// The rollout to its share is complete.
    Allowed,
    Pinned,
}

/// How a site stands with a release. From `Offered` on, its turn has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Excluded(Exclusion),
    Absent,
    Waiting,
    Offered(Option<DelayKind>),
    Trying,
    Upgrading,
    Running(ApplicationState),
    Undone,
    Silent,
}

impl Standing {
    pub const WORKING: Standing = Standing::Running(ApplicationState::Working);
    pub const FAILING: Standing = Standing::Running(ApplicationState::Failing);

    pub fn is_member(self) -> bool {
        !matches!(self, Standing::Excluded(_))
    }

    pub fn is_admitted(self) -> bool {
        self.is_member() && !matches!(self, Standing::Absent | Standing::Waiting)
    }
}

/// Continues the site's name.
impl fmt::Display for Standing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Standing::Excluded(Exclusion::Skipped) => "is skipped",
            Standing::Excluded(Exclusion::OwnChannel) => "does not follow the hub's channel",
            Standing::Excluded(Exclusion::OutsideShare) => "is outside the signed share",
            Standing::Excluded(Exclusion::NewerRelease) => "runs a newer release",
            Standing::Excluded(Exclusion::Allowed) => "may take it",
            Standing::Excluded(Exclusion::Pinned) => "is pinned",
            Standing::Absent => "is silent or cloned",
            Standing::Waiting => "waits for its turn",
            Standing::Offered(None) => "has not begun its trial",
            Standing::Offered(Some(DelayKind::Held)) => "holds it back with a Lease",
            Standing::Offered(Some(_)) => "cannot take it",
            Standing::Trying => "has it on trial",
            Standing::Upgrading => "upgrades its nodes",
            Standing::Running(ApplicationState::Working) => "runs it",
            Standing::Running(ApplicationState::Unproven) => "has not shown that it works",
            Standing::Running(ApplicationState::Failing) => "has a failing application",
            Standing::Undone => "has undone or refused it",
            Standing::Silent => "has fallen silent",
        })
    }
}

/// Stands in for the first report of a site with a wave, so that later waves wait for it.
static NOT_REPORTED: LazyLock<Report> = LazyLock::new(|| Report {
    release: Some(ReleaseReport {
        follows_hub: true,
        ..ReleaseReport::default()
    }),
    ..Report::default()
});

/// An approved site that has a wave or has sent a report.
#[derive(Debug, Clone, Copy)]
pub struct Observed<'a> {
    pub name: &'a str,
    pub wave: Wave,
    pub contact: Contact,
    pub report: &'a Report,
}

pub(super) fn wave_label(site: &Site) -> Option<&str> {
    site.metadata
        .labels
        .as_ref()?
        .get(WAVE_LABEL)
        .map(String::as_str)
}

impl<'a> Observed<'a> {
    /// Only the hub's servers know who is connected, so `contact` is at best unknown.
    pub fn of(site: &'a Site) -> Option<Observed<'a>> {
        let contact = if site.condition(CLONED).is_some() {
            Contact::Cloned
        } else if site.condition(SILENT).is_some() {
            Contact::Silent
        } else {
            Contact::Unknown
        };
        let placeholder = wave_label(site).map(|_| &*NOT_REPORTED);
        let report = site.status.report.as_ref().or(placeholder);

        Some(Observed {
            name: site.name(),
            wave: wave_label(site)
                .and_then(|text| text.parse().ok())
                .map_or(Wave::Last, Wave::Number),
            contact,
            report: report.filter(|_| site.was_approved())?,
        })
    }

    pub fn release(&self) -> Option<&'a ReleaseReport> {
        self.report
            .release
            .as_ref()
            .filter(|release| release.follows_hub)
    }

    fn reports(&self, field: fn(&ReleaseReport) -> Option<ReleaseId>, serial: u64) -> bool {
        self.release()
            .and_then(field)
            .is_some_and(|id| id.serial == serial)
    }

    pub fn runs(&self, serial: u64) -> bool {
        self.reports(|release| release.running, serial)
    }

    pub fn tries(&self, serial: u64) -> bool {
        self.reports(|release| release.trying, serial)
    }

    /// A failed change of the site's own values is no rollback of the release.
    pub fn has_undone(&self, serial: u64) -> bool {
        self.reports(|release| release.undone, serial) && !self.runs(serial)
    }

    pub fn is_connected(&self) -> bool {
        matches!(self.contact, Contact::Current | Contact::Lagging)
    }

    /// It is 0 without a running release.
    pub fn running_serial(&self) -> u64 {
        self.release()
            .and_then(|release| release.running)
            .map_or(0, |id| id.serial)
    }

    fn exclusion(&self, listed: Listed, rollout: &Rollout, channel: &Summary) -> Option<Exclusion> {
        let serial = rollout.serial;
        let is_admitted = rollout.admitted.contains_key(self.name);
        if rollout.skipped.contains(self.name) {
            return Some(Exclusion::Skipped);
        }
        let Some(release) = self.release() else {
            // A site that the release has broken may be unable to tell what it runs.
            let may_be_broken =
                is_admitted && self.report.release.is_none() && !self.report.is_well();
            return (!may_be_broken).then_some(Exclusion::OwnChannel);
        };

        let min_share = release.min_share.max(1);
        let running = self.running_serial();
        let has_taken =
            is_admitted && (self.runs(serial) || self.tries(serial) || self.has_undone(serial));

        if running > serial && !channel.withdrawn.contains(&running) {
            Some(Exclusion::NewerRelease)
        } else if has_taken {
            None
        } else if min_share > listed.share {
            Some(Exclusion::OutsideShare)
        } else if release.pinned.is_some() {
            Some(Exclusion::Pinned)
        } else {
            (min_share <= rollout.completed_share).then_some(Exclusion::Allowed)
        }
    }

    pub fn standing(&self, listed: Listed, rollout: &Rollout, channel: &Summary) -> Standing {
        if let Some(exclusion) = self.exclusion(listed, rollout, channel) {
            return Standing::Excluded(exclusion);
        }
        let Some(admission) = rollout.admitted.get(self.name) else {
            return match self.contact {
                Contact::Silent | Contact::Cloned => Standing::Absent,
                _ => Standing::Waiting,
            };
        };

        let serial = rollout.serial;
        let application = self.report.application_state();
        match self.release() {
            _ if self.has_undone(serial) => Standing::Undone,
            _ if self.contact == Contact::Silent && !admission.has_passed => Standing::Silent,
            // The site judges its trial itself.
            _ if self.tries(serial) => Standing::Trying,
            None => Standing::Running(ApplicationState::Unproven),
            Some(release) if !self.runs(serial) => Standing::Offered(release.delay),
            Some(release) if release.is_upgrading && application != ApplicationState::Failing => {
                Standing::Upgrading
            }
            Some(_) => Standing::Running(application),
        }
    }
}
