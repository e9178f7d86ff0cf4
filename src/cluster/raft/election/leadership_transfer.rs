//! Transfers leadership when the leader stops, or its disk stalls or is full.
//!
//! The chosen member starts an election at once and includes the leader's vote. Voters that follow that vote ignore
//! that they heard the leader recently (`message_handler`).

use super::slow_leader::{SlowDisk, quicker_voters};
use crate::NodeId;
use crate::core::{Core, Metrics};
use crate::log::disk_stall::STALL_AFTER;
use crate::transport::peer_client::HEARTBEAT_INTERVAL;
use crate::transport::wire::{Answer, Request};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time for the successor to receive missing entries.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for its election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before the next attempt if no member could take over: all disks may be full.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Longest silence of a healthy member: some heartbeat intervals.
const HEALTHY_SILENCE_MAX: Duration = Duration::from_millis(700);

/// A candidate for the leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Successor {
    pub number: NodeId,
    pub witness: bool,
    pub silence: Duration,
    pub matched: u64,
}

/// Filters out absent candidates and sorts the rest by missing entries.
pub fn in_order(mut candidates: Vec<Successor>) -> Vec<Successor> {
    candidates.retain(|c| !c.witness && c.silence < HEALTHY_SILENCE_MAX);
    candidates.sort_by_key(|c| std::cmp::Reverse((c.matched, c.number)));
    candidates
}

/// The members that could take over, in the order to ask them.
fn successors(core: &Core) -> Vec<Successor> {
    let voters = core.other_voters();
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let all = voters.into_iter().map(|number| Successor {
        number,
        witness: membership.get_node(&number).is_some_and(|m| m.witness),
        silence: core.peers.activity.silence(number),
        matched: matched(&metrics, number),
    });
    in_order(all.collect())
}

fn matched(metrics: &Metrics, number: NodeId) -> u64 {
    let all = metrics.replication.as_ref();
    let matched = all.and_then(|all| all.get(&number)).copied().flatten();
    matched.map_or(0, |log| log.index)
}

/// Blocks new writes while it exists.
struct WriteBlockGuard<'a>(&'a Core);

impl<'a> WriteBlockGuard<'a> {
    fn begin(core: &'a Core) -> WriteBlockGuard<'a> {
        core.transferring_leadership.store(true, Ordering::SeqCst);
        WriteBlockGuard(core)
    }
}

impl Drop for WriteBlockGuard<'_> {
    fn drop(&mut self) {
        self.0
            .transferring_leadership
            .store(false, Ordering::SeqCst);
    }
}

/// Transfers leadership if this member is the leader; false: no member took it.
pub async fn transfer_leadership(core: &Core) -> bool {
    if core.server_metrics().state != ServerState::Leader {
        return true;
    }
    let _leaving = WriteBlockGuard::begin(core);
    for successor in successors(core) {
        match transfer_to(core, successor).await {
            TransferOutcome::Refused => {}
            TransferOutcome::Taken => return true,
            TransferOutcome::Lost => return false,
        }
    }
    false
}

/// The result of asking one member.
enum TransferOutcome {
    Taken,
    /// Another member may be asked.
    Refused,
    /// It tried, but was not elected.
    Lost,
}

async fn transfer_to(core: &Core, successor: Successor) -> TransferOutcome {
    let mut updates = core.raft.metrics();
    let caught_up = updates.wait_until(|metrics| {
        metrics.state != ServerState::Leader
            || Some(matched(metrics, successor.number)) >= metrics.last_log_index
    });
    let caught_up = matches!(
        tokio::time::timeout(CATCH_UP_TIMEOUT + core.peers.silence_allowance(), caught_up).await,
        Ok(Ok(_))
    );
    // A witness may be the only one with the entries that the successor lacks.
    if (core.peers.local_member.member.witness && !caught_up)
        || !request_takeover(core, successor).await
    {
        return TransferOutcome::Refused;
    }
    let number = core.number();
    let elected = updates.wait_until(|m| m.current_leader.is_some_and(|leader| leader != number));
    match tokio::time::timeout(ELECTION_TIMEOUT + core.peers.silence_allowance(), elected).await {
        Ok(Ok(_)) => TransferOutcome::Taken,
        _ => TransferOutcome::Lost,
    }
}

async fn request_takeover(core: &Core, successor: Successor) -> bool {
    // The metrics show a new leader a moment before its vote, and the lease must be revoked for that vote.
    let vote = core.server_metrics().vote;
    if !vote.is_committed() {
        return false;
    }

    tracing::info!(
        "asking member {:016x} to take over leadership",
        successor.number
    );
    core.lease.revoke(vote);
    let request = Request::HandOver { vote };
    let answer = core
        .peers
        .call(successor.number, &request, CATCH_UP_TIMEOUT)
        .await;
    matches!(answer, Ok(Answer::Yes))
}

/// Watches the log's disk. When it stalls or is full, the leader transfers leadership and continues as a follower.
pub async fn watch_disk(core: Arc<Core>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = disk(&core) => {}
    }
}

async fn disk(core: &Core) {
    let mut changes = core.role_changes();
    let mut slow_disk = SlowDisk::default();
    loop {
        changes.mark_unchanged();
        let leading = core.server_metrics().state == ServerState::Leader;
        let alone = core.other_voters().is_empty();
        if alone {
            core.disk_space.set_no_better_leader(true);
        }
        if !leading || alone {
            slow_disk = SlowDisk::default();
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        core.peers.activity.tick(HEARTBEAT_INTERVAL * 2).await;
        if slow_disk.check(&core.peers.disk_stall) && transfer_to_quicker(core).await {
            slow_disk = SlowDisk::default();
        } else if core.disk_space.is_low() {
            tracing::warn!("the disk takes no writes; transferring leadership to another member");
            let handed = transfer_leadership(core).await;
            core.disk_space.set_no_better_leader(!handed);
            if !handed {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        } else {
            core.disk_space.set_no_better_leader(false);
        }
    }
}

/// Returns whether a member has accepted.
async fn transfer_to_quicker(core: &Core) -> bool {
    let quicker = quicker_voters(core).await;
    for successor in successors(core)
        .into_iter()
        .filter(|successor| quicker.contains(&successor.number))
    {
        let _leaving = WriteBlockGuard::begin(core);
        if !request_takeover(core, successor).await {
            continue;
        }
        tracing::warn!(
            "a flush takes {:.1?} on this disk; transferring leadership to a quicker member",
            core.peers.disk_stall.flush_time()
        );

        tokio::time::sleep(STALL_AFTER / 2).await;
        while core.peers.disk_stall.is_stalled() {
            tokio::time::sleep(STALL_AFTER / 2).await;
        }
        return true;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_are_there_have_state_and_lack_little() {
        let one = |number, witness, silence_ms, matched| Successor {
            number,
            witness,
            silence: Duration::from_millis(silence_ms),
            matched,
        };
        let table: [(&[Successor], &[NodeId]); 4] = [
            (&[], &[]),
            (&[one(2, false, 0, 5), one(3, false, 0, 9)], &[3, 2]),
            (&[one(2, false, 0, 5), one(3, false, 900, 9)], &[2]),
            (&[one(3, true, 0, 9)], &[]),
        ];
        for (candidates, order) in table {
            let ordered = in_order(candidates.to_vec());
            assert_eq!(ordered.iter().map(|c| c.number).collect::<Vec<_>>(), order);
        }
    }
}
