//! The hub's end of the links. Each server holds the links of the sites that have dialled it.
//!
//! `listener` and `tunnels` accept connections, `enrolment` finds or creates their Site, and `session` runs each link.
//! `links` knows the links of all servers, which `gossip` exchanges. `rivalry` and `conditions` judge them.

mod conditions;
mod enrolment;
mod gossip;
mod lifecycle;
mod links;
mod listener;
mod rivalry;
mod session;
mod tunnels;

pub use enrolment::{manifest, site_name};
pub use links::Presence;

use crate::channel::ChannelServer;
use crate::options::HubSettings;
use crate::protocol::stream::{self, Handler};
use crate::protocol::{ANSWER_TIMEOUT, OpenError, Stream, StreamKind};
use crate::servers::{self, Members, Request, Servers};
use coracle_client::{Client, ClientError};
use coracle_hub_api::site::{CLONED, SITES};
use coracle_hub_api::{Site, Sites};
use coracle_mesh::PeerId;
use coracle_object::json_fields::{FieldsMut, text};
use futures::future::BoxFuture;
use http::Method;
use links::Links;
use parking_lot::Mutex;
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

/// Enough for raft to batch them, and few enough to leave the API to its other users.
const CONCURRENT_WRITES: usize = 8;
/// The old link of a site that has restarted is found dead within this time.
const AMBIGUITY_TIMEOUT: Duration = ANSWER_TIMEOUT.saturating_add(Duration::from_secs(2));

type SiteHandler = Arc<dyn Fn(Arc<Site>, Stream) -> BoxFuture<'static, ()> + Send + Sync>;

/// One server's view of all sites. It is empty unless the cluster is a hub. Clones share it.
#[derive(Clone)]
pub struct Hub(Arc<Shared>);

struct Shared {
    client: Client,
    servers: Arc<dyn Servers>,
    settings: Mutex<Option<HubSettings>>,
    address: Mutex<Option<SocketAddr>>,
    active: watch::Sender<bool>,
    /// Without a quorum this server would miss revocations, so it holds no links.
    has_quorum: watch::Sender<bool>,
    coordinates: watch::Sender<bool>,
    sites: watch::Sender<Sites>,
    links: Mutex<Links>,
    enrolments: Mutex<enrolment::Enrolments>,
    handlers: Mutex<BTreeMap<StreamKind, SiteHandler>>,
    channel: Mutex<Weak<ChannelServer>>,
    writes: Semaphore,
}

impl Hub {
    pub fn new(client: Client, servers: Arc<dyn Servers>) -> Hub {
        Hub(Arc::new(Shared {
            client,
            servers,
            settings: Mutex::default(),
            address: Mutex::default(),
            active: watch::Sender::default(),
            has_quorum: watch::Sender::default(),
            coordinates: watch::Sender::default(),
            sites: watch::Sender::default(),
            links: Mutex::default(),
            enrolments: Mutex::default(),
            handlers: Mutex::default(),
            channel: Mutex::default(),
            writes: Semaphore::new(CONCURRENT_WRITES),
        }))
    }

    /// Whether the cluster is a hub and [`Hub::sites`] is filled. It is false for a moment when the settings change.
    pub fn active(&self) -> watch::Receiver<bool> {
        self.0.active.subscribe()
    }

    /// Whether this server decides for the hub. That is the leader, unless its hub does not answer.
    pub fn coordinates(&self) -> watch::Receiver<bool> {
        self.0.coordinates.subscribe()
    }

    pub fn settings(&self) -> Option<HubSettings> {
        self.0.settings.lock().clone()
    }

    /// The address on which this server accepts sites now.
    pub fn address(&self) -> Option<SocketAddr> {
        *self.0.address.lock()
    }

    pub fn sites(&self) -> watch::Receiver<Sites> {
        self.0.sites.subscribe()
    }

    pub fn site(&self, name: &str) -> Option<Arc<Site>> {
        self.0.sites.borrow().get(name).cloned()
    }

    /// Whether the site is connected to any server of the hub.
    pub fn presence(&self, name: &str) -> Presence {
        match self.site(name) {
            Some(site) => self.0.links.lock().presence(site.uid()),
            None => Presence::Absent { last_contact: None },
        }
    }

    pub fn presence_changes(&self) -> watch::Receiver<()> {
        self.0.links.lock().changes()
    }

    pub(crate) fn members(&self) -> Members {
        self.0.servers.members()
    }

    pub fn other_servers(&self) -> Vec<PeerId> {
        self.members().others.into_keys().collect()
    }

    /// Registers the handler for streams that approved sites open. Its future is dropped when the link ends.
    pub fn serve(
        &self,
        kind: StreamKind,
        handler: impl Fn(Arc<Site>, Stream) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) {
        self.0.handlers.lock().insert(kind, Arc::new(handler));
    }

    /// Opens a stream to an approved site, through the server that holds its link.
    pub async fn open(&self, name: &str, kind: StreamKind) -> Result<Stream, OpenError> {
        let deadline = Instant::now() + AMBIGUITY_TIMEOUT;
        let mut changes = self.presence_changes();
        while self.presence(name) == Presence::Ambiguous
            && timeout_at(deadline, changes.changed()).await.is_ok()
        {}

        let uid = self.usable_site(name)?.uid().to_owned();
        let holder = self.0.links.lock().holder(&uid)?;
        match holder {
            links::Holder::Local(link) => stream::open(&link.connection, kind).await,
            links::Holder::Server(server) => {
                servers::ask(&*self.0.servers, server, Request::ToSite { uid, kind }).await
            }
        }
    }

    /// Opens a stream to another server's handler, as if the site had opened it there.
    pub async fn forward(
        &self,
        server: PeerId,
        site: &str,
        kind: StreamKind,
    ) -> Result<Stream, OpenError> {
        let name = site.to_owned();
        servers::ask(&*self.0.servers, server, Request::FromSite { name, kind }).await
    }

    pub(crate) fn set_channel(&self, channel: Weak<ChannelServer>) {
        *self.0.channel.lock() = channel;
    }

    /// `None` while this server starts.
    pub(crate) fn channel(&self) -> Option<Arc<ChannelServer>> {
        self.0.channel.lock().upgrade()
    }

    /// Opens a stream to another server's copy of the channel.
    pub(crate) async fn open_replica(&self, server: PeerId) -> Result<Stream, OpenError> {
        servers::ask(&*self.0.servers, server, Request::Replica).await
    }

    pub(crate) async fn open_here(&self, uid: &str, kind: StreamKind) -> Result<Stream, OpenError> {
        let links::Holder::Local(link) = self.0.links.lock().holder(uid)? else {
            return Err(OpenError::NotConnected);
        };

        // The asking server's cache may be behind.
        self.usable_site(&link.name)?;
        stream::open(&link.connection, kind).await
    }

    pub(crate) fn handler(&self, name: &str, kind: StreamKind) -> Result<Handler, OpenError> {
        let site = self.usable_site(name)?;
        let handler = self
            .0
            .handlers
            .lock()
            .get(&kind)
            .cloned()
            .ok_or(OpenError::Unsupported)?;
        Ok(Arc::new(move |stream| handler(site.clone(), stream)))
    }

    fn usable_site(&self, name: &str) -> Result<Arc<Site>, OpenError> {
        let site = self.site(name).ok_or(OpenError::UnknownSite)?;
        if !site.is_approved() {
            return Err(OpenError::NotApproved);
        }
        if site.condition(CLONED).is_some() {
            return Err(OpenError::Ambiguous);
        }
        Ok(site)
    }

    /// Of several Sites with one key, a revoked one counts first, then the oldest approved one.
    fn site_with_key(&self, key: &str) -> Option<Arc<Site>> {
        let sites = self.0.sites.borrow();
        let created = |site: &Site| site.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let matching = sites.values().filter(|site| site.spec.key == key);
        matching
            .max_by_key(|site| (site.spec.approval, Reverse(created(site))))
            .cloned()
    }

    /// Replaces the given fields of a Site's status. Does nothing if another Site has taken its name.
    async fn write_status(
        &self,
        site: &Site,
        fields: impl FnOnce() -> Value,
    ) -> Result<(), ClientError> {
        let _permit = self.0.writes.acquire().await;
        Box::pin(self.replace_fields(site, fields())).await
    }

    async fn replace_fields(&self, site: &Site, fields: Value) -> Result<(), ClientError> {
        let path = format!("{SITES}/{}/status", site.name());
        let mut object = self.0.client.send_value(Method::GET, &path, None).await?;
        if text(&object, "/metadata/uid") != site.uid() {
            return Ok(());
        }

        for (field, value) in fields.as_object().into_iter().flatten() {
            object.set(["status", field.as_str()], value.clone());
        }
        let content = Some(("application/json", &object));
        self.0
            .client
            .send_value(Method::PUT, &path, content)
            .await
            .map(drop)
    }
}
