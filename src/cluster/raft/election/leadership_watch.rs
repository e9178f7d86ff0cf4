//! Reports the terms in which this member is the leader; tests check that no two members lead in the same term.

use crate::Raft;
use crate::core::ServerMetrics;
use crate::types::Watch;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

/// Watches this member's leadership.
#[derive(Clone)]
pub struct LeadershipWatch {
    metrics: Watch<ServerMetrics>,
}

impl std::fmt::Debug for LeadershipWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeadershipWatch").finish_non_exhaustive()
    }
}

impl LeadershipWatch {
    /// The current term if this member is the leader.
    pub fn leading_term(&mut self) -> Option<u64> {
        let metrics = self.metrics.borrow_and_update();
        let vote = metrics.vote;
        // A leader that has just voted for another member is still reported as leader for a moment.
        let own = vote.is_committed() && vote.leader_id.voted_for == metrics.id;
        (metrics.state == ServerState::Leader && own).then_some(vote.leader_id.term)
    }

    /// Waits for a change; false: raft has stopped.
    pub async fn changed(&mut self) -> bool {
        self.metrics.changed().await.is_ok()
    }
}

impl Raft {
    /// Watches this member's leadership.
    pub fn watch_leadership(&self) -> LeadershipWatch {
        LeadershipWatch {
            metrics: self.core.raft.server_metrics(),
        }
    }
}
