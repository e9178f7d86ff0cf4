//! An append message under way to a member. It continues when openraft's request for it has timed out.

use crate::transport::PeerError;
use crate::transport::peer_client::PeerClient;
use crate::transport::wire::{Answer, Request};
use crate::types::{LogId, Vote};
use crate::{NodeId, Types};
use openraft::raft::AppendEntriesRequest;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// Timeout of an append, plus time for its length. A lost message is sent again afterwards.
const APPEND_DEADLINE: Duration = Duration::from_secs(3);
/// Timeout of a heartbeat.
pub const HEARTBEAT_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct PendingAppend {
    pub vote: Vote,
    pub prev: Option<LogId>,
    /// The last entry of the message; for a heartbeat, the committed position in it.
    pub last: Option<LogId>,
    pub task: AbortOnDropHandle<Result<Answer, PeerError>>,
}

impl PendingAppend {
    pub fn of(links: &PeerClient, to: NodeId, rpc: AppendEntriesRequest<Types>) -> PendingAppend {
        let (vote, prev) = (rpc.vote, rpc.prev_log_id);
        let entries = rpc.entries.last().map(|entry| entry.log_id);
        let last = entries.or(rpc.leader_commit);
        let links = links.clone();
        let task = tokio::spawn(async move {
            let request = Request::Append(rpc);
            let deadline = if entries.is_some() {
                APPEND_DEADLINE
            } else {
                HEARTBEAT_DEADLINE
            };
            // A heartbeat also waits for the member's current flush.
            let deadline = deadline + links.disk_stall.allowance();
            links.call_as_leader(to, &request, vote, deadline).await
        });
        PendingAppend {
            vote,
            prev,
            last,
            task: AbortOnDropHandle::new(task),
        }
    }
}
