//! What openraft has told the log. openraft answers nothing while it waits for a flush, so linearizable reads use this then.
//!
//! That is safe because openraft passes a vote to the log before anybody learns of it, and a commit before it is applied.

use crate::NodeId;
use crate::core::{RaftState, ServerMetrics};
use openraft::{LogId, ServerState, Vote};

#[derive(Debug, Clone, Copy, Default)]
pub struct LogView {
    /// Set before it is written.
    pub vote: Option<Vote<NodeId>>,
    pub committed: Option<LogId<NodeId>>,
    /// The last change of the membership that was appended under this vote.
    pub membership: Option<LogId<NodeId>>,
}

impl LogView {
    /// `None`: the metrics lag behind a vote or a change of the membership.
    pub fn raft_state(&self, metrics: &ServerMetrics) -> Option<RaftState> {
        let is_current = self.vote == Some(metrics.vote)
            && self.membership <= *metrics.membership_config.log_id();
        is_current.then(|| RaftState {
            vote: metrics.vote,
            committed: self.committed,
            leading: metrics.state == ServerState::Leader,
            configs: metrics
                .membership_config
                .membership()
                .get_joint_config()
                .clone(),
        })
    }
}
