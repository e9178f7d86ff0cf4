//! The links that all servers of the hub hold, by the UID of their Site. It is only in memory.

use super::rivalry::outranks;
use crate::protocol::{ANSWER_TIMEOUT, OpenError, Origin};
use coracle_client::token_bucket::{Rate, TokenBucket};
use coracle_mesh::PeerId;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

/// The links that one server holds.
pub const LINKS_MAX: usize = 4096;
/// What a site needs to find another server, besides the time until its next keep-alive.
pub const RECONNECT_TIME: Duration = ANSWER_TIMEOUT.saturating_mul(2);
/// Writes of one site's reports: enough for a release and its rollback, and then one a minute.
const REPORT_WRITES: Rate = Rate {
    burst: 30,
    interval: Duration::from_mins(1),
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Connected {
        /// Whether the stored report is the newest that has come over this link.
        is_current: bool,
    },
    /// The site has several links, and the hub is finding out which are alive.
    Ambiguous,
    /// Several running clusters have the site's key.
    Cloned,
    Absent {
        /// `None`: not since this server has started.
        last_contact: Option<Timestamp>,
    },
}

/// What servers tell each other about a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LinkRecord {
    pub id: u64,
    pub origin: Origin,
    pub keep_alive_seconds: u64,
    pub is_current: bool,
    /// It has kept answering probes while the site had another link.
    pub is_confirmed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LinkChange {
    pub uid: String,
    pub link: LinkRecord,
    /// Set if the link has ended: the time since its last message.
    pub ended_after: Option<Duration>,
}

pub struct LocalLink {
    pub name: String,
    pub connection: quinn::Connection,
    /// Notified when its Site or the site's other links change.
    pub wake: Notify,
}

#[derive(Clone)]
pub enum Holder {
    Local(Arc<LocalLink>),
    Server(PeerId),
}

/// The end of a site's last link.
#[derive(Debug, Clone, Copy)]
pub struct Departure {
    pub last_contact: Instant,
    /// A site that runs is back by then, even if it has lost its hub server without notice.
    pub expected_back: Instant,
}

struct HeldLink {
    record: LinkRecord,
    holder: Holder,
}

#[derive(Default)]
struct SiteLinks {
    links: Vec<HeldLink>,
    departure: Option<Departure>,
    /// It outlives the links, so that reconnecting earns a site no writes.
    report_writes: TokenBucket,
}

#[derive(Default)]
pub struct Links {
    sites: BTreeMap<String, SiteLinks>,
    /// The other servers, which follow this one's links.
    subscribers: Vec<mpsc::Sender<LinkChange>>,
    changes: watch::Sender<()>,
    /// The servers whose links this one follows now.
    pub followed: BTreeSet<PeerId>,
    /// When a site was last seen for the first time.
    pub last_arrival: Option<Instant>,
}

impl Links {
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    pub fn apply(&mut self, holder: Holder, change: &LinkChange) {
        if matches!(holder, Holder::Local(_)) {
            // A server that has fallen behind subscribes again.
            self.subscribers
                .retain(|subscriber| subscriber.try_send(change.clone()).is_ok());
        }

        let now = Instant::now();
        let site = self.sites.entry(change.uid.clone()).or_default();
        if site.links.is_empty() && site.departure.is_none() {
            self.last_arrival = Some(now);
        }

        site.links.retain(|link| link.record.id != change.link.id);
        if let Some(silence) = change.ended_after {
            let heard = now.checked_sub(silence).unwrap_or(now);
            let keep_alive = Duration::from_secs(change.link.keep_alive_seconds);
            site.departure = Some(Departure {
                last_contact: site
                    .departure
                    .map_or(heard, |earlier| earlier.last_contact.max(heard)),
                expected_back: (heard + keep_alive + RECONNECT_TIME).max(now + ANSWER_TIMEOUT),
            });
        } else {
            site.links.push(HeldLink {
                record: change.link,
                holder,
            });
        }

        self.wake(&change.uid);
        self.changes.send_replace(());
    }

    /// Returns this server's links, followed by their changes.
    pub fn subscribe(&mut self) -> mpsc::Receiver<LinkChange> {
        let (sender, receiver) = mpsc::channel(2 * LINKS_MAX);
        let own = self.held_by(|holder| matches!(holder, Holder::Local(_)));
        self.subscribers
            .retain(|subscriber| !subscriber.is_closed());
        if own
            .into_iter()
            .all(|change| sender.try_send(change).is_ok())
        {
            self.subscribers.push(sender);
        }
        receiver
    }

    pub fn forget_server(&mut self, server: PeerId) {
        self.followed.remove(&server);
        for mut change in
            self.held_by(|holder| matches!(holder, Holder::Server(id) if *id == server))
        {
            change.ended_after = Some(Duration::ZERO);
            self.apply(Holder::Server(server), &change);
        }
    }

    fn held_by(&self, is_wanted: impl Fn(&Holder) -> bool) -> Vec<LinkChange> {
        let mut found = Vec::new();
        for (uid, site) in &self.sites {
            let links = site.links.iter().filter(|link| is_wanted(&link.holder));
            found.extend(links.map(|link| LinkChange {
                uid: uid.clone(),
                link: link.record,
                ended_after: None,
            }));
        }
        found
    }

    /// The number of sites of which something is known.
    pub fn site_count(&self) -> usize {
        self.sites.len()
    }

    /// Forgets the absent sites, except these.
    pub fn forget_absent(&mut self, kept: &BTreeSet<&str>) {
        self.sites
            .retain(|uid, site| !site.links.is_empty() || kept.contains(uid.as_str()));
    }

    fn of(&self, uid: &str) -> &[HeldLink] {
        self.sites.get(uid).map_or(&[], |site| &site.links)
    }

    pub fn wake(&self, uid: &str) {
        for link in self.of(uid) {
            if let Holder::Local(local) = &link.holder {
                local.wake.notify_one();
            }
        }
    }

    pub fn records(&self, uid: &str) -> Vec<LinkRecord> {
        self.of(uid).iter().map(|link| link.record).collect()
    }

    /// The links that may speak for the site.
    fn contenders(&self, uid: &str) -> Vec<&HeldLink> {
        let all = self.of(uid);
        let is_outranked = |link: &HeldLink| {
            all.iter()
                .any(|other| outranks(other.record.origin, link.record.origin))
        };
        all.iter().filter(|link| !is_outranked(link)).collect()
    }

    pub fn speaks_for_site(&self, uid: &str, id: u64) -> bool {
        matches!(self.contenders(uid).as_slice(), [only] if only.record.id == id)
    }

    pub fn holder(&self, uid: &str) -> Result<Holder, OpenError> {
        match self.contenders(uid).as_slice() {
            [] => Err(OpenError::NotConnected),
            [only] => Ok(only.holder.clone()),
            _ => Err(OpenError::Ambiguous),
        }
    }

    pub fn presence(&self, uid: &str) -> Presence {
        let as_time = |departure: Departure| {
            coracle_object::clock::now()
                .checked_sub(departure.last_contact.elapsed())
                .ok()
        };
        match self.contenders(uid).as_slice() {
            [] => Presence::Absent {
                last_contact: self.departure(uid).and_then(as_time),
            },
            [only] => Presence::Connected {
                is_current: only.record.is_current,
            },
            several
                if several
                    .iter()
                    .filter(|link| link.record.is_confirmed)
                    .count()
                    > 1 =>
            {
                Presence::Cloned
            }
            _ => Presence::Ambiguous,
        }
    }

    pub fn departure(&self, uid: &str) -> Option<Departure> {
        self.sites.get(uid)?.departure
    }

    /// Counts a write of the site's report, if it may have one now.
    pub fn take_report_write(&mut self, uid: &str) -> bool {
        let now = Duration::from_millis(coracle_object::clock::steady_ms().unsigned_abs());
        self.sites
            .get_mut(uid)
            .is_some_and(|site| site.report_writes.take(REPORT_WRITES, now))
    }
}
