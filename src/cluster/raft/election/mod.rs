//! Runs this member's elections: waits for the leader's silence, requests pre-votes, starts the election.

pub(crate) mod leader_lease;
pub(crate) mod leadership_transfer;
pub(crate) mod leadership_watch;
pub(crate) mod pre_vote;
pub(crate) mod slow_leader;

use super::NodeId;
use super::core::Core;
use super::transport::wire::{Answer, Request};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use pre_vote::{ElectionStep, ElectionView, Verdict};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time for the others to answer a pre-vote.
const ASK_DEADLINE: Duration = Duration::from_millis(400);
/// Time for an election before the next attempt, if the disks are quick.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a witness waits for a lagging member that requested a pre-vote.
const LAGGING_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval between checks while this member may not stand.
const STANDING_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub async fn run(core: Arc<Core>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = elections(&core) => {}
    }
}

async fn elections(core: &Core) {
    let mut changes = core.role_changes();
    let mut tries = 0;
    loop {
        changes.mark_unchanged();
        if !core.may_stand() {
            tokio::time::sleep(STANDING_POLL_INTERVAL).await;
            continue;
        }
        let view = view(core, tries);
        if view.leading || view.leader_silence < pre_vote::SILENCE_MIN {
            tries = 0;
        }
        match pre_vote::decide(&view) {
            ElectionStep::Idle => {
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = core.peers.activity.wake_elections.notified() => {}
                }
            }
            ElectionStep::Wait(wait) => {
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = core.peers.activity.wake_elections.notified() => {}
                    () = tokio::time::sleep(wait) => {}
                }
            }
            ElectionStep::RequestPreVotes if core.peers.activity.is_electing() => {
                tokio::time::sleep(pre_vote::retry_delay(core.number(), tries)).await;
            }
            ElectionStep::RequestPreVotes => {
                tries += 1;
                if request_pre_votes(core).await && !core.peers.activity.is_electing() {
                    let _voting = core.peers.activity.begin_voting();
                    // The leader may have been heard meanwhile, and have this member's promise.
                    if core.peers.activity.leader_silence() >= pre_vote::SILENCE_MIN
                        && core.may_stand()
                    {
                        start_election(core).await;
                    }
                }
                if !is_leader(core) {
                    tokio::time::sleep(pre_vote::retry_delay(core.number(), tries)).await;
                }
            }
            ElectionStep::StartElection => {
                let _voting = core.peers.activity.begin_voting();
                start_election(core).await;
                core.peers.activity.clear_transfer_request();
            }
        }
        if core.raft.metrics().borrow_watched().running_state.is_err() {
            return;
        }
    }
}

fn is_leader(core: &Core) -> bool {
    core.server_metrics().state == ServerState::Leader
}

fn view(core: &Core, tries: u32) -> ElectionView {
    let number = core.number();
    let configs = core.configs();
    let metrics = core.server_metrics();
    let voter = configs.iter().any(|voters| voters.contains(&number));
    let contacts = &core.peers.activity;
    // A request of a former leader is void.
    let handed_over = contacts
        .transfer_request()
        .is_some_and(|by| by == metrics.vote);
    ElectionView {
        number,
        voter,
        only_voter: voter && configs.iter().all(|voters| voters.len() == 1),
        leading: metrics.state == ServerState::Leader,
        witness: core.peers.local_member.member.witness,
        leader_silence: contacts.leader_silence(),
        allowance: core.peers.silence_allowance(),
        transfer_requested: handed_over,
        lagging_member_seen: contacts.lagging_within(LAGGING_TIMEOUT),
        tries,
    }
}

/// Whether the others would vote for this member.
async fn request_pre_votes(core: &Core) -> bool {
    let last = core.last_log();
    let request = Request::PreVote { last };
    let configs = core.configs();
    let mut answers: BTreeMap<NodeId, Verdict> = BTreeMap::new();
    let mut calls: FuturesUnordered<_> = core
        .other_voters()
        .into_iter()
        .map(|to| {
            let request = &request;
            async move { (to, core.peers.call(to, request, ASK_DEADLINE).await) }
        })
        .collect();
    while let Some((to, answer)) = calls.next().await {
        if let Ok(Answer::PreVote(verdict)) = answer {
            answers.insert(to, verdict);
        }
        if pre_vote::should_stand(core.number(), &configs, &answers) {
            return true;
        }
    }
    false
}

/// Starts an election and waits for its result.
async fn start_election(core: &Core) {
    let term = core.server_metrics().vote.leader_id.term;
    tracing::info!(
        "member {:016x} starts an election after term {term}",
        core.number()
    );
    if core.raft.trigger().elect(false).await.is_err() {
        return;
    }
    // openraft answers when it has stored the vote. Only then does it ask the others.
    core.raft_state().await;

    let decided = core.wait_for_role(|m| m.vote.leader_id.term > term && m.vote.is_committed());
    let timeout = ELECTION_TIMEOUT + core.peers.disk_stall.allowance();
    if tokio::time::timeout(timeout, decided).await.is_err() {
        // It may have won, and still be storing that.
        core.raft_state().await;
    }
}
