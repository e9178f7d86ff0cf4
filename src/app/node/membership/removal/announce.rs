//! Servers send the list of removed nodes to every node: after each change, and when a node connects.

use super::{RemovedNodes, RemovedNodesList};
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{CallError, Mesh, Peer, PeerId, PeerState, Reason, Service};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(10);
/// Delay after a peer did not answer.
const RETRY: Duration = Duration::from_secs(5);
/// Delay after a peer did not support the message: it may only have been starting.
const ASK_AGAIN: Duration = Duration::from_mins(1);

/// Tells a node to reject removed nodes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct BanNodes(pub(super) RemovedNodes);

impl Message for BanNodes {
    const NUMBER: u16 = 5;
    type Answer = ();
}

/// Adds the handler that accepts the list from servers.
pub fn accept_list(router: Router, removals: RemovedNodesList) -> Router {
    router.on(move |from: Peer, BanNodes(nodes)| {
        if from.server {
            removals.add(&nodes);
        }
        async { Ok(()) }
    })
}

/// The result for each peer. Clones share it.
#[derive(Clone, Default)]
pub struct AnnouncementStatus(Arc<Mutex<BTreeMap<PeerId, PeerResult>>>);

#[derive(Clone, Copy, PartialEq, Eq)]
struct PeerResult {
    at: Instant,
    /// Whether its version does not support removals.
    is_too_old: bool,
}

impl AnnouncementStatus {
    /// Whether a peer has confirmed that it rejects removed nodes.
    pub fn is_confirmed_by(&self, peer: PeerId) -> bool {
        let results = self.0.lock();
        results.get(&peer).is_some_and(|result| !result.is_too_old)
    }

    /// Whether a peer's version cannot reject removed nodes.
    pub fn is_too_old(&self, peer: PeerId) -> bool {
        let results = self.0.lock();
        results.get(&peer).is_some_and(|result| result.is_too_old)
    }

    /// Peers that still need the list: they have reconnected since, or did not support the message. Forgets
    /// disconnected peers.
    fn pending(&self, peers: &[PeerState]) -> Vec<PeerId> {
        let mut results = self.0.lock();
        let now = Instant::now();
        let connected = peers.iter().filter_map(|peer| Some((peer.id, peer.since?)));
        let connected: BTreeMap<PeerId, Duration> = connected.collect();
        results.retain(|id, _| connected.contains_key(id));
        let is_due = |id: &PeerId, since: &Duration| {
            results.get(id).is_none_or(|result| {
                let age = now.duration_since(result.at);
                age > *since || (result.is_too_old && age >= ASK_AGAIN)
            })
        };
        let due = connected.iter().filter(|(id, since)| is_due(id, since));
        due.map(|(id, _)| *id).collect()
    }

    fn record(&self, peer: PeerId, result: PeerResult) {
        let mut results = self.0.lock();
        results.insert(peer, result);
    }

    fn reset(&self) {
        self.0.lock().clear();
    }
}

/// Sends the list to connected peers until `stop`. An empty list is sent too, because the answer shows whether the peer
/// supports it.
pub async fn announce_to_peers(
    mesh: Mesh,
    removals: RemovedNodesList,
    status: AnnouncementStatus,
    stop: CancellationToken,
) {
    let (mut connections, mut changes) = (mesh.connections(), removals.changes());
    loop {
        connections.mark_unchanged();
        let nodes = removals.nodes();
        let announcements = status.pending(&mesh.peers()).into_iter().map(|peer| {
            let (mesh, message) = (mesh.clone(), BanNodes(nodes.clone()));
            async move {
                let at = Instant::now();
                let answer = rpc::call(&mesh, peer, Service::Identity, &message, DEADLINE).await;
                (peer, at, answer)
            }
        });
        let mut telling: FuturesUnordered<_> = announcements.collect();
        let mut pause = ASK_AGAIN;
        // A new entry must not wait for a peer that does not answer.
        let removals_changed = loop {
            tokio::select! {
                Some((peer, at, answer)) = telling.next() => {
                    let is_too_old = matches!(&answer, Err(CallError::Refused { refusal, .. }) if refusal.reason == Reason::Unsupported);
                    if answer.is_ok() || is_too_old {
                        status.record(peer, PeerResult { at, is_too_old });
                    } else {
                        pause = RETRY;
                    }
                }
                changed = changes.changed() => break changed.is_ok(),
                _ = connections.changed() => break false,
                () = tokio::time::sleep(pause), if telling.is_empty() => break false,
                () = stop.cancelled() => return,
            }
        };
        if removals_changed {
            status.reset();
        }
    }
}
