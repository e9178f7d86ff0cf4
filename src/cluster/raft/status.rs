//! This member's in-memory view of the cluster, for operators and metrics.

use super::core::Core;
use super::{Member, NodeId};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub number: NodeId,
    /// Whether it is the leader and recently had contact with a quorum.
    pub leads: bool,
    /// The leader known to this member.
    pub leader: Option<NodeId>,
    pub term: u64,
    /// Index of the newest entry in this member's log.
    pub last_log: Option<u64>,
    /// Index of the newest entry applied here.
    pub applied: u64,
    /// Entries up to this index are purged from this member's log.
    pub purged: Option<u64>,
    /// Whether a change of voters is in progress.
    pub changing: bool,
    /// Whether the log's current flush takes too long.
    pub stalled: bool,
    /// Why raft has stopped, if it has; the node must be restarted.
    pub ended: Option<String>,
    /// Whether it has lost data and not caught up since. Its members may then be out of date.
    pub rejoining: bool,
    pub members: Vec<MemberStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    pub number: NodeId,
    pub member: Member,
    /// Whether it is a voter; otherwise it is a learner.
    pub votes: bool,
    /// Time since its last message; `None`: no message since the process started. Zero for this member.
    pub silence: Option<Duration>,
    /// Index of the last entry it has; known on the leader only.
    pub matched: Option<u64>,
    /// Number of entries it lacks; known on the leader only.
    pub lag: Option<u64>,
}

pub fn status(core: &Core) -> Status {
    let number = core.number();
    let leads = core.leads();
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let configs = membership.get_joint_config();
    let last_log = metrics.last_log_index;
    let members = membership.nodes().map(|(id, member)| {
        let replication = metrics.replication.as_ref();
        let matched = match replication.and_then(|all| all.get(id)) {
            Some(matched) => Some(matched.map_or(0, |log| log.index)),
            None if *id == number && metrics.state == ServerState::Leader => last_log,
            None => None,
        };
        MemberStatus {
            number: *id,
            member: member.clone(),
            votes: configs.iter().any(|voters| voters.contains(id)),
            silence: if *id == number {
                Some(Duration::ZERO)
            } else {
                core.peers.activity.last_heard(*id)
            },
            matched,
            lag: matched
                .zip(last_log)
                .map(|(has, last)| last.saturating_sub(has)),
        }
    });
    Status {
        number,
        leads,
        leader: core.leader(),
        term: metrics.current_term,
        last_log,
        applied: *core.applied.borrow(),
        purged: core.log.purged(),
        changing: configs.len() > 1,
        stalled: core.peers.disk_stall.is_stalled(),
        ended: metrics
            .running_state
            .as_ref()
            .err()
            .map(ToString::to_string)
            .or_else(|| core.log.failure().map(|error| error.0)),
        rejoining: core.standing.limits().is_rejoining,
        members: members.collect(),
    }
}
