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
use crate::{ClusterConfig, ClusterRanges, NextStart, Node, NodeConfig};
use axum::body::Body;
use coracle_api::server::bootstrap::SERVICE_NETWORK;
use coracle_api::{Api, User};
use coracle_client::informer::ListSaver;
use coracle_client::{Client, ClientError, Transport, optional};
use coracle_host::ticks;
use coracle_network::{Network, PodCidr};
use coracle_store::Store;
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

/// An ingress that was off for longer waits for a quorum, because a guard may have been added meanwhile.
const ABSENCE_MAX: Duration = Duration::from_secs(15);
/// A killed process cannot note its end, so a server with an ingress notes this often that it runs.
const ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The lists serve this long without a store, which could bring new guards.
const WITHOUT_STORE_MAX: Duration = Duration::from_mins(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(20);
const QUORUM_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Without them, DNS would fail the cluster's names after a while, or send private names to public resolvers.
const NEEDED_COLLECTIONS: [&str; 2] = [
    "/api/v1/services",
    "/apis/discovery.k8s.io/v1/endpointslices",
];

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
        let has_collections = NEEDED_COLLECTIONS
            .iter()
            .all(|collection| client.has_inherited(collection));
        has_collections && self.lists.has_inherited(super::dns::SAVED_RULES)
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
        (store, client): (Store, Client),
    ) -> Result<PodTraffic, anyhow::Error> {
        traffic.api.send_replace(Some(api.clone()));
        traffic.meet_deadline().await?;

        let (lists, has_ingress) = (traffic.lists.clone(), config.ingress.is_some());
        self.run_until_stop("saved lists", async move {
            catch_up(&lists, store, client).await;
            if has_ingress {
                loop {
                    note_alive(&lists);
                    ticks::sleep(ALIVE_INTERVAL).await;
                }
            }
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
            check(header, owner, config.ingress.is_some(), uptime_ms())
        });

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

/// Call it when the process has stopped serving.
pub(crate) fn leave_lists(lists: &SavedLists, next_start: NextStart, has_ingress: bool) {
    if next_start == NextStart::Never {
        lists.discard();
    } else if has_ingress && lists.caught_up().is_cancelled() {
        note_alive(lists);
    }
}

/// Whether a process may serve the lists with this header. Only the ingress ever waits for a quorum, so only it limits their age.
fn check(
    header: Header,
    owner: Option<u64>,
    has_ingress: bool,
    now_ms: u64,
) -> Result<(), &'static str> {
    if owner != Some(header.owner) {
        return Err("the saved rules are not those of this node's last process");
    }

    let absence = now_ms.checked_sub(header.alive_ms);
    let is_recent = absence.is_some_and(|ms| Duration::from_millis(ms) <= ABSENCE_MAX);
    if has_ingress && (header.alive_ms == 0 || !is_recent) {
        return Err("the ingress was off, and its saved rules may be outdated");
    }
    Ok(())
}

fn note_alive(lists: &SavedLists) {
    let now_ms = uptime_ms();
    lists.update_header(|header| header.alive_ms = now_ms);
}

/// 0 if it is unknown.
fn uptime_ms() -> u64 {
    Uptime::current().map_or(0, |uptime| uptime.uptime_duration().as_millis() as u64)
}

/// Stops the `ingress` if the store takes too long. After the error, the next process waits for the store.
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
    let why = "the store takes too long to open, and the previous process's rules may be outdated";
    tracing::error!("the ingress stops: {why}");
    anyhow::bail!("{why}; the next start waits for the store without them")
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
        tracing::warn!(
            "the store is behind the previous process; DNS, policies and the ingress keep that process's rules until there is a quorum"
        );
        std::future::pending::<()>().await;
    };

    tokio::select! {
        biased;
        () = reached => {}
        () = confirmed => {}
        () = warning => {}
    }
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
        assert!(waiting.await.is_err() && ingress.is_cancelled());
        assert_eq!(began.elapsed(), WITHOUT_STORE_MAX);
    }

    #[test]
    fn only_own_lists_serve_and_for_an_ingress_only_recent_ones() {
        for (owner, has_ingress, alive_ms, now_ms, is_used) in [
            (Some(7), true, 1000, 16_000, true),
            (Some(7), true, 1000, 16_001, false),
            (Some(7), true, 0, 1000, false),
            (Some(7), true, 1000, 0, false),
            (Some(7), false, 0, 900_000, true),
            (Some(8), false, 1000, 1000, false),
            (None, false, 1000, 1000, false),
        ] {
            let header = Header {
                owner: 7,
                alive_ms,
                revision: 1,
            };
            let checked = check(header, owner, has_ingress, now_ms);
            assert_eq!(checked.is_ok(), is_used, "{owner:?} {alive_ms} {now_ms}");
        }
    }
}
