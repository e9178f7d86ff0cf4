//! The leader's lease: for a short time after a quorum has promised to elect nobody else, linearizable reads need no
//! round trip (Ongaro's thesis, 6.4.1).
//!
//! A member keeps its promise because it neither votes nor stands for [`SILENCE_MIN`] after it has heard the leader or has
//! started, unless the leader asks for that. Only the rates of the members' monotonic clocks matter, not their times.

use super::pre_vote::SILENCE_MIN;
use crate::NodeId;
use crate::core::RaftState;
use crate::types::Vote;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Half of what was promised, so that clocks may run at very different rates.
const LEASE: Duration = SILENCE_MIN.checked_div(2).expect("not zero");

#[derive(Debug, Default)]
pub struct LeaderLease(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    granted: Option<Grant>,
    /// The leadership that gets no more leases.
    revoked: Option<Vote>,
}

#[derive(Debug)]
struct Grant {
    vote: Vote,
    /// The voters of whom a quorum has promised.
    configs: Vec<BTreeSet<NodeId>>,
    until: Instant,
}

impl LeaderLease {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Records the promises of a quorum, which were requested at `asked`.
    pub fn grant(&self, leader: &RaftState, asked: Instant) {
        self.state().granted = Some(Grant {
            vote: leader.vote,
            configs: leader.configs.clone(),
            until: asked + LEASE,
        });
    }

    /// Call this before another member is asked to take over. The request may arrive at any later time.
    pub fn revoke(&self, vote: Vote) {
        self.state().revoked = Some(vote);
    }

    pub fn holds(&self, leader: &RaftState) -> bool {
        let state = self.state();
        state.revoked != Some(leader.vote)
            && state.granted.as_ref().is_some_and(|grant| {
                (grant.vote, &grant.configs) == (leader.vote, &leader.configs)
                    && Instant::now() < grant.until
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_ends_with_its_time_its_term_its_voters_or_a_transfer() {
        let leader = |term, voters: [NodeId; 3]| RaftState {
            vote: Vote::new_committed(term, 1),
            committed: None,
            leading: true,
            configs: vec![voters.into()],
        };
        let (lease, first) = (LeaderLease::default(), leader(1, [1, 2, 3]));
        assert!(!lease.holds(&first));
        lease.grant(&first, Instant::now());
        assert!(lease.holds(&first));
        assert!(!lease.holds(&leader(2, [1, 2, 3])) && !lease.holds(&leader(1, [1, 4, 5])));
        tokio::time::advance(LEASE).await;
        assert!(!lease.holds(&first));
        lease.revoke(first.vote);
        lease.grant(&first, Instant::now());
        assert!(!lease.holds(&first));
    }
}
