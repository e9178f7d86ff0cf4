//! Decides when a member starts an election. Pure functions.
//!
//! A member that was disconnected would return with a higher term and depose a healthy leader. So it first asks the
//! others whether they would vote for it (Ongaro's thesis, 9.6). They refuse while they hear a leader, or if their log
//! is ahead. openraft's own elections and pre-votes are off: its timeouts are fixed, and it knows neither witnesses
//! nor the heartbeats that bypass it.

use crate::NodeId;
use crate::types::LogId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// Silence of the leader after which members request pre-votes: three missing heartbeats. Target: 1.5 s from the death
/// of a leader to the next write.
pub const SILENCE_MIN: Duration = Duration::from_millis(600);
/// Members wait up to this much longer, each differently, so that they do not compete.
const JITTER_MS: u64 = 300;
/// Additional wait of a witness: a member with state is a better leader.
const WITNESS_EXTRA: Duration = Duration::from_millis(900);
/// Delay between attempts; grows with their number up to four times this.
const RETRY: Duration = Duration::from_millis(150);

/// The input of the decision.
#[derive(Debug, Clone, Copy)]
pub struct ElectionView {
    pub number: NodeId,
    pub voter: bool,
    /// No other member votes.
    pub only_voter: bool,
    pub leading: bool,
    pub witness: bool,
    /// Time since the last heartbeat of a leader.
    pub leader_silence: Duration,
    /// Additional wait while this member's disk is slow.
    pub allowance: Duration,
    /// Whether the leader asked this member to take over.
    pub transfer_requested: bool,
    /// Whether a member with state recently requested a pre-vote, with a log behind this one's.
    pub lagging_member_seen: bool,
    /// Attempts since the last heartbeat of a leader.
    pub tries: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionStep {
    /// Do nothing until something changes.
    Idle,
    /// Check again after this time.
    Wait(Duration),
    /// Request pre-votes.
    RequestPreVotes,
    /// Start an election at once.
    StartElection,
}

/// This member's next step.
pub fn decide(view: &ElectionView) -> ElectionStep {
    if view.leading || !view.voter {
        return ElectionStep::Idle;
    }
    if view.only_voter || view.transfer_requested {
        return ElectionStep::StartElection;
    }
    let patience = silence_limit(view);
    if view.leader_silence < patience {
        return ElectionStep::Wait(patience.saturating_sub(view.leader_silence));
    }
    ElectionStep::RequestPreVotes
}

/// How long a leader may be silent before this member requests pre-votes.
pub fn silence_limit(view: &ElectionView) -> Duration {
    let mut hasher = DefaultHasher::new();
    (view.number, view.tries).hash(&mut hasher);
    let spread = Duration::from_millis(hasher.finish() % JITTER_MS);
    let extra = if view.witness && !view.lagging_member_seen {
        WITNESS_EXTRA
    } else {
        Duration::ZERO
    };
    SILENCE_MIN + spread + extra + view.allowance
}

/// The delay after a failed attempt.
pub fn retry_delay(number: NodeId, tries: u32) -> Duration {
    let mut hasher = DefaultHasher::new();
    (number, tries, "pause").hash(&mut hasher);
    let spread = Duration::from_millis(hasher.finish() % JITTER_MS);
    RETRY * tries.clamp(1, 4) + spread
}

/// The answer to a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Yes,
    /// A leader was heard recently, or is being elected.
    LeaderLives,
    /// The candidate lacks entries that this member has.
    LogBehind,
    /// The candidate is not a voter.
    NotVoter,
}

/// The state of the member that answers a pre-vote.
#[derive(Debug, Clone, Copy)]
pub struct VoterState {
    pub asker_votes: bool,
    /// Whether it is the leader, recently confirmed by a quorum.
    pub leading: bool,
    pub silence: Duration,
    pub last: Option<LogId>,
}

pub fn answer(state: &VoterState, asker_last: Option<LogId>) -> Verdict {
    if !state.asker_votes {
        Verdict::NotVoter
    } else if state.leading || state.silence < SILENCE_MIN {
        Verdict::LeaderLives
    } else if asker_last < state.last {
        Verdict::LogBehind
    } else {
        Verdict::Yes
    }
}

/// Whether the members that agreed are a majority of every active configuration.
pub fn is_quorum(configs: &[BTreeSet<NodeId>], yes: &BTreeSet<NodeId>) -> bool {
    configs
        .iter()
        .all(|voters| voters.intersection(yes).count() * 2 > voters.len())
}

/// Whether to start an election after these answers.
pub fn should_stand(
    me: NodeId,
    configs: &[BTreeSet<NodeId>],
    answers: &BTreeMap<NodeId, Verdict>,
) -> bool {
    let mut yes: BTreeSet<NodeId> = answers
        .iter()
        .filter(|(_, verdict)| **verdict == Verdict::Yes)
        .map(|(number, _)| *number)
        .collect();
    yes.insert(me);
    is_quorum(configs, &yes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn view() -> ElectionView {
        ElectionView {
            number: 7,
            voter: true,
            only_voter: false,
            leading: false,
            witness: false,
            leader_silence: Duration::ZERO,
            allowance: Duration::ZERO,
            transfer_requested: false,
            lagging_member_seen: false,
            tries: 0,
        }
    }

    #[allow(clippy::unnecessary_wraps)] // as votes have it
    fn log(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(term, index))
    }

    #[test]
    fn who_stands_and_when() {
        let silent = Duration::from_secs(2);
        let table = [
            (
                ElectionView {
                    leading: true,
                    leader_silence: silent,
                    ..view()
                },
                ElectionStep::Idle,
            ),
            (
                ElectionView {
                    voter: false,
                    leader_silence: silent,
                    ..view()
                },
                ElectionStep::Idle,
            ),
            (
                ElectionView {
                    only_voter: true,
                    ..view()
                },
                ElectionStep::StartElection,
            ),
            (
                ElectionView {
                    transfer_requested: true,
                    ..view()
                },
                ElectionStep::StartElection,
            ),
            (
                ElectionView {
                    leader_silence: silent,
                    ..view()
                },
                ElectionStep::RequestPreVotes,
            ),
        ];
        for (view, step) in table {
            assert_eq!(decide(&view), step, "{view:?}");
        }
        assert!(matches!(decide(&view()), ElectionStep::Wait(_)));
        let witness = ElectionView {
            witness: true,
            ..view()
        };
        assert!(silence_limit(&witness) > silence_limit(&view()));
        let needed = ElectionView {
            lagging_member_seen: true,
            ..witness
        };
        assert!(silence_limit(&needed) < silence_limit(&witness));
    }

    #[test]
    fn a_member_that_hears_a_leader_or_knows_more_says_no() {
        let state = VoterState {
            asker_votes: true,
            leading: false,
            silence: Duration::from_secs(1),
            last: log(3, 10),
        };
        assert_eq!(answer(&state, log(3, 10)), Verdict::Yes);
        assert_eq!(answer(&state, log(4, 2)), Verdict::Yes);
        assert_eq!(answer(&state, log(3, 9)), Verdict::LogBehind);
        assert_eq!(answer(&state, None), Verdict::LogBehind);
        let hears = VoterState {
            silence: Duration::from_millis(200),
            ..state
        };
        assert_eq!(answer(&hears, log(9, 99)), Verdict::LeaderLives);
        let leads = VoterState {
            leading: true,
            ..state
        };
        assert_eq!(answer(&leads, log(9, 99)), Verdict::LeaderLives);
        let stranger = VoterState {
            asker_votes: false,
            ..state
        };
        assert_eq!(answer(&stranger, log(9, 99)), Verdict::NotVoter);
    }

    proptest! {
        /// Two members can never both win with disjoint groups of voters.
        #[test]
        fn quorums_meet(voters in proptest::collection::btree_set(0u64..9, 1..6), split in proptest::collection::btree_set(0u64..9, 0..6)) {
            let configs = [voters.clone()];
            let one: BTreeSet<_> = voters.intersection(&split).copied().collect();
            let other: BTreeSet<_> = voters.difference(&split).copied().collect();
            prop_assert!(!(is_quorum(&configs, &one) && is_quorum(&configs, &other)));
        }
    }
}
