//! One admitted link at the hub.

use super::links::{Holder, LinkChange, LinkRecord, LocalLink};
use super::rivalry::{PROBE_INTERVAL, Rivalry, Step};
use super::{Hub, Presence};
use crate::protocol::frames::{self, FrameError};
use crate::protocol::stream::{self, StreamLimits};
use crate::protocol::{
    CONNECTION_WINDOW_BYTES, Hello, KEEP_ALIVE_SECONDS_MAX, Refusal, SiteMessage, Standing,
};
use crate::update;
use coracle_client::token_bucket::{Rate, TokenBucket};
use coracle_hub_api::clock::SiteClock;
use coracle_hub_api::hub_keys::HubKeys;
use coracle_hub_api::key::fingerprint_of;
use coracle_hub_api::report::Report;
use coracle_hub_api::site::CLONED;
use coracle_hub_api::{Access, Approval, Site};
use coracle_records::join_token::text::Token;
use coracle_records::skew::OWN_RELEASE;
use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// Enough to recognise clones. Further ones only use memory.
const LINKS_PER_SITE_MAX: usize = 3;
/// Twice what a site sends at most: a keep-alive and a report each second, and answers to probes.
const MESSAGES: Rate = Rate {
    burst: 100,
    interval: Duration::from_millis(200),
};
const STREAMS: StreamLimits = StreamLimits {
    open_max: 4,
    rate: Rate {
        burst: 200,
        interval: Duration::from_millis(50),
    },
};
const WRITE_PAUSE: Duration = Duration::from_secs(1);

pub struct Session {
    hub: Hub,
    link: Arc<LocalLink>,
    uid: String,
    key: String,
    access: Access,
    /// The fingerprint of the hub's key that the site trusts.
    hub_key: Option<String>,
    state: Mutex<State>,
    /// Notified when the newest report has to be written.
    outdated: Notify,
}

struct State {
    /// As the other servers know it.
    published: LinkRecord,
    has_quorum: bool,
    heard_at: Instant,
    rivalry: Rivalry,
    report: Option<Report>,
    clock: SiteClock,
}

impl Session {
    pub fn register(
        hub: &Hub,
        site: &Site,
        connection: &Connection,
        hello: &Hello,
    ) -> Result<Session, Refusal> {
        let mut links = hub.0.links.lock();
        if links.records(site.uid()).len() >= LINKS_PER_SITE_MAX {
            return Err(if links.presence(site.uid()) == Presence::Cloned {
                Refusal::Cloned
            } else {
                Refusal::Busy
            });
        }

        let record = LinkRecord {
            id: rand::random(),
            origin: hello.origin,
            keep_alive_seconds: hello.keep_alive_seconds.min(KEEP_ALIVE_SECONDS_MAX),
            ..LinkRecord::default()
        };
        let link = Arc::new(LocalLink {
            name: site.name().to_owned(),
            connection: connection.clone(),
            wake: Notify::new(),
        });
        let change = LinkChange {
            uid: site.uid().to_owned(),
            link: record,
            ended_after: None,
        };
        links.apply(Holder::Local(link.clone()), &change);

        Ok(Session {
            hub: hub.clone(),
            link,
            uid: change.uid,
            key: site.spec.key.clone(),
            access: hello.access,
            hub_key: hello
                .token
                .parse()
                .ok()
                .map(|token: Token| fingerprint_of(&token.fingerprint)),
            state: Mutex::new(State {
                published: record,
                has_quorum: hello.origin.has_quorum,
                heard_at: Instant::now(),
                rivalry: Rivalry::default(),
                report: None,
                clock: SiteClock::new(site.status.clock_skew_seconds),
            }),
            outdated: Notify::new(),
        })
    }

    /// Returns why the link must end. The parts run side by side, so a site that reads nothing delays no revocation.
    pub async fn run(&self, keys: &HubKeys, output: SendStream, input: RecvStream) -> Refusal {
        let (standing, standings) = watch::channel(Standing::default());
        let mut quorum = self.hub.0.has_quorum.subscribe();
        let hub = self.hub.clone();
        let name = self.link.name.clone();
        let find_handler = Arc::new(move |kind| hub.handler(&name, kind));

        tokio::select! {
            biased;
            _ = quorum.wait_for(|has_quorum| !has_quorum) => Refusal::Busy,
            refusal = self.supervise(keys, &standing) => refusal,
            refusal = self.read_messages(input) => refusal,
            () = send_standings(standings, output) => Refusal::Closed,
            () = self.store_reports() => Refusal::Closed,
            () = stream::accept_all(&self.link.connection, STREAMS, find_handler) => Refusal::Closed,
        }
    }

    async fn supervise(&self, keys: &HubKeys, standing: &watch::Sender<Standing>) -> Refusal {
        loop {
            let before = standing.borrow().clone();
            match self.review(keys, before) {
                Ok(now) => update(standing, now),
                Err(refusal) => return refusal,
            }

            let is_probing = self.state.lock().rivalry.is_running();
            tokio::select! {
                () = self.link.wake.notified() => {}
                () = sleep(PROBE_INTERVAL / 4), if is_probing => {}
            }
        }
    }

    /// Checks the link against its Site and the site's other links, and returns its new standing.
    fn review(&self, keys: &HubKeys, mut standing: Standing) -> Result<Standing, Refusal> {
        let site = self.hub.site_with_key(&self.key).ok_or(Refusal::Closed)?;
        if site.spec.approval == Approval::Revoked {
            return Err(Refusal::Revoked);
        }
        if site.uid() != self.uid || standing.is_approved && !site.is_approved() {
            return Err(Refusal::Closed);
        }

        standing.version = Some(OWN_RELEASE.to_owned());
        standing.name.clone_from(&self.link.name);
        standing.succession.clone_from(&keys.succession);
        standing.is_cloned = site.condition(CLONED).is_some();
        if site.is_approved() && !standing.is_approved {
            standing.is_approved = true;
            standing.receipt = Some(keys.current.receipt(site.name(), &self.key));
            self.link
                .connection
                .set_receive_window(CONNECTION_WINDOW_BYTES.into());
            self.link
                .connection
                .set_max_concurrent_bi_streams((STREAMS.open_max + 1).into());
        }

        let mut state = self.state.lock();
        let mut record = state.published;
        record.origin.has_quorum = state.has_quorum;
        let mut rivals = self.hub.0.links.lock().records(&self.uid);
        rivals.retain(|rival| rival.id != record.id);
        match state.rivalry.step(record.origin, &rivals, Instant::now()) {
            Step::Close => return Err(Refusal::Superseded),
            Step::Probe => standing.probes += 1,
            Step::Wait => {}
        }

        record.is_confirmed = state.rivalry.is_confirmed;
        record.is_current = self.is_stored(&site, &state);
        if !record.is_current {
            self.outdated.notify_one();
        }
        if std::mem::replace(&mut state.published, record) != record {
            self.publish(record, None);
        }
        Ok(standing)
    }

    fn publish(&self, link: LinkRecord, ended_after: Option<Duration>) {
        let change = LinkChange {
            uid: self.uid.clone(),
            link,
            ended_after,
        };
        self.hub
            .0
            .links
            .lock()
            .apply(Holder::Local(self.link.clone()), &change);
    }

    async fn read_messages(&self, mut input: RecvStream) -> Refusal {
        let started = Instant::now();
        let mut bucket = TokenBucket::default();
        while bucket.take(MESSAGES, started.elapsed()) {
            match frames::read(&mut input).await {
                Ok(message) => self.receive(message),
                Err(FrameError::Io(_)) => return Refusal::Closed,
                Err(_) => break,
            }
        }
        Refusal::Protocol
    }

    fn receive(&self, message: SiteMessage) {
        let mut state = self.state.lock();
        state.heard_at = Instant::now();

        if state.clock.observe(message.time) {
            self.link.wake.notify_one();
        }
        if let Some(has_quorum) = message.has_quorum {
            state.has_quorum = has_quorum;
            state.rivalry.answered();
            self.link.wake.notify_one();
        }
        if let Some(report) = message.report {
            state.report = Some(report.sanitized().with_skew_checked());
            self.link.wake.notify_one();
        }
    }

    fn is_stored(&self, site: &Site, state: &State) -> bool {
        state.report.is_some()
            && site.status.report == state.report
            && site.status.clock_skew_seconds == state.clock.skew_seconds()
            && site.status.access == Some(self.access)
            && site.status.hub_key == self.hub_key
    }

    /// The Site, if this link may write its report and has a newer one.
    fn outdated_site(&self) -> Option<Arc<Site>> {
        let site = self
            .hub
            .usable_site(&self.link.name)
            .ok()
            .filter(|site| site.uid() == self.uid)?;
        let state = self.state.lock();
        let is_newer = state.report.is_some() && !self.is_stored(&site, &state);
        (is_newer
            && self
                .hub
                .0
                .links
                .lock()
                .speaks_for_site(&self.uid, state.published.id))
        .then_some(site)
    }

    async fn store_reports(&self) {
        loop {
            let Some(site) = self.outdated_site() else {
                self.outdated.notified().await;
                continue;
            };

            let may_write = self.hub.0.links.lock().take_report_write(&self.uid);
            let fields = || {
                let state = self.state.lock();
                let skew = state.clock.skew_seconds();
                json!({"report": state.report, "access": self.access, "hubKey": self.hub_key, "clockSkewSeconds": skew})
            };
            if may_write && let Err(error) = self.hub.write_status(&site, fields).await {
                tracing::debug!(
                    "hub: cannot store the report of the site {}: {error}; retrying",
                    site.name()
                );
            }
            sleep(WRITE_PAUSE).await;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let state = self.state.lock();
        self.publish(state.published, Some(state.heard_at.elapsed()));
    }
}

async fn send_standings(mut standings: watch::Receiver<Standing>, mut output: SendStream) {
    while standings.changed().await.is_ok() {
        let standing = standings.borrow_and_update().clone();
        if frames::write(&mut output, &standing).await.is_err() {
            return;
        }
    }
}
