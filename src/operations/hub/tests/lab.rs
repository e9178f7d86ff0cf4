//! A hub, and sites that dial it.

use crate::agent::retry::Attempt;
use crate::protocol::{Hello, Standing, frames};
use crate::servers::{self, Members, Servers};
use crate::{
    Agent, Hub, HubSettings, LinkState, OpenError, Refusal, SiteSettings, Stream, StreamKind,
};
use axum::body::Body;
use coracle_api::server::bootstrap;
use coracle_api::{Api, Identity, NodeTransport, User};
use coracle_client::{Client, PatchType};
use coracle_hub_api::token::{self, SiteToken};
use coracle_hub_api::{Approval, Key, Site, secrets};
use coracle_mesh::PeerId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::task::AbortOnDropHandle;

#[path = "../../../control/api/standalone_server.rs"]
pub mod standalone_server;
use standalone_server::StandaloneServer;

pub const TIMEOUT: Duration = Duration::from_mins(3);

pub type Task = AbortOnDropHandle<()>;

pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Task {
    AbortOnDropHandle::new(tokio::spawn(future))
}

pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

struct NoKubelets;

impl NodeTransport for NoKubelets {
    fn call(&self, _: &str, _: http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> {
        Box::pin(async { http::Response::new(Body::empty()) })
    }
}

/// An API server that serves custom kinds.
pub struct Cluster {
    pub server: StandaloneServer,
    /// Acts as the servers' own user.
    pub client: Client,
    _definitions: Task,
}

impl Cluster {
    pub async fn start() -> Cluster {
        let server = Box::pin(StandaloneServer::start(Arc::new(NoKubelets), 1000)).await;
        let user = User {
            name: coracle_api::server::sites::HUB_USER.to_owned(),
            groups: vec!["system:masters".to_owned()],
            ..User::default()
        };
        Cluster {
            client: Client::new(server.api.in_process_transport(user)),
            _definitions: spawn(coracle_api::server::custom_kinds::establish(
                server.api.clone(),
                Default::default(),
            )),
            server,
        }
    }
}

/// The servers of one cluster, with pipes in place of the mesh. Server 0 leads.
#[derive(Default)]
pub struct Group {
    servers: Mutex<BTreeMap<PeerId, Server>>,
    /// They have no quorum, and open no new streams to the others.
    pub cut_off: Mutex<BTreeSet<u64>>,
}

#[derive(Clone)]
pub struct Server {
    pub hub: Hub,
    pub agent: Agent,
}

struct Member {
    group: Arc<Group>,
    id: PeerId,
}

impl Group {
    pub fn add(self: &Arc<Group>, client: &Client) -> Server {
        let id = PeerId(self.servers.lock().len() as u64);
        let member = Arc::new(Member {
            group: self.clone(),
            id,
        });
        let server = Server {
            hub: Hub::new(client.clone(), member.clone()),
            agent: Agent::new(member),
        };
        self.servers.lock().insert(id, server.clone());
        server
    }
}

impl Servers for Member {
    fn members(&self) -> Members {
        let servers = self.group.servers.lock();
        let others = servers.keys().filter(|id| **id != self.id);
        Members {
            own: self.id,
            leader: Some(PeerId(0)),
            others: others.map(|id| (*id, id.0.to_string())).collect(),
        }
    }

    fn has_quorum(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { !self.group.cut_off.lock().contains(&self.id.0) })
    }

    fn connect(&self, server: PeerId) -> BoxFuture<'_, Result<Stream, OpenError>> {
        Box::pin(async move {
            if [self.id, server]
                .iter()
                .any(|id| self.group.cut_off.lock().contains(&id.0))
            {
                return Err(OpenError::Broken);
            }

            let Server { hub, agent } = self.group.servers.lock()[&server].clone();
            let (near, far) = tokio::io::duplex(1 << 16);
            tokio::spawn(async move { servers::answer(&hub, &agent, Box::new(far)).await });
            Ok(Box::new(near) as Stream)
        })
    }
}

pub fn hub_settings() -> HubSettings {
    HubSettings {
        listen: "127.0.0.1:0".parse().unwrap(),
        silent_after_seconds: TIMEOUT.as_secs(),
        channel: None,
    }
}

pub struct Lab {
    pub cluster: Cluster,
    pub group: Arc<Group>,
    pub hubs: Vec<Hub>,
    tasks: Vec<Task>,
    pub token: String,
}

impl Lab {
    pub async fn start(servers: usize) -> Lab {
        Lab::with(servers, hub_settings()).await
    }

    pub async fn with(servers: usize, settings: HubSettings) -> Lab {
        let cluster = Cluster::start().await;
        let key = Key::generate().unwrap();
        let secret = secrets::new(secrets::HUB_KEY, secrets::STATE_TYPE, key.pkcs8());
        secrets::write(&cluster.client, &secret).await.unwrap();
        let token = token::create(&cluster.client, SiteToken::default())
            .await
            .unwrap()
            .to_string();

        let mut lab = Lab {
            cluster,
            group: Arc::default(),
            hubs: Vec::new(),
            tasks: Vec::new(),
            token,
        };
        for index in 0..servers {
            let hub = lab.group.add(&lab.cluster.client).hub;
            let settings = settings.clone();
            let key = key.clone();
            lab.hubs.push(hub.clone());
            lab.tasks
                .push(spawn(async move { hub.run(&settings, &key.into()).await }));
            until("the hub's port", || lab.hubs[index].address().is_some()).await;
        }
        lab
    }

    /// For a site that dials the last server.
    pub fn settings(&self, name: &str) -> SiteSettings {
        let address = self.hubs.last().unwrap().address().unwrap();
        SiteSettings::new(
            vec![address.to_string()],
            self.token.clone(),
            name.to_owned(),
        )
    }

    pub async fn set_approval(&self, name: &str, approval: Approval) {
        until("the Site", || self.hubs[0].site(name).is_some()).await;
        self.patch(name, json!({"spec": {"approval": approval}}))
            .await;

        let has_seen = |hub: &Hub| {
            hub.site(name)
                .is_some_and(|site| site.spec.approval == approval)
        };
        until("the approval", || self.hubs.iter().all(has_seen)).await;
    }

    pub async fn patch(&self, name: &str, patch: serde_json::Value) {
        let _: Site = self
            .cluster
            .client
            .patch(None, name, None, PatchType::Merge, &patch)
            .await
            .unwrap();
    }

    /// Starts a site, and waits until it is approved and every server knows its link.
    pub async fn approved_site(&self, settings: &SiteSettings) -> TestSite {
        let site = TestSite::start(settings);
        self.set_approval(&settings.name, Approval::Approved).await;
        site.reaches(approved(&settings.name)).await;
        self.until_connected(&settings.name).await;
        site
    }

    pub async fn until_connected(&self, name: &str) {
        let knows = |hub: &Hub| matches!(hub.presence(name), crate::Presence::Connected { .. });
        until("one link", || self.hubs.iter().all(knows)).await;
    }
}

pub fn approved(name: &str) -> LinkState {
    LinkState::Approved {
        name: name.to_owned(),
    }
}

pub fn pending(name: &str) -> LinkState {
    LinkState::Pending {
        name: name.to_owned(),
    }
}

pub fn echo(stream: Stream) -> BoxFuture<'static, ()> {
    Box::pin(async {
        let (mut input, mut output) = tokio::io::split(stream);
        let _ = tokio::io::copy(&mut input, &mut output).await;
    })
}

pub async fn echoes(stream: &mut Stream) -> bool {
    stream.write_u8(7).await.is_ok() && stream.read_u8().await.is_ok_and(|byte| byte == 7)
}

pub struct TestSite {
    pub agent: Agent,
    pub key: Key,
    _task: Task,
}

impl TestSite {
    /// With a new key. It echoes the hub's streams.
    pub fn start(settings: &SiteSettings) -> TestSite {
        let agent = Agent::default();
        agent.serve(StreamKind::Api, echo);
        TestSite::with(agent, &Key::generate().unwrap(), settings)
    }

    pub fn with(agent: Agent, key: &Key, settings: &SiteSettings) -> TestSite {
        let settings = settings.clone();
        let key = key.clone();
        TestSite {
            agent: agent.clone(),
            key: key.clone(),
            _task: spawn(async move { agent.run(&settings, &key).await }),
        }
    }

    pub fn state(&self) -> LinkState {
        self.agent.state().borrow().clone()
    }

    pub async fn reaches(&self, expected: LinkState) {
        let mut states = self.agent.state();
        let is_reached = tokio::time::timeout(TIMEOUT, states.wait_for(|state| *state == expected))
            .await
            .is_ok();
        assert!(is_reached, "{:?} instead of {expected:?}", self.state());
    }
}

/// An admitted link without an agent, for what an agent never sends.
pub struct RawLink {
    pub link: crate::agent::dial::Link,
    pub output: quinn::SendStream,
    _input: quinn::RecvStream,
}

impl RawLink {
    pub async fn open(settings: &SiteSettings, key: &Key) -> Result<RawLink, Refusal> {
        let link = crate::agent::dial::connect(settings, key, &Attempt::default())
            .await
            .unwrap();
        let (mut output, mut input) = link.connection.open_bi().await.unwrap();
        let hello = Hello {
            name: settings.name.clone(),
            token: settings.token.clone(),
            access: settings.access,
            ..Hello::default()
        };
        frames::write(&mut output, &hello).await.unwrap();

        let standing = frames::read::<Standing>(&mut input).await;
        standing.map_err(|_| Refusal::of(&link.connection).unwrap())?;
        Ok(RawLink {
            link,
            output,
            _input: input,
        })
    }

    pub async fn refusal(&self) -> Option<Refusal> {
        let closed = self.link.connection.closed();
        tokio::time::timeout(TIMEOUT, closed).await.ok()?;
        Refusal::of(&self.link.connection)
    }
}
