//! openraft's network, over [`PeerTransport`](crate::PeerTransport).
//!
//! openraft waits only briefly for an append, and then sends the same entries again. On a slower link or disk
//! nothing would ever arrive. So a call continues after openraft has given up on it, and when openraft sends the same
//! entries again, it gets the answer to the call under way. The call may even have started before openraft's request
//! ([`crate::replication::progress`]).

use super::PeerError;
use super::peer_client::PeerClient;
use super::wire::{Answer, Refusal, Request};
use crate::log::disk_stall::FLUSH_TIME_MAX;
use crate::replication::append::{HEARTBEAT_DEADLINE, PendingAppend};
use crate::replication::progress::ReplicationProgress;
use crate::types::{LogId, Snapshot, Vote};
use crate::{Member, NodeId, Types};
use coracle_host::back_off;
use openraft::error::{
    Fatal, InstallSnapshotError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// How long openraft waits for one append. A late heartbeat holds up new entries for as long.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the news of a commit waits for the next entries, which carry it too.
const COMMIT_DELAY: Duration = Duration::from_millis(1);
/// A member that has forwarded a write or a read this recently gets the news at once, because its clients wait for it.
const WAITING_WITHIN: Duration = Duration::from_secs(1);
/// First and longest delay between attempts to reach an absent peer.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(400));

/// Creates openraft's clients for other members.
#[derive(Debug, Clone)]
pub struct Network {
    pub links: PeerClient,
    pub ahead: Arc<ReplicationProgress>,
}

/// openraft's client for one member.
#[derive(Debug)]
pub struct PeerNetwork {
    to: NodeId,
    witness: bool,
    links: PeerClient,
    ahead: Arc<ReplicationProgress>,
    entries: Option<PendingAppend>,
    send_heartbeat: Option<PendingAppend>,
    /// The newest commit in any of openraft's requests.
    committed: Option<LogId>,
    /// The request sent instead of appends while this leader has no quorum.
    reachability_check: Option<AbortOnDropHandle<Result<Answer, PeerError>>>,
    /// The last entry that the member has confirmed to this client.
    confirmed: Option<LogId>,
    /// Tells the member that it has lost entries.
    revert_notice: Option<AbortOnDropHandle<()>>,
}

#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("member {0:016x} refused: {1}")]
    Refused(NodeId, Refusal),
    #[error("member {0:016x} sent an unexpected answer")]
    Unexpected(NodeId),
    #[error("the call was aborted")]
    Ended,
    #[error("this member has lost its quorum; checking whether member {0:016x} is reachable")]
    Deaf(NodeId),
    #[error("member {0:016x} has lost entries that it had acknowledged")]
    Reverted(NodeId),
}

impl Failed {
    fn unreachable(&self) -> Unreachable {
        Unreachable::new(self)
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerNetwork;
    async fn new_client(&mut self, target: NodeId, node: &Member) -> PeerNetwork {
        // openraft first determines the follower's position.
        self.ahead.forget(target);
        PeerNetwork {
            to: target,
            witness: node.witness,
            links: self.links.clone(),
            ahead: Arc::clone(&self.ahead),
            entries: None,
            send_heartbeat: None,
            committed: None,
            reachability_check: None,
            confirmed: None,
            revert_notice: None,
        }
    }
}

impl PeerNetwork {
    fn unexpected(&self, answer: Answer) -> Failed {
        match answer {
            Answer::Refused(refusal) => Failed::Refused(self.to, refusal),
            _ => Failed::Unexpected(self.to),
        }
    }

    /// openraft cannot go back behind a confirmed entry, so the member has to rejoin.
    fn report_revert(&mut self, vote: Vote) -> Failed {
        if self
            .revert_notice
            .as_ref()
            .is_none_or(AbortOnDropHandle::is_finished)
        {
            let (links, to) = (self.links.clone(), self.to);
            // If it is lost, the next heartbeat finds the same.
            let call = async move {
                drop(
                    links
                        .call(to, &Request::Reverted { vote }, HEARTBEAT_DEADLINE)
                        .await,
                );
            };
            self.revert_notice = Some(AbortOnDropHandle::new(tokio::spawn(call)));
        }
        Failed::Reverted(self.to)
    }

    async fn append(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<NodeId>, Failed> {
        if self.links.has_lost_quorum() {
            return Err(self.check_reachable(&rpc).await);
        }
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let (vote, prev) = (rpc.vote, rpc.prev_log_id);
        // Taken before the call: a conflict is proof only if the entry was confirmed before it was asked for.
        let was_confirmed =
            prev.is_some() && prev <= self.confirmed.max(self.links.matched(self.to));
        let is_news = std::mem::replace(&mut self.committed, rpc.leader_commit) < rpc.leader_commit;
        if last.is_none() && is_news && self.do_entries_follow(&rpc).await {
            return Ok(AppendEntriesResponse::Success);
        }
        let answered = if last.is_some() {
            let answered = self.send(rpc).await;
            match &answered {
                Ok((Answer::Append(AppendEntriesResponse::Success), Some(sent))) => {
                    self.ahead
                        .record_up_to_date(&self.links, self.to, vote, *sent);
                }
                _ => self.ahead.forget(self.to),
            }
            answered
        } else {
            self.beat(rpc).await.map(|answer| (answer, None))
        };
        if let Ok((Answer::Append(AppendEntriesResponse::Success), sent)) = &answered {
            self.confirmed = self.confirmed.max(*sent).max(prev);
        }
        match answered {
            Ok((Answer::Append(AppendEntriesResponse::Conflict), _)) if was_confirmed => {
                Err(self.report_revert(vote))
            }
            Ok((Answer::Append(AppendEntriesResponse::Success), sent)) if sent < last => {
                Ok(AppendEntriesResponse::PartialSuccess(sent))
            }
            Ok((Answer::Append(response), _)) => Ok(response),
            Ok((other, _)) => Err(self.unexpected(other)),
            Err(e) => Err(e),
        }
    }

    /// Sends a heartbeat, without waiting for entries under way.
    async fn beat(&mut self, rpc: AppendEntriesRequest<Types>) -> Result<Answer, Failed> {
        let same = self.send_heartbeat.as_ref().is_some_and(|beat| {
            (beat.vote, beat.prev, beat.last) == (rpc.vote, rpc.prev_log_id, rpc.leader_commit)
        });
        if !same {
            self.send_heartbeat = Some(PendingAppend::of(&self.links, self.to, rpc));
        }
        let beat = self.send_heartbeat.as_mut().ok_or(Failed::Ended)?;
        // The call continues if openraft drops this future.
        let answer = (&mut beat.task).await;
        self.send_heartbeat = None;
        Ok(answer.map_err(|_| Failed::Ended)??)
    }

    /// openraft sends a heartbeat after each commit, which doubles the messages for a stream of writes. Returns whether
    /// this one can be left out, because new entries follow at once. Its answer would be known: the member has confirmed
    /// the same position, and leases rely on messages of their own ([`leader_lease`](crate::election::leader_lease)).
    async fn do_entries_follow(&self, rpc: &AppendEntriesRequest<Types>) -> bool {
        if self
            .links
            .activity
            .has_forwarded_within(self.to, WAITING_WITHIN)
        {
            return false;
        }
        let sent = self.ahead.sent_after(self.to, rpc.vote, rpc.prev_log_id);
        tokio::time::timeout(COMMIT_DELAY, sent).await.is_ok()
    }

    /// Replaces an append when the leader has no contact with a quorum: a request that does not claim leadership. Any
    /// answer counts as contact, after which appends continue.
    async fn check_reachable(&mut self, rpc: &AppendEntriesRequest<Types>) -> Failed {
        if self.reachability_check.is_none() {
            let entries = rpc.entries.last().map(|entry| entry.log_id);
            let last = entries.max(rpc.prev_log_id).max(rpc.leader_commit);
            let (links, to) = (self.links.clone(), self.to);
            let call = async move {
                let request = Request::PreVote { last };
                links.call(to, &request, HEARTBEAT_DEADLINE).await
            };
            self.reachability_check = Some(AbortOnDropHandle::new(tokio::spawn(call)));
        }
        let answer = match &mut self.reachability_check {
            // The request continues if openraft drops this future.
            Some(question) => question.await,
            None => return Failed::Ended,
        };
        self.reachability_check = None;
        match answer {
            Ok(Ok(_)) => Failed::Deaf(self.to),
            Ok(Err(e)) => e.into(),
            Err(_) => Failed::Ended,
        }
    }

    /// Sends entries, or waits for the answer if the same ones, or the first of them, are under way. Also returns the
    /// last entry sent.
    async fn send(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
    ) -> Result<(Answer, Option<LogId>), Failed> {
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let same = self.entries.as_ref().is_some_and(|entries| {
            (entries.vote, entries.prev) == (rpc.vote, rpc.prev_log_id) && entries.last <= last
        });
        if !same {
            let sent = self.ahead.take_sent(self.to, rpc.vote, rpc.prev_log_id);
            let sent = sent.filter(|sent| sent.last <= last);
            self.entries =
                Some(sent.unwrap_or_else(|| PendingAppend::of(&self.links, self.to, rpc)));
        }
        let entries = self.entries.as_mut().ok_or(Failed::Ended)?;
        let answer = (&mut entries.task).await;
        let sent = entries.last;
        self.entries = None;
        Ok((answer.map_err(|_| Failed::Ended)??, sent))
    }
}

impl RaftNetwork<Types> for PeerNetwork {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<NodeId>, RPCError<NodeId, Member, RaftError<NodeId>>> {
        let late = Timeout {
            action: RPCTypes::AppendEntries,
            id: self.links.local_member.number,
            target: self.to,
            timeout: ATTEMPT_TIMEOUT,
        };
        let answer = tokio::time::timeout(ATTEMPT_TIMEOUT, self.append(rpc)).await;
        answer
            .map_err(|_| late)?
            .map_err(|e| e.unreachable().into())
    }

    /// Unused: [`PeerNetwork::full_snapshot`] sends the chunks.
    async fn install_snapshot(
        &mut self,
        _rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<
        InstallSnapshotResponse<NodeId>,
        RPCError<NodeId, Member, RaftError<NodeId, InstallSnapshotError>>,
    > {
        Err(Failed::Unexpected(self.to).unreachable().into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<NodeId>, RPCError<NodeId, Member, RaftError<NodeId>>> {
        let handed_over = self.links.activity.transfer_request();
        let handed_over =
            handed_over.filter(|vote| vote.leader_id.term + 1 == request.vote.leader_id.term);
        let request = Request::Vote {
            request,
            handed_over,
        };
        match self.links.call(self.to, &request, FLUSH_TIME_MAX).await {
            Ok(Answer::Vote(response)) => Ok(response),
            Ok(other) => Err(self.unexpected(other).unreachable().into()),
            Err(e) => Err(Failed::from(e).unreachable().into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<Types, Fatal<NodeId>>> {
        let sending =
            crate::snapshot::sender::send(&self.links, self.to, self.witness, vote, snapshot);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = sending => sent,
        }
    }

    fn backoff(&self) -> Backoff {
        let (first, longest) = BACKOFF;
        let growing = std::iter::successors(Some(first), move |last| {
            Some(back_off::doubled(*last, longest))
        });
        Backoff::new(growing)
    }
}
