//! Reports a cluster that keeps changing its leader. Each change stops writes for a moment, and restarts the controllers.

use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// More than one election for each of five servers, as in a rolling upgrade.
const ELECTIONS_MAX: usize = 8;
const WINDOW: Duration = Duration::from_mins(2);
/// Long enough for the next look at `status`.
const SHOWN: Duration = Duration::from_mins(5);

#[derive(Default)]
pub struct Elections {
    term: Option<u64>,
    recent: VecDeque<Instant>,
}

impl Elections {
    pub fn observe(&mut self, term: u64) {
        if !self.is_frequent(term, Instant::now()) {
            return;
        }
        let problem = HostProblem {
            predicate: format!(
                "has seen more than {ELECTIONS_MAX} elections of a leader within two minutes"
            ),
            remedy: "check the servers' links, power and load".to_owned(),
            is_urgent: false,
        };
        host_problems::set_for_a_while(HostCode::FrequentElections, "", problem, SHOWN);
    }

    /// The terms that a server has missed count as one.
    fn is_frequent(&mut self, term: u64, now: Instant) -> bool {
        if self.term.replace(term).is_none_or(|before| before == term) {
            return false;
        }
        self.recent.push_front(now);
        self.recent.truncate(ELECTIONS_MAX + 1);
        let oldest = self.recent.get(ELECTIONS_MAX);
        oldest.is_some_and(|&oldest| now - oldest < WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_new_terms_in_a_short_time_are_frequent() {
        for (seconds_apart, terms_apart, expected) in
            [(5, 1, true), (30, 100, false), (5, 0, false)]
        {
            let (mut elections, start) = (Elections::default(), Instant::now());
            let is_reported = (0..20).any(|round| {
                elections.is_frequent(
                    round * terms_apart,
                    start + Duration::from_secs(round * seconds_apart),
                )
            });
            assert_eq!(
                is_reported, expected,
                "{seconds_apart} s, {terms_apart} terms"
            );
        }
    }
}
