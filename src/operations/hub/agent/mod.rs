//! A site's end of the link. One server holds the link, with or without a quorum, and the others stand by.

pub(crate) mod dial;
pub(crate) mod retry;
mod session;
mod standby;

use crate::options::SiteSettings;
use crate::protocol::stream::{self, Handler};
use crate::protocol::{OpenError, Refusal, Stream, StreamKind};
use crate::rotation::Offer;
use crate::servers::{self, Request, Servers, SingleServer};
use crate::{OnDrop, update};
use coracle_client::token_bucket::TokenBucket;
use coracle_host::back_off::with_jitter;
use coracle_hub_api::report::Report;
use coracle_hub_api::{Access, Key};
use coracle_mesh::PeerId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quinn::Connection;
use retry::Attempt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// A link that ends sooner counts as a failed attempt.
const STABLE_AFTER: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum LinkState {
    /// The cluster is no site, or the first attempt is under way.
    #[default]
    Idle,
    /// Another server of this site has the link.
    Standby,
    Pending {
        name: String,
    },
    Approved {
        name: String,
    },
    Cloned {
        name: String,
    },
    Refused(Refusal),
    /// With the cause, for people.
    Unreachable(String),
}

/// Clones share the link.
#[derive(Clone)]
pub struct Agent(Arc<Shared>);

struct Shared {
    servers: Arc<dyn Servers>,
    process: u64,
    sequence: AtomicU64,
    started: Instant,
    access: Mutex<Access>,
    addresses: Mutex<Vec<String>>,
    handlers: Mutex<BTreeMap<StreamKind, Handler>>,
    /// Set once the hub has accepted it.
    connection: watch::Sender<Option<Connection>>,
    /// The server for which this one stands by.
    holder: Mutex<Option<PeerId>>,
    state: watch::Sender<LinkState>,
    receipt: watch::Sender<Option<String>>,
    offer: watch::Sender<Option<Offer>>,
    reports: watch::Sender<Option<Report>>,
    reporting: watch::Sender<bool>,
    report_budget: Mutex<TokenBucket>,
}

/// The agent of a cluster of one server.
impl Default for Agent {
    fn default() -> Agent {
        Agent::new(Arc::new(SingleServer(PeerId(rand::random()))))
    }
}

impl Agent {
    pub fn new(servers: Arc<dyn Servers>) -> Agent {
        Agent(Arc::new(Shared {
            servers,
            process: rand::random(),
            sequence: AtomicU64::new(0),
            started: Instant::now(),
            access: Mutex::default(),
            addresses: Mutex::default(),
            handlers: Mutex::default(),
            connection: watch::Sender::default(),
            holder: Mutex::default(),
            state: watch::Sender::default(),
            receipt: watch::Sender::default(),
            offer: watch::Sender::default(),
            reports: watch::Sender::default(),
            reporting: watch::Sender::default(),
            report_budget: Mutex::default(),
        }))
    }

    /// The site's ceiling. A change ends the link and all its streams.
    pub fn access(&self) -> Access {
        *self.0.access.lock()
    }

    /// The hub's. It is empty unless the cluster is a site.
    pub fn addresses(&self) -> Vec<String> {
        self.0.addresses.lock().clone()
    }

    pub fn state(&self) -> watch::Receiver<LinkState> {
        self.0.state.subscribe()
    }

    /// The input of the link. Nothing is sent for `None`.
    pub fn reports(&self) -> watch::Sender<Option<Report>> {
        self.0.reports.clone()
    }

    /// Whether this server has to keep [`Agent::reports`] up to date.
    pub fn reporting(&self) -> watch::Receiver<bool> {
        self.0.reporting.subscribe()
    }

    pub(crate) fn receipt(&self) -> &watch::Sender<Option<String>> {
        &self.0.receipt
    }

    /// The last statement about a new key of the hub. It is not verified yet.
    pub(crate) fn offers(&self) -> watch::Receiver<Option<Offer>> {
        self.0.offer.subscribe()
    }

    /// Registers the handler for streams that the hub opens. Its future is dropped when the link ends.
    pub fn serve(
        &self,
        kind: StreamKind,
        handler: impl Fn(Stream) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) {
        self.0.handlers.lock().insert(kind, Arc::new(handler));
    }

    /// Opens a stream to the hub, through the server that has the link.
    pub async fn open(&self, kind: StreamKind) -> Result<Stream, OpenError> {
        let holder = *self.0.holder.lock();
        match holder {
            Some(server) => servers::ask(&*self.0.servers, server, Request::ToHub { kind }).await,
            None => self.open_here(kind).await,
        }
    }

    pub(crate) async fn open_here(&self, kind: StreamKind) -> Result<Stream, OpenError> {
        if matches!(
            *self.0.state.borrow(),
            LinkState::Pending { .. } | LinkState::Refused(Refusal::Revoked)
        ) {
            return Err(OpenError::NotApproved);
        }

        let connection = self.0.connection.borrow().clone();
        stream::open(&connection.ok_or(OpenError::NotConnected)?, kind).await
    }

    /// Keeps the site linked. Never returns; dropping the future ends the link.
    pub async fn run(&self, settings: &SiteSettings, key: &Key) {
        *self.0.access.lock() = settings.access;
        self.0.addresses.lock().clone_from(&settings.addresses);
        let _running = OnDrop(|| {
            *self.0.access.lock() = Access::None;
            self.0.addresses.lock().clear();
            update(&self.0.reporting, false);
            update(&self.0.offer, None);
            update(&self.0.state, LinkState::Idle);
        });

        let mut stable_at = Instant::now();
        loop {
            let began = Instant::now();
            let attempt = Attempt::after(stable_at.elapsed());
            let has_stood_by = Box::pin(self.stand_by()).await;
            if !has_stood_by {
                Box::pin(self.link(settings, key, &attempt)).await;
            }
            if began.elapsed() >= STABLE_AFTER {
                stable_at = Instant::now();
            }

            let pause = if has_stood_by {
                Duration::ZERO
            } else {
                let servers = self.0.servers.members().others.len() as u32 + 1;
                attempt.pause(stable_at.elapsed(), servers)
            };
            self.pause(with_jitter(pause, rand::random())).await;
        }
    }

    /// Dials, and holds the link until it ends.
    async fn link(&self, settings: &SiteSettings, key: &Key, attempt: &Attempt) {
        let state = match Box::pin(dial::connect(settings, key, attempt)).await {
            Ok(link) => Box::pin(self.run_session(link, settings)).await,
            Err(state) => state,
        };
        let is_other_hub = state == LinkState::Refused(Refusal::OtherHub);
        update(&self.0.state, state);

        if is_other_hub && let Some(succession) = Box::pin(dial::query_key(settings, attempt)).await
        {
            update(
                &self.0.offer,
                Some(Offer {
                    succession,
                    sender: None,
                }),
            );
        }
    }

    /// Ends early when another server has got the link, so that this one can use it.
    async fn pause(&self, pause: Duration) {
        tokio::select! {
            () = sleep(pause) => {}
            () = Box::pin(self.await_holder()) => {}
        }
    }
}
