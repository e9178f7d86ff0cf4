//! Chooses the voters: a pure decision of the leader, one step at a time.
//!
//! A cluster has 1, 3 or 5 voters, depending on the number of eligible servers: an even number tolerates no more
//! failures than the odd one below it. A witness votes if that makes an even number of servers odd. It also replaces a
//! server that has been silent for long; when a third server takes that place, the witness stays as a learner. A voter
//! that has been silent for long is replaced by a present and caught-up learner, preferably a server. Without one it
//! stays a voter, because fewer voters would tolerate fewer failures.

use crate::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of voters: with each more, writes wait for one more disk.
pub const VOTERS_MAX: usize = 5;
/// Default silence after which a voter is replaced: longer than a board takes to restart, including an upgrade.
pub const REPLACE_AFTER: Duration = Duration::from_mins(3);
/// Longest silence of a member that counts as present.
pub const PRESENT_SILENCE_MAX: Duration = Duration::from_secs(3);
/// Entries a learner may lack and still count as caught up: the next messages contain them.
pub const LAG_MAX: u64 = 128;

/// A member as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    pub number: NodeId,
    pub witness: bool,
    /// Excluded from voting by an operator.
    pub standby: bool,
    pub votes: bool,
    pub silence: Duration,
    /// Number of missing entries, if known.
    pub lag: Option<u64>,
}

impl MemberView {
    fn is_present(&self) -> bool {
        self.silence < PRESENT_SILENCE_MAX
    }

    fn is_gone(&self, patience: Duration) -> bool {
        self.silence >= patience
    }

    fn is_ready(&self) -> bool {
        self.is_present() && self.lag.is_some_and(|lag| lag <= LAG_MAX)
    }
}

/// The input of the decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Situation {
    /// The leader itself.
    pub me: NodeId,
    pub members: Vec<MemberView>,
    /// The intended voters of an unfinished change.
    pub unfinished: Option<BTreeSet<NodeId>>,
    /// How long a voter may be silent before it is replaced.
    pub patience: Duration,
}

/// The next set of voters; `None`: no change.
pub fn next_voters(situation: &Situation) -> Option<BTreeSet<NodeId>> {
    if let Some(goal) = &situation.unfinished {
        return Some(goal.clone());
    }
    let members = &situation.members;
    let now: BTreeSet<NodeId> = numbers(members.iter().filter(|m| m.votes));
    let may: Vec<&MemberView> = members.iter().filter(|m| !m.standby).collect();
    let servers = may.iter().filter(|m| !m.witness).count();
    let witnesses = may.len() - servers;
    let (server_seats, witness_seat) = voter_counts(servers, witnesses > 0);
    let me = situation.me;
    let patience = situation.patience;
    let mut chosen = choose(
        me,
        patience,
        may.iter().filter(|m| !m.witness),
        server_seats,
    );
    chosen.extend(choose(
        me,
        patience,
        may.iter().filter(|m| m.witness),
        usize::from(witness_seat),
    ));
    if !witness_seat && witnesses > 0 {
        substitute_witness(me, patience, &may, &mut chosen);
    }
    if chosen.len() < server_seats + usize::from(witness_seat) {
        let all_may = now.iter().all(|n| may.iter().any(|m| m.number == *n));
        // An even number is kept while a learner catches up: fewer voters would be fewer copies.
        let awaits_learner = may
            .iter()
            .any(|m| !m.votes && m.is_present() && !m.is_ready());
        if all_may && (now.len() % 2 == 1 || awaits_learner) {
            return None;
        }
        if chosen.len() % 2 == 0 {
            let last = chosen.iter().rev().find(|n| **n != me).copied();
            last.map(|last| chosen.remove(&last));
        }
    }
    (chosen != now && is_safe(situation, &chosen)).then_some(chosen)
}

/// The number of voting servers, and whether a witness votes.
fn voter_counts(servers: usize, witness: bool) -> (usize, bool) {
    match servers {
        0 => (0, false),
        n if n >= VOTERS_MAX => (VOTERS_MAX, false),
        n if n % 2 == 1 => (n, false),
        n if witness => (n, true),
        n => (n - 1, false),
    }
}

/// Replaces a lost server by a present witness: with two of three servers left, the witness is the third voter.
fn substitute_witness(
    me: NodeId,
    patience: Duration,
    may: &[&MemberView],
    chosen: &mut BTreeSet<NodeId>,
) {
    let gone = may
        .iter()
        .find(|m| chosen.contains(&m.number) && m.number != me && m.is_gone(patience));
    let witness = may
        .iter()
        .find(|m| m.witness && (m.is_ready() || (m.votes && m.is_present())));
    if let (Some(gone), Some(witness)) = (gone, witness) {
        chosen.remove(&gone.number);
        chosen.insert(witness.number);
    }
}

/// Chooses voters in this order: the leader, present voters, ready learners, silent voters.
fn choose<'a>(
    me: NodeId,
    patience: Duration,
    from: impl Iterator<Item = &'a &'a MemberView>,
    seats: usize,
) -> BTreeSet<NodeId> {
    let mut ranked: Vec<(u8, NodeId)> = from
        .filter_map(|member| {
            let rank = match member {
                m if m.number == me => 0,
                m if m.votes && m.is_present() => 1,
                m if m.votes && !m.is_gone(patience) => 2,
                m if !m.votes && m.is_ready() => 3,
                m if m.votes => 4,
                _ => return None,
            };
            Some((rank, member.number))
        })
        .collect();
    ranked.sort_unstable();
    ranked.into_iter().take(seats).map(|(_, n)| n).collect()
}

/// Whether the new voters could immediately elect a leader and acknowledge writes.
fn is_safe(situation: &Situation, voters: &BTreeSet<NodeId>) -> bool {
    let there = situation
        .members
        .iter()
        .filter(|m| voters.contains(&m.number) && (m.number == situation.me || m.is_present()));
    // At least one of them must have the state.
    let state = situation
        .members
        .iter()
        .any(|m| voters.contains(&m.number) && !m.witness);
    state && there.count() * 2 > voters.len()
}

fn numbers<'a>(members: impl Iterator<Item = &'a MemberView>) -> BTreeSet<NodeId> {
    members.map(|member| member.number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn seen(number: NodeId, votes: bool) -> MemberView {
        MemberView {
            number,
            witness: false,
            standby: false,
            votes,
            silence: Duration::ZERO,
            lag: Some(0),
        }
    }

    fn next_of(members: Vec<MemberView>) -> Option<Vec<NodeId>> {
        let situation = Situation {
            me: 1,
            members,
            unfinished: None,
            patience: REPLACE_AFTER,
        };
        next_voters(&situation).map(|voters| voters.into_iter().collect())
    }

    fn silent(mut member: MemberView, silence: Duration) -> MemberView {
        member.silence = silence;
        member
    }

    #[test]
    fn a_cluster_grows_by_two() {
        assert_eq!(next_of(vec![seen(1, true)]), None);
        assert_eq!(next_of(vec![seen(1, true), seen(2, false)]), None);
        let three = vec![seen(1, true), seen(2, false), seen(3, false)];
        assert_eq!(next_of(three.clone()), Some(vec![1, 2, 3]));
        let mut behind = three.clone();
        behind[2].lag = Some(LAG_MAX + 1);
        assert_eq!(next_of(behind), None);
        let five = (1..=5).map(|n| seen(n, n <= 3)).collect();
        assert_eq!(next_of(five), Some(vec![1, 2, 3, 4, 5]));
        let seven = (1..=7).map(|n| seen(n, n <= 5)).collect();
        assert_eq!(next_of(seven), None);
    }

    #[test]
    fn a_witness_makes_two_three_and_leaves_again() {
        let mut witness = seen(9, false);
        witness.witness = true;
        let mut two = vec![seen(1, true), seen(2, false), witness.clone()];
        assert_eq!(next_of(two.clone()), Some(vec![1, 2, 9]));
        for member in &mut two {
            member.votes = true;
        }
        assert_eq!(next_of(two.clone()), None);
        two.push(seen(3, false));
        assert_eq!(next_of(two), Some(vec![1, 2, 3]));
        assert_eq!(next_of(vec![seen(1, true), witness]), None);
    }

    #[test]
    fn a_witness_stands_in_for_a_server_that_is_gone() {
        let mut witness = seen(9, false);
        witness.witness = true;
        let gone = silent(seen(3, true), REPLACE_AFTER);
        let mut members = vec![seen(1, true), seen(2, true), gone, witness];
        assert_eq!(next_of(members.clone()), Some(vec![1, 2, 9]));
        (members[2].votes, members[3].votes) = (false, true);
        assert_eq!(next_of(members.clone()), None);
        // It returns, catches up and votes again.
        members[2].silence = Duration::ZERO;
        assert_eq!(next_of(members.clone()), Some(vec![1, 2, 3]));
        // A witness that lacks entries or is absent cannot replace a server.
        members[2] = silent(seen(3, true), REPLACE_AFTER);
        members[3].votes = false;
        members[3].lag = Some(LAG_MAX + 1);
        assert_eq!(next_of(members), None);
    }

    #[test]
    fn a_dead_voter_is_replaced_and_not_before_there_is_someone() {
        let dead = silent(seen(3, true), REPLACE_AFTER);
        let voters = vec![seen(1, true), seen(2, true), dead.clone()];
        assert_eq!(next_of(voters.clone()), None);
        let mut replaced = voters.clone();
        replaced.push(seen(4, false));
        assert_eq!(next_of(replaced.clone()), Some(vec![1, 2, 4]));
        replaced[2].silence = REPLACE_AFTER / 2;
        assert_eq!(next_of(replaced), None);
    }

    #[test]
    fn operators_are_followed() {
        let mut members: Vec<MemberView> = (1..=4).map(|n| seen(n, n <= 3)).collect();
        members[2].standby = true;
        assert_eq!(next_of(members.clone()), Some(vec![1, 2, 4]));
        members.pop();
        assert_eq!(next_of(members), Some(vec![1]));
    }

    #[test]
    fn what_was_begun_is_ended() {
        let goal = BTreeSet::from([1, 2, 3]);
        let situation = Situation {
            me: 1,
            members: vec![seen(1, true), seen(2, true), seen(3, true)],
            unfinished: Some(goal.clone()),
            patience: REPLACE_AFTER,
        };
        assert_eq!(next_voters(&situation), Some(goal));
    }

    fn any_seen() -> impl Strategy<Value = Vec<MemberView>> {
        let one = (any::<[bool; 4]>(), 0u64..600, 0u64..300);
        proptest::collection::vec(one, 1..9).prop_map(|all| {
            let members = all.into_iter().enumerate();
            let members =
                members.map(
                    |(n, ([witness, standby, votes, known], silence, lag))| MemberView {
                        number: n as NodeId + 1,
                        witness: witness && n > 0,
                        standby: standby && n > 0,
                        votes: votes || n == 0,
                        silence: Duration::from_secs(if n == 0 { 0 } else { silence }),
                        lag: known.then_some(lag),
                    },
                );
            members.collect()
        })
    }

    proptest! {
        #[test]
        fn every_step_is_safe_and_they_end(members in any_seen()) {
            let mut situation = Situation { me: 1, members, unfinished: None, patience: REPLACE_AFTER };
            for _ in 0..4 {
                let Some(voters) = next_voters(&situation) else { return Ok(()) };
                prop_assert!(voters.contains(&1), "the leader keeps its seat");
                prop_assert!(voters.len() % 2 == 1 && voters.len() <= VOTERS_MAX);
                let there = situation.members.iter().filter(|m| voters.contains(&m.number) && m.is_present());
                prop_assert!(there.count() * 2 > voters.len());
                for member in &mut situation.members {
                    prop_assert!(!voters.contains(&member.number) || !member.standby);
                    prop_assert!(!voters.contains(&member.number) || member.votes || member.is_ready());
                    member.votes = voters.contains(&member.number);
                }
            }
            prop_assert!(false, "it goes on and on");
        }
    }
}
