//! Keeps the Service `kube-system/coracle-ingress`, which gives the ingress a name and an address of the pool.
//!
//! Each server writes its own EndpointSlices, and withdraws those of servers that have stopped. Their Nodes own the
//! Service together, so it goes with the last of them. To the load balancer controller it is an
//! ordinary Service.

mod address;
mod plan;
mod retire;
pub(crate) mod state;
#[cfg(test)]
mod tests;
pub(crate) mod write;

pub use address::AddressChoice;
pub use retire::retire;

use crate::port::ListenPort;
use crate::routes::Routes;
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_network::catalog::Catalog;
use coracle_network::reachability::is_on_lan;
use coracle_object::json_fields::text;
use coracle_records::held_ports::IngressPorts;
use http::Method;
use plan::Server;
use state::{State, Watches};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// Changes within this time are handled together. It also lets the watches deliver our own writes.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// After this many rounds of writes without a quiet time, something is undoing them, and the pauses grow.
const QUICK_ROUNDS_MAX: u32 = 20;
const QUIET_TIME: Duration = Duration::from_secs(40);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A write that was sent to a dead leader is planned again after this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
/// A server that has just returned may count as stopped, or take others for stopped, for this long.
const RETURN_TIME: Duration = Duration::from_secs(3);
/// Time for other nodes to update their rules before this server closes its ports.
const HANDOVER_TIME: Duration = Duration::from_millis(500);
/// Without a quorum, a stop waits no longer than this.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Deps {
    /// Writes the Service, its slices, the IngressClass and an annotation of the Node.
    pub client: Client,
    pub node: String,
    /// The node's addresses on the pod network.
    pub gateways: Vec<IpAddr>,
    /// `None` leaves the cluster's choice as it is.
    pub address: Option<AddressChoice>,
    pub departure: Departure,
}

/// Lets a stopping node leave the Service while its ingress and API still run.
#[derive(Clone, Default)]
pub struct Departure {
    requested: CancellationToken,
    done: CancellationToken,
}

impl Departure {
    pub async fn leave(&self) {
        self.requested.cancel();
        if timeout(DEPARTURE_TIMEOUT, self.done.cancelled())
            .await
            .is_err()
        {
            tracing::debug!("cannot withdraw the ingress's endpoint; the other servers will do it");
        }
    }
}

/// Limits the rate of writes.
#[derive(Default)]
struct Pacing {
    rounds: u32,
    last_round: Option<Instant>,
    back_off: BackOff,
}

impl Pacing {
    fn pause_after_writes(&mut self, now: Instant) -> Duration {
        if self.last_round.is_some_and(|last| now >= last + QUIET_TIME) {
            *self = Pacing::default();
        }
        self.last_round = Some(now);
        self.rounds = self.rounds.saturating_add(1);

        if self.rounds <= QUICK_ROUNDS_MAX {
            return BATCH_DELAY;
        }
        self.back_off.next_between(BATCH_DELAY, PAUSE_MAX)
    }
}

struct Reconciler {
    client: Client,
    server: Server,
    state: State,
    /// Since when each server's endpoint has been ready.
    ready_since: BTreeMap<String, Instant>,
    pacing: Pacing,
    retries: BackOff,
}

impl Reconciler {
    /// Returns the pause until the next round. `None`: only a change makes one necessary.
    async fn reconcile(&mut self, stopped: &BTreeSet<Box<str>>) -> Option<Duration> {
        let now = Instant::now();
        let ready = self.state.ready_nodes();
        self.ready_since
            .retain(|node, _| ready.contains(node.as_str()));
        for node in ready {
            self.ready_since.entry(node.to_owned()).or_insert(now);
        }

        let suspects = self
            .ready_since
            .iter()
            .filter(|(node, _)| stopped.contains(node.as_str()));
        let has_suspects = suspects.clone().next().is_some();
        let is_settled = |since: &Instant| now >= *since + RETURN_TIME;
        let may_judge = self
            .ready_since
            .get(&self.server.node)
            .is_none_or(is_settled);
        let confirmed = suspects.filter(|(_, since)| may_judge && is_settled(since));
        self.server.stopped = confirmed.map(|(node, _)| node.clone()).collect();
        if !self.server.stopped.is_empty() && !self.has_current_slice().await {
            return Some(self.retries.next_between(BATCH_DELAY, RETRY_DELAY_MAX));
        }

        self.server.is_on_pool_lan = self
            .state
            .pool()
            .and_then(|pool| pool.nth(true, 0))
            .is_some_and(is_on_lan);

        let writes = plan::writes(&self.state, &self.server);
        if writes.is_empty() {
            self.retries.reset();
            self.server.has_stored_choice |= self.state.is_synced() && self.state.node().is_some();
            return has_suspects.then_some(RETURN_TIME / 3);
        }

        let mut has_written = false;
        for write in writes {
            match timeout(WRITE_TIMEOUT, write.send(&self.client)).await {
                Ok(Ok(())) => {
                    has_written = true;
                    self.server.has_stored_choice |= write.collection == write::SERVICES;
                }
                Ok(Err(error)) if matches!(error.code(), Some(400 | 403 | 422)) => {
                    tracing::warn!("cannot update the ingress's Service: {error}");
                }
                Ok(Err(error)) => {
                    tracing::debug!("cannot update the ingress's Service yet: {error}");
                }
                Err(_) => break,
            }
        }
        if !has_written {
            return Some(self.retries.next_between(BATCH_DELAY, RETRY_DELAY_MAX));
        }
        self.retries.reset();
        Some(self.pacing.pause_after_writes(now))
    }

    /// Asks a quorum. A server that is cut off takes all others for stopped, and must not withdraw them when it returns.
    async fn has_current_slice(&self) -> bool {
        let mut slices = self.state.slices();
        let Some(cached) = slices.find(|slice| state::node_of(slice) == Some(&self.server.node))
        else {
            return true;
        };

        let path = format!("{}/{}", write::SLICES, text(cached, "/metadata/name"));
        let read = timeout(
            WRITE_TIMEOUT,
            self.client.send_value(Method::GET, &path, None),
        )
        .await;
        let version = "/metadata/resourceVersion";
        matches!(read, Ok(Ok(stored)) if text(&stored, version) == text(cached, version))
    }

    async fn depart(&self) {
        let withdrawals = plan::departure(&self.state, &self.server.node);
        for write in &withdrawals {
            if let Err(error) = write.send(&self.client).await {
                return tracing::debug!("cannot withdraw the ingress's endpoint: {error}");
            }
        }
        if !withdrawals.is_empty() {
            sleep(HANDOVER_TIME).await;
        }
    }
}

/// Runs from the time when the ingress has its routes until the node's departure.
pub(crate) async fn run(
    deps: Deps,
    [http, https]: [&ListenPort; 2],
    catalog: Catalog,
    routes: watch::Receiver<Arc<Routes>>,
    has_routes: CancellationToken,
) {
    let mut reconciler = Reconciler {
        client: deps.client,
        server: Server {
            node: deps.node,
            gateways: deps.gateways,
            address: deps.address,
            listeners: IngressPorts::annotation([http.address(), https.address()]),
            listens_everywhere: http.is_on_all_addresses() && https.is_on_all_addresses(),
            ..Server::default()
        },
        state: State::default(),
        ready_since: BTreeMap::new(),
        pacing: Pacing::default(),
        retries: BackOff::default(),
    };

    let following = async {
        has_routes.cancelled().await;
        follow(
            &mut reconciler,
            [http.endpoints(), https.endpoints()],
            catalog,
            routes,
        )
        .await;
    };
    deps.departure
        .requested
        .run_until_cancelled(following)
        .await;

    reconciler.depart().await;
    deps.departure.done.cancel();
}

async fn follow(
    reconciler: &mut Reconciler,
    [mut http, mut https]: [watch::Receiver<Vec<SocketAddr>>; 2],
    catalog: Catalog,
    mut routes: watch::Receiver<Arc<Routes>>,
) {
    let mut watches = Watches::new(&reconciler.client, &reconciler.server.node);
    let mut outages = catalog.outages();
    let mut due = None;
    loop {
        tokio::select! {
            () = watches.apply_next(&mut reconciler.state) => {}
            Ok(()) = outages.changed() => {}
            Ok(()) = routes.changed() => {}
            Ok(()) = http.changed() => {}
            Ok(()) = https.changed() => {}
            Some(()) = futures::future::OptionFuture::from(due.map(sleep_until)) => {
                reconciler.server.endpoints = [http.borrow().clone(), https.borrow().clone()];
                reconciler.server.has_sites = routes.borrow().entries().any(|entry| entry.route.rule.is_none());
                let stopped = outages.borrow().stopped.clone();
                due = reconciler.reconcile(&stopped).await.map(|pause| Instant::now() + pause);
                continue;
            }
        }
        due.get_or_insert(Instant::now() + BATCH_DELAY);
    }
}
