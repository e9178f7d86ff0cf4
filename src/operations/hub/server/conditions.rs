//! Writes the conditions `Silent` and `Cloned`, on the coordinating server.

use super::links::{Departure, RECONNECT_TIME};
use super::{CONCURRENT_WRITES, Hub, Presence};
use crate::agent::retry::RETRY_PAUSE_MAX;
use crate::problems::{self, OutdatedKey};
use crate::protocol::KEEP_ALIVE_SECONDS_MAX;
use coracle_hub_api::hub_keys::HubKeys;
use coracle_hub_api::site::{CLONED, Condition, SILENT};
use coracle_hub_api::{Approval, Site};
use jiff::Timestamp;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A site stays cloned while one of its clusters merely reconnects.
const CLONE_HOLD: Duration = Duration::from_secs(20);

/// Tells the silence of a site from this server's ignorance.
#[derive(Clone, Copy)]
struct Silence {
    after: Duration,
    /// Since when this server has known who is connected.
    watching_since: Instant,
    last_arrival: Option<Instant>,
}

impl Silence {
    fn deadline(self, departure: Option<Departure>) -> Instant {
        if let Some(departure) = departure {
            return departure
                .expected_back
                .max(departure.last_contact + self.after);
        }

        // After a long outage of the hub, sites return over minutes. The wait goes on while they do.
        let start = self.watching_since;
        let arrival = self
            .last_arrival
            .unwrap_or(start)
            .clamp(start, start + RETRY_PAUSE_MAX);
        arrival
            + self
                .after
                .max(Duration::from_secs(KEEP_ALIVE_SECONDS_MAX) + RECONNECT_TIME)
    }
}

impl Hub {
    pub(super) async fn keep_conditions(&self, silent_after: Duration, keys: &HubKeys) {
        let mut watching_since = Instant::now();
        let mut single_since = BTreeMap::new();
        self.0.links.lock().forget_absent(&BTreeSet::new());

        loop {
            sleep(CHECK_INTERVAL).await;
            if !*self.0.has_quorum.borrow() {
                watching_since = Instant::now();
                self.0.links.lock().forget_absent(&BTreeSet::new());
            }
            self.forget_removed_sites();
            problems::show_full_token(self.full_token().as_deref());

            let coordinates = *self.0.coordinates.borrow();
            let sites: Vec<Arc<Site>> = if coordinates {
                self.0.sites.borrow().values().cloned().collect()
            } else {
                Vec::new()
            };
            problems::show_restored(
                sites
                    .iter()
                    .any(|site| site.spec.approval == Approval::Restored),
            );
            problems::show_outdated_key(
                outdated_key(keys, &sites, watching_since).filter(|_| coordinates),
            );
            single_since = self.former_clones(&sites, &single_since);

            let silence = Silence {
                after: silent_after,
                watching_since,
                last_arrival: self.0.links.lock().last_arrival,
            };
            let mut writes = Vec::new();
            for site in &sites {
                let is_held = single_since
                    .get(site.uid())
                    .is_some_and(|since| since.elapsed() < CLONE_HOLD);
                let wanted = self.wanted_condition(site, silence, is_held);
                if wanted != current_condition(site) {
                    writes.push(self.write_condition(site, wanted));
                }
                if writes.len() == CONCURRENT_WRITES {
                    futures::future::join_all(std::mem::take(&mut writes)).await;
                }
            }
            futures::future::join_all(writes).await;
        }
    }

    fn forget_removed_sites(&self) {
        let sites = self.0.sites.borrow();
        let mut links = self.0.links.lock();
        if links.site_count() > sites.len() {
            links.forget_absent(&sites.values().map(|site| site.uid()).collect());
        }
    }

    /// Since when each Site that is marked as cloned has had only one link, by UID.
    fn former_clones(
        &self,
        sites: &[Arc<Site>],
        before: &BTreeMap<String, Instant>,
    ) -> BTreeMap<String, Instant> {
        let marked = sites.iter().filter(|site| site.condition(CLONED).is_some());
        let single =
            marked.filter(|site| matches!(self.presence(site.name()), Presence::Connected { .. }));
        single
            .map(|site| {
                (
                    site.uid().to_owned(),
                    before.get(site.uid()).copied().unwrap_or_else(Instant::now),
                )
            })
            .collect()
    }

    fn wanted_condition(
        &self,
        site: &Site,
        silence: Silence,
        is_clone_held: bool,
    ) -> Option<&'static str> {
        let links = self.0.links.lock();
        match links.presence(site.uid()) {
            Presence::Cloned => Some(CLONED),
            Presence::Connected { .. } => is_clone_held.then_some(CLONED),
            Presence::Absent { .. } if !site.is_approved() => None,
            Presence::Absent { .. }
                if Instant::now() >= silence.deadline(links.departure(site.uid())) =>
            {
                Some(SILENT)
            }
            Presence::Absent { .. } | Presence::Ambiguous => current_condition(site),
        }
    }

    async fn write_condition(&self, site: &Site, kind: Option<&str>) {
        let mut conditions = site.status.conditions.clone();
        conditions.retain(|condition| condition.kind != SILENT && condition.kind != CLONED);
        conditions.extend(kind.map(|kind| condition(kind, self.presence(site.name()))));

        if let Err(error) = self
            .write_status(site, || json!({"conditions": conditions}))
            .await
        {
            tracing::debug!(
                "hub: cannot write the conditions of the site {}: {error}; retrying",
                site.name()
            );
        }
    }
}

fn outdated_key(
    keys: &HubKeys,
    sites: &[Arc<Site>],
    watching_since: Instant,
) -> Option<OutdatedKey> {
    if keys.is_exposed {
        return Some(OutdatedKey::Exposed);
    }

    let is_trusted = !keys.outdated(sites.iter().map(Arc::as_ref)).is_empty();
    is_trusted.then(|| OutdatedKey::Trusted {
        is_overdue: watching_since.elapsed() >= RETRY_PAUSE_MAX,
    })
}

fn current_condition(site: &Site) -> Option<&'static str> {
    [CLONED, SILENT]
        .into_iter()
        .find(|kind| site.condition(kind).is_some())
}

fn condition(kind: &str, presence: Presence) -> Condition {
    let format = |time: Timestamp| format!("{time:.0}");
    let (reason, message) = match kind {
        SILENT => ("NoContact", "the site is not connected to the hub"),
        _ => ("SharedKey", "several running clusters have the site's key"),
    };
    Condition {
        kind: kind.to_owned(),
        status: "True".to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: Some(format(coracle_object::clock::now())),
        last_heartbeat_time: match presence {
            Presence::Absent { last_contact } => last_contact.map(format),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_gets_time_to_come_back() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let left = Some(Departure {
            last_contact: at(10),
            expected_back: at(50),
        });

        for (case, after, arrival, departure, expected) in [
            ("seen", 120, Some(100), left, 130),
            ("its server has died", 5, None, left, 50),
            ("never seen", 120, None, None, 120),
            ("never seen, short limit", 5, None, None, 76),
            ("others still return", 120, Some(100), None, 220),
            ("new sites keep coming", 120, Some(9000), None, 720),
        ] {
            let silence = Silence {
                after: Duration::from_secs(after),
                watching_since: start,
                last_arrival: arrival.map(at),
            };
            assert_eq!(silence.deadline(departure), at(expected), "{case}");
        }
    }
}
