//! What openraft has told the log. openraft answers nothing while it waits for a flush, so linearizable reads use this then.
//!
//! That is safe because openraft passes a vote to the log before anybody learns of it, and a commit before it is applied.

use crate::core::{RaftState, ServerMetrics};
use crate::types::{LogId, Vote};
use openraft::ServerState;

#[derive(Debug, Clone, Copy, Default)]
pub struct LogView {
    /// Set before it is written.
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    /// The last change of the membership that was appended under this vote.
    pub membership: Option<LogId>,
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
