//! Sends the leader's heartbeats. A leader with a slow disk keeps its followers; with a stuck one it falls silent.
//!
//! In an idle cluster most heartbeats bypass openraft on both sides, and only keep followers from starting an election.

use crate::NodeId;
use crate::core::Core;
use crate::transport::peer_client::{HEARTBEAT_DEADLINE, HEARTBEAT_INTERVAL};
use crate::transport::wire::Request;
use crate::types::{LogId, Vote};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// After a change, openraft sends this many heartbeats, and from then on one in this many. Only those carry the commit
/// index, and find a higher term or a follower that has lost entries.
const FULL_ROUNDS: u64 = 5;

/// A leader whose followers have all entries and have answered the last heartbeat.
#[derive(PartialEq, Eq)]
struct IdleLeader {
    vote: Vote,
    last: LogId,
    followers: Vec<NodeId>,
}

impl IdleLeader {
    fn of(core: &Core) -> Option<IdleLeader> {
        let metrics = core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (last, matched) = (metrics.last_applied?, metrics.replication.as_ref()?);
        let followers: Vec<NodeId> = matched
            .keys()
            .copied()
            .filter(|id| *id != core.number())
            .collect();
        let has_answered =
            |id: &NodeId| core.peers.activity.silence(*id) < HEARTBEAT_INTERVAL * 3 / 2;
        let is_idle = metrics.state == ServerState::Leader
            && metrics.last_log_index == Some(last.index)
            && matched.values().all(|matched| *matched == Some(last))
            && followers.iter().all(has_answered);
        is_idle.then_some(IdleLeader {
            vote: metrics.vote,
            last,
            followers,
        })
    }
}

pub async fn run(core: Arc<Core>, stop: CancellationToken) {
    stop.run_until_cancelled(beat(&core)).await;
}

/// Waits for the next heartbeat of a leader with followers. `None`: openraft has ended.
async fn next_round(core: &Core) -> Option<()> {
    let has_followers = core.wait_for_role(|metrics| {
        let mut members = metrics.membership_config.nodes();
        metrics.state == ServerState::Leader && members.any(|(id, _)| *id != core.number())
    });
    has_followers.await?;

    core.peers.activity.tick(HEARTBEAT_INTERVAL).await;
    (core.server_metrics().state != ServerState::Shutdown).then_some(())
}

/// A failure shows in the next round, as silence.
fn send_beat(core: &Core, calls: &mut JoinSet<()>, to: NodeId, vote: Vote) {
    let peers = core.peers.clone();
    calls.spawn(async move {
        drop(
            peers
                .call(to, &Request::Beat { vote }, HEARTBEAT_DEADLINE)
                .await,
        );
    });
}

/// Ends with openraft.
async fn beat(core: &Core) -> Option<()> {
    let (mut idle, mut rounds, mut calls) = (None, 0, JoinSet::new());
    loop {
        next_round(core).await?;
        while calls.try_join_next().is_some() {}
        if core.peers.disk_stall.is_stuck() {
            continue;
        }

        let before = std::mem::replace(&mut idle, IdleLeader::of(core));
        rounds = if before == idle { rounds + 1 } else { 1 };
        let Some(leader) = idle
            .as_ref()
            .filter(|_| rounds > FULL_ROUNDS && rounds % FULL_ROUNDS != 0)
        else {
            if core.peers.threads.are_workers_stuck() {
                // The next rounds must not bypass this check.
                idle = None;
                continue;
            }
            core.raft.trigger().heartbeat().await.ok()?;
            // Waits for openraft, so that a leader in which it hangs falls silent.
            if idle.is_some() {
                core.raft_state().await?;
            }
            continue;
        };
        for &to in &leader.followers {
            send_beat(core, &mut calls, to, leader.vote);
        }
    }
}
