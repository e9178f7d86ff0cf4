//! A site's state in one word, and the order of lists. `console/pages/sites.js` has the same rules. Pure.

use super::LiveState;
use crate::report::{Report, Verdict};
use crate::site::{CLONED, SILENT};
use crate::{Access, Approval, Site};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

coracle_node_health::codes! {
    /// The worst first. A site is `Offline` from the end of its connection until it counts as `Silent`.
    SiteState:
    Cloned,
    Silent,
    Unwell,
    Unknown,
    Offline,
    Pending,
    Well,
    Revoked,
}

impl Serialize for SiteState {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl SiteState {
    /// As far as the object tells, so never `Offline`.
    pub fn of(site: &Site) -> SiteState {
        match site.spec.approval {
            Approval::Revoked => SiteState::Revoked,
            Approval::Pending | Approval::Restored => SiteState::Pending,
            Approval::Approved if site.condition(CLONED).is_some() => SiteState::Cloned,
            Approval::Approved if site.condition(SILENT).is_some() => SiteState::Silent,
            Approval::Approved => match site.status.report.as_ref().map(|report| report.verdict) {
                Some(Verdict::Well) => SiteState::Well,
                Some(Verdict::Unwell) => SiteState::Unwell,
                Some(Verdict::Unknown) | None => SiteState::Unknown,
            },
        }
    }

    pub fn is_approved(self) -> bool {
        !matches!(self, SiteState::Pending | SiteState::Revoked)
    }
}

/// An item of `coracle site ls -o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteSummary<'a> {
    pub name: &'a str,
    pub state: SiteState,
    /// `None` if the site is not approved, or if the hub could not be asked.
    pub connected: Option<bool>,
    /// Only for a site that is not connected.
    pub last_contact: Option<&'a str>,
    pub silenced_until: Option<&'a str>,
    pub access: Option<Access>,
    /// How far its clock is ahead of the hub's, if that is notable.
    pub clock_skew_seconds: Option<i64>,
    pub key: &'a str,
    pub labels: Option<&'a BTreeMap<String, String>>,
    pub report: Option<&'a Report>,
}

impl<'a> SiteSummary<'a> {
    pub fn new(site: &'a Site, live: Option<&'a LiveState>) -> SiteSummary<'a> {
        let live = live.filter(|_| site.is_approved());
        let offline = live.and_then(|live| live.offline.get(site.name()));
        let connected = live.map(|_| offline.is_none());
        let stored_contact = site
            .condition(SILENT)
            .and_then(|silent| silent.last_heartbeat_time.as_deref());

        SiteSummary {
            name: site.name(),
            state: match SiteState::of(site) {
                SiteState::Well if offline.is_some() => SiteState::Offline,
                state => state,
            },
            connected,
            last_contact: offline
                .and_then(Option::as_deref)
                .or(stored_contact)
                .filter(|_| connected != Some(true)),
            silenced_until: live
                .and_then(|live| live.silenced_until.get(site.name()))
                .map(String::as_str),
            access: site.status.access,
            clock_skew_seconds: site.status.clock_skew_seconds,
            key: &site.spec.key,
            labels: site.metadata.labels.as_ref(),
            report: site.status.report.as_ref(),
        }
    }
}

/// Silenced sites come just before those that are well.
pub fn worst_first<'a>(
    sites: impl Iterator<Item = &'a Site>,
    live: Option<&'a LiveState>,
) -> Vec<SiteSummary<'a>> {
    let mut summaries: Vec<_> = sites.map(|site| SiteSummary::new(site, live)).collect();
    summaries.sort_by_key(|site| {
        let can_wait = site.silenced_until.is_some() || site.state >= SiteState::Well;
        let counts = site
            .report
            .map(|report| [report.urgent_count, report.watch_count]);
        (can_wait, site.state, Reverse(counts), site.name)
    });
    summaries
}
