//! Starts a server's traffic from the previous process's [`SavedLists`] before the store opens, and then turns it to the store.
//!
//! Only what ends with the process starts early. Services and their addresses stay in the kernel as they are, and other
//! nodes count this one as starting, until its store is open.

use super::ingress::IngressClients;
use super::overlay;
use super::pod_networks::PodNetworks;
use super::saved_lists::{Header, SavedLists};
use super::traffic::PodTraffic;
use crate::pods::{PodRuntime, open_network};
use crate::server::{node_user, user};
use crate::{ClusterConfig, ClusterRanges, Node, NodeConfig};
use axum::body::Body;
use coracle_api::server::bootstrap::SERVICE_NETWORK;
use coracle_api::{Api, User};
use coracle_client::informer::ListSaver;
use coracle_client::{Client, ClientError, Transport, optional};
use coracle_host::ticks;
use coracle_network::{Network, PodCidr};
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_raft::{MembershipControl, Raft, StoreScrub};
use coracle_store::Store;
use coracle_upgrade::node::guard::is_on_trial;
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use procfs::{Current, Uptime};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A process resumes with lists that were current this long ago at most, because a guard may have been added meanwhile.
const LIFETIME_MS: u64 = 15_000;
/// A killed process cannot note its end, so a server with an ingress renews its lists this often.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The lists serve this long without a store, which could bring new guards.
const WITHOUT_STORE_MAX: Duration = Duration::from_mins(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(20);
const QUORUM_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Without them, DNS would fail the cluster's names after a while, or send private names to public resolvers, and the
/// overlay would not know the pods' virtual networks.
const NEEDED_COLLECTIONS: [&str; 4] = [
    "/api/v1/services",
    "/apis/discovery.k8s.io/v1/endpointslices",
    "/api/v1/namespaces",
    "/apis/networking.k8s.io/v1/networkpolicies",
];
/// Without them, the ingress has no routes.
const INGRESS_COLLECTIONS: [&str; 2] = [
    "/apis/networking.k8s.io/v1/ingresses",
    "/apis/networking.k8s.io/v1/ingressclasses",
];

/// Ends a start that has served the saved lists for too long. The process must start again, and then has none.
#[derive(Debug, thiserror::Error)]
#[error("the store takes too long to open, and the previous process's rules may be outdated")]
pub struct SlowStore;

pub(crate) struct ServerTraffic {
    lists: SavedLists,
    api: watch::Sender<Option<Api>>,
    /// `None`: traffic waits for the store.
    resumed: Option<(Arc<Network>, PodTraffic)>,
    /// A task of its own, because a hanging disk may block the start's thread.
    deadline: Option<JoinHandle<Result<(), anyhow::Error>>>,
}

/// Requests wait until the API exists.
struct DeferredTransport {
    api: watch::Receiver<Option<Api>>,
    user: User,
}

impl Transport for DeferredTransport {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let (mut api, user) = (self.api.clone(), self.user.clone());
        Box::pin(async move {
            let ready = api.wait_for(Option::is_some).await.ok();
            match ready.and_then(|api| Some(api.as_ref()?.in_process_transport(user))) {
                Some(transport) => transport.call(request).await,
                // The start has failed, and the node stops.
                None => std::future::pending().await,
            }
        })
    }
}

impl ServerTraffic {
    pub fn network(&self) -> Option<Arc<Network>> {
        self.resumed.as_ref().map(|(network, _)| network.clone())
    }

    /// Waits until the API exists, or fails when the saved lists have served too long without it. Safe to cancel.
    pub async fn meet_deadline(&mut self) -> Result<(), anyhow::Error> {
        match &mut self.deadline {
            Some(task) => task.await?,
            None => Ok(()),
        }
    }

    fn client(&self, user: User) -> Client {
        let api = self.api.subscribe();
        Client::new(DeferredTransport { api, user })
    }

    fn saver(&self) -> Arc<dyn ListSaver> {
        Arc::new(self.lists.clone())
    }

    /// It reads this server's own state, so it needs no quorum.
    fn node_client(&self, config: &NodeConfig) -> Client {
        let client = self.client(node_user(&config.node_name));
        let client = client.with_cached_reads().with_agent("kubelet");
        client.with_saver(Some(self.saver()))
    }

    fn can_resume(&self, config: &NodeConfig) -> bool {
        let client = self.node_client(config);
        let has = |collection: &&str| client.has_inherited(collection);
        let has_lists = NEEDED_COLLECTIONS.iter().all(has)
            && (config.ingress.is_none() || INGRESS_COLLECTIONS.iter().all(has))
            && self.lists.has_inherited(super::dns::SAVED_RULES);

        // A member that has lost data may wait for it without a limit.
        let is_rejoining = coracle_raft::is_rejoining(&config.data_dir.join("store"));
        has_lists && matches!(is_rejoining, Ok(false))
    }
}

impl Node {
    /// Returns when traffic serves from the saved lists, or at once if there are none.
    pub(crate) async fn resume_traffic(
        &mut self,
        config: &NodeConfig,
        cluster: &ClusterConfig,
    ) -> Result<ServerTraffic, anyhow::Error> {
        let node = config.pod_cidr.or(cluster.pod_cidr);
        let ranges = node.zip(cluster.cluster_cidr);
        let ranges = ranges.map(|(node, cluster)| PodNetworks { node, cluster });
        let services = cluster.service_cidr.unwrap_or(SERVICE_NETWORK.into());
        let owner = ranges.and_then(|ranges| self.owner(config, ranges, services));

        let mut traffic = ServerTraffic {
            lists: self.take_over_lists(config, owner),
            api: watch::Sender::default(),
            resumed: None,
            deadline: None,
        };
        let Some(ranges) = ranges.filter(|_| traffic.can_resume(config)) else {
            traffic.lists.start_empty();
            return Ok(traffic);
        };

        let network = open_network(config, ranges, services).await?;
        let starting = self.forward_as_server(config, &traffic, &network, ranges, services);
        let parts = starting.await?;
        if parts.await_serving().await {
            tracing::info!("the network serves the previous process's rules; opening the store");
        }
        traffic.resumed = Some((network, parts));

        let (api, lists) = (traffic.api.subscribe(), traffic.lists.clone());
        let ingress = self.traffic.ingress.stop.clone();
        traffic.deadline = Some(tokio::spawn(await_store(api, lists, ingress)));
        Ok(traffic)
    }

    /// Starts what [`Node::resume_traffic`] has left. `client` may read anything.
    pub(crate) async fn start_server_traffic(
        &mut self,
        config: &NodeConfig,
        runtime: &PodRuntime,
        mut traffic: ServerTraffic,
        api: &Api,
        (raft, client): (&Raft, Client),
    ) -> Result<PodTraffic, anyhow::Error> {
        traffic.api.send_replace(Some(api.clone()));
        traffic.meet_deadline().await?;

        let (lists, has_ingress) = (traffic.lists.clone(), config.ingress.is_some());
        let (store, control, scrub) = (raft.store.clone(), raft.control(), raft.scrub());
        self.run_until_stop("saved lists", async move {
            catch_up(&lists, store, client).await;
            renew(&lists, control, scrub, has_ingress).await;
        });

        let (network, ranges, services) = (&runtime.network, runtime.ranges, runtime.services);
        let parts = match traffic.resumed.take() {
            Some((_, parts)) => parts,
            None => {
                self.forward_as_server(config, &traffic, network, ranges, services)
                    .await?
            }
        };
        let client = traffic.node_client(config).with_saver(None);
        self.complete_traffic(config, runtime, &client, parts).await
    }

    fn take_over_lists(&mut self, config: &NodeConfig, owner: Option<u64>) -> SavedLists {
        let is_in_memory =
            statfs(&config.run_dir).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
        if !is_in_memory || self.run_lock.is_none() {
            return SavedLists::default();
        }

        let mut removed = self.mesh.refused_as_removed();
        let owner = owner.filter(|_| !*removed.borrow());
        let lists = SavedLists::take_over(&config.run_dir, self.stop.clone(), |header| {
            check(header, owner, uptime_ms())
        });
        // A rollback may bring a release that would never remove the file.
        if is_on_trial(&config.data_dir) {
            lists.discard();
        }

        self.traffic.lists = Some(lists.clone());
        let outdated = lists.clone();
        self.run_until_stop("saved lists of a removed node", async move {
            if removed.wait_for(|is_removed| *is_removed).await.is_ok() {
                outdated.discard();
            }
        });
        lists
    }

    async fn forward_as_server(
        &mut self,
        config: &NodeConfig,
        traffic: &ServerTraffic,
        network: &Arc<Network>,
        ranges: PodNetworks,
        services: PodCidr,
    ) -> Result<PodTraffic, anyhow::Error> {
        let ingress = IngressClients {
            proxy: traffic.client(user("system:ingress", &[])),
            admin: traffic.client(user("system:coracle:ingress", &["system:masters"])),
            saver: traffic.saver(),
        };
        let cluster = ClusterRanges {
            pods: ranges.cluster,
            services,
        };
        let client = traffic.node_client(config);
        let starting = self.start_forwarding(config, network, cluster, &client, Some(ingress));
        let parts = starting.await?;

        match self.owner(config, ranges, services) {
            Some(owner) => traffic.lists.update_header(|header| header.owner = owner),
            None => traffic.lists.discard(),
        }
        Ok(parts)
    }

    /// Differs after a restore, a reset, a move, and after any other process has served traffic here: also a release
    /// that knows no saved lists replaces the overlay's socket.
    fn owner(&self, config: &NodeConfig, ranges: PodNetworks, services: PodCidr) -> Option<u64> {
        let generation = self.mesh.generation();
        let text = format!(
            "{} {} {} {} {} {} {services} {}",
            self.mesh.id(),
            generation.id,
            generation.number,
            config.data_dir.display(),
            ranges.node,
            ranges.cluster,
            overlay::socket_inode(&config.run_dir).ok()?,
        );
        let digest = Sha256::digest(text);
        digest.first_chunk().copied().map(u64::from_le_bytes)
    }
}

/// Call it when the process has stopped serving. Its stop does not count as an absence.
pub(crate) fn leave_lists(lists: &SavedLists, stop_time: Duration) {
    let stop_ms = stop_time.as_millis() as u64;
    lists.update_header(|header| header.expires_ms = header.expires_ms.saturating_add(stop_ms));
}

/// Returns the header with which a process may resume. It always expires, so that a crash loop cannot inherit for ever.
fn check(header: Header, owner: Option<u64>, now_ms: Option<u64>) -> Result<Header, &'static str> {
    if owner != Some(header.owner) {
        return Err("the saved rules are not those of this node's last process");
    }

    let now_ms = now_ms.filter(|now_ms| *now_ms < header.expires_ms);
    let now_ms = now_ms.ok_or("the saved rules may be outdated")?;
    Ok(Header {
        expires_ms: header.expires_ms.min(now_ms + LIFETIME_MS),
        ..header
    })
}

/// Extends the lists' lifetime while a leader confirms that the store is current. Without an ingress they have no
/// guards, so one confirmation lasts until the next process takes them over.
async fn renew(
    lists: &SavedLists,
    control: MembershipControl,
    store: StoreScrub,
    has_ingress: bool,
) {
    loop {
        if let Some(now_ms) = uptime_ms()
            && control.read_index().await.is_ok()
            && store.failure().is_none()
        {
            if !has_ingress {
                return lists.update_header(|header| header.expires_ms = u64::MAX);
            }
            lists.update_header(|header| header.expires_ms = now_ms + LIFETIME_MS);
        }
        ticks::sleep(RENEWAL_INTERVAL).await;
    }
}

fn uptime_ms() -> Option<u64> {
    let uptime = Uptime::current().ok()?;
    Some(uptime.uptime_duration().as_millis() as u64)
}

/// Stops the `ingress` and returns [`SlowStore`] if the store takes too long.
async fn await_store(
    mut api: watch::Receiver<Option<Api>>,
    lists: SavedLists,
    ingress: CancellationToken,
) -> Result<(), anyhow::Error> {
    let mut waited = Duration::ZERO;
    while waited < WITHOUT_STORE_MAX {
        if timeout(WARNING_INTERVAL, api.changed()).await.is_ok() {
            return Ok(());
        }
        waited += WARNING_INTERVAL;
        tracing::warn!(
            "the store is not open after {waited:?}; traffic follows the previous process's rules, without later changes"
        );
    }

    lists.discard();
    ingress.cancel();
    tracing::error!("the ingress stops: {SlowStore}");
    Err(SlowStore.into())
}

/// After a crash, the store lacks the last changes until a leader commits them again.
async fn catch_up(lists: &SavedLists, store: Store, client: Client) {
    let (needed, mut changes) = (lists.inherited_revision(), store.subscribe());
    let reached = async { while store.revision().0 < needed && changes.changed().await.is_ok() {} };
    // A store that was replaced by an older copy has lower revisions, and is right all the same.
    let confirmed = async {
        let path = "/api/v1/namespaces/default";
        while optional(client.send_value(Method::GET, path, None).await).is_err() {
            sleep(QUORUM_RETRY_DELAY).await;
        }
    };
    let warning = async {
        sleep(WARNING_INTERVAL).await;
        let problem = HostProblem {
            predicate: "serves its previous process's rules for DNS, policies and the ingress, because its store is behind them"
                .to_owned(),
            remedy: "it needs a quorum: check the other servers".to_owned(),
            is_urgent: false,
        };
        host_problems::set(HostCode::SavedRulesOutdated, problem);
        std::future::pending::<()>().await;
    };

    tokio::select! {
        biased;
        () = reached => {}
        () = confirmed => {}
        () = warning => {}
    }
    host_problems::clear(HostCode::SavedRulesOutdated);
    lists.catch_up(store.revision().0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_ingress_stops_if_the_store_never_opens() {
        let (api, ingress) = (watch::Sender::default(), CancellationToken::new());
        let began = tokio::time::Instant::now();

        let waiting = await_store(api.subscribe(), SavedLists::default(), ingress.clone());
        assert!(waiting.await.unwrap_err().is::<SlowStore>() && ingress.is_cancelled());
        assert_eq!(began.elapsed(), WITHOUT_STORE_MAX);
    }

    #[test]
    fn only_own_lists_serve_and_a_resume_never_extends_their_lifetime() {
        for (owner, expires_ms, now_ms, next_expiry) in [
            (Some(7), 16_000, Some(15_999), Some(16_000)),
            (Some(7), 16_000, Some(16_000), None),
            (Some(7), 0, Some(0), None),
            (Some(7), u64::MAX, Some(900_000), Some(915_000)),
            (Some(7), u64::MAX, None, None),
            (Some(8), 16_000, Some(1000), None),
            (None, 16_000, Some(1000), None),
        ] {
            let header = Header {
                owner: 7,
                expires_ms,
                revision: 1,
            };
            let checked = check(header, owner, now_ms).ok();
            let expiry = checked.map(|header| header.expires_ms);
            assert_eq!(expiry, next_expiry, "{owner:?} {expires_ms} {now_ms:?}");
        }
    }
}
