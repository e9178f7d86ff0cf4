//! Brings back a member that has lost a vote or entries.
//!
//! It stays mute until the other voters have removed it and added it as a learner. They commit that without it, so nothing
//! that it has forgotten counts any more. It elects nobody who lacks that change, and the leader promotes it when it has
//! caught up.

use super::standing::Limits;
use super::start_check;
use crate::NodeId;
use crate::core::Core;
use crate::transport::wire::{Answer, Position, Refusal, Request};
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Time for the leader's three changes of the membership.
const DEADLINE: Duration = Duration::from_secs(35);
/// Time for the question that finds out whether a member is there.
const PROBE_DEADLINE: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(200);

/// Runs the check of each start, and each rejoin. `recorded`: voters to ask besides those in the store.
pub async fn run(core: Arc<Core>, recorded: Vec<NodeId>, stop: CancellationToken) {
    let rejoins = async {
        let mut changes = core.standing.changes();
        while changes.wait_for(|limits| limits.is_rejoining).await.is_ok() {
            rejoin(&core, &recorded).await;
        }
    };
    let check = async {
        if !core.standing.limits().is_rejoining {
            start_check::run(&core).await;
        }
    };
    stop.run_until_cancelled(futures::future::join(check, rejoins))
        .await;
}

async fn rejoin(core: &Core, recorded: &[NodeId]) {
    store(core, true).await;
    let position = return_as_learner(core, recorded).await;
    core.abstain_upto(position.term).await;
    core.standing.set(Limits {
        is_mute: false,
        log_floor: position.last,
        is_rejoining: true,
    });
    let mut metrics = core.raft.metrics();
    let has_caught_up = metrics
        .wait_until(|metrics| metrics.last_applied >= position.last)
        .await
        .is_ok();
    if !has_caught_up || core.standing.failure().is_some() {
        // The next start continues.
        return std::future::pending().await;
    }
    store(core, false).await;
    tracing::info!("this member has caught up, and may vote again");
    core.standing.set(Limits::default());
}

async fn store(core: &Core, is_rejoining: bool) {
    while let Err(error) = core.standing.store_rejoining(is_rejoining).await {
        tracing::debug!("cannot record the rejoin: {error}");
        sleep(RETRY).await;
    }
}

async fn return_as_learner(core: &Core, recorded: &[NodeId]) -> Position {
    let request = Request::Rejoin(core.peers.local_member.member.clone());
    let mut members: BTreeSet<NodeId> = core.other_voters();
    members.extend(recorded);
    loop {
        members.extend(core.standing.caller());
        members.remove(&core.number());
        // An absent member would hold up the others for the whole deadline.
        let probe = async |member: NodeId| {
            core.peers
                .call(member, &Request::Position, PROBE_DEADLINE)
                .await
                .ok()
                .map(|_| member)
        };
        let mut probes: futures::stream::FuturesUnordered<_> =
            members.iter().copied().map(probe).collect();
        while let Some(present) = futures::StreamExt::next(&mut probes).await {
            let Some(member) = present else { continue };
            match core.peers.call(member, &request, DEADLINE).await {
                Ok(Answer::Position(position)) => return position,
                Ok(Answer::Refused(Refusal::NotLeader { leader })) => members.extend(leader),
                other => {
                    tracing::debug!("member {member:016x} does not let this one rejoin: {other:?}");
                }
            }
        }
        sleep(RETRY).await;
    }
}
