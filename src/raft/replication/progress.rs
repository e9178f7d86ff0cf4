//! Sends entries to followers while the leader's own disk still flushes them.
//!
//! openraft 0.9 flushes first and sends afterwards, so each write waits for two flushes in a row. Raft allows both at
//! once as long as the leader counts its own copy only after the flush (Ongaro's thesis, 10.2.1). So the log sends new
//! entries to all up-to-date followers before writing them. After the flush openraft requests the same entries, and
//! gets the answer to the message already sent.
//!
//! After a power cut a leader may therefore lack entries that followers have. It must not replace them with others, so
//! it never resumes an earlier leadership ([`Log::step_down`](crate::log::Log::step_down)).

use super::append::PendingAppend;
use crate::NodeId;
use crate::transport::peer_client::PeerClient;
use crate::types::{Entry, LogId, Vote};
use openraft::raft::AppendEntriesRequest;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// Followers known to have all entries of this member while it is the leader.
#[derive(Debug, Default)]
pub struct ReplicationProgress {
    members: Mutex<BTreeMap<NodeId, FollowerProgress>>,
    has_sent: Notify,
}

#[derive(Debug)]
struct FollowerProgress {
    links: PeerClient,
    /// The vote of this member as the leader.
    vote: Vote,
    last: LogId,
    /// A message sent before openraft requested it.
    sent: Option<PendingAppend>,
}

impl ReplicationProgress {
    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, FollowerProgress>> {
        // Safe after a panic: each change is a single insertion, removal or assignment.
        self.members.lock()
    }

    /// Records that `member` has everything up to `last`, as it told the leader with `vote`.
    pub fn record_up_to_date(&self, links: &PeerClient, member: NodeId, vote: Vote, last: LogId) {
        let one = FollowerProgress {
            links: links.clone(),
            vote,
            last,
            sent: None,
        };
        self.members().insert(member, one);
    }

    /// Forgets the progress of `member`.
    pub fn forget(&self, member: NodeId) {
        self.members().remove(&member);
    }

    /// Sends `entries`, which follow `prev`, to all followers that have everything before them.
    pub fn send(&self, prev: Option<LogId>, committed: Option<LogId>, entries: &[Entry]) {
        let Some(first) = entries.first() else {
            return;
        };
        for (member, one) in self.members().iter_mut() {
            // Another leader's entries are not ours to send. A term has only one leader.
            let is_own = one.vote.leader_id.term == first.log_id.leader_id.term;
            if !is_own || Some(one.last) != prev || one.links.has_lost_quorum() {
                continue;
            }
            let rpc = AppendEntriesRequest {
                vote: one.vote,
                prev_log_id: prev,
                entries: entries.to_vec(),
                leader_commit: committed,
            };
            one.sent = Some(PendingAppend::of(&one.links, *member, rpc));
        }
        self.has_sent.notify_waiters();
    }

    /// Resolves when entries are under way to `member`, which has confirmed everything up to `prev` before them.
    pub async fn sent_after(&self, member: NodeId, vote: Vote, prev: Option<LogId>) {
        let is_it = |sent: &PendingAppend| (sent.vote, sent.prev) == (vote, prev);
        loop {
            let next = self.has_sent.notified();
            if self
                .members()
                .get(&member)
                .is_some_and(|progress| progress.sent.as_ref().is_some_and(is_it))
            {
                return;
            }
            next.await;
        }
    }

    /// Takes the message already sent to `member` with the entries after `prev`.
    pub fn take_sent(
        &self,
        member: NodeId,
        vote: Vote,
        prev: Option<LogId>,
    ) -> Option<PendingAppend> {
        let mut members = self.members();
        let sent = members.get_mut(&member)?.sent.take();
        sent.filter(|sent| (sent.vote, sent.prev) == (vote, prev))
    }
}
