//! Which flushes a copy has. Epochs cannot say that, because cards and snapshots go back in time.
//!
//! Flushes with writes are counted through the volume's life. Each start of a primary begins a generation with a random
//! ID, so two copies that have gone on separately differ in it, like raft's logs in their terms.

use super::Assumptions;
use serde::{Deserialize, Serialize};

/// A copy that was away for more generations cannot be compared, and is kept.
pub const GENERATIONS_MAX: usize = 32;

/// The flushes from `first` to `last`, made by one process of one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u32, u64, u64)", into = "(u32, u64, u64)")]
pub struct Generation {
    pub id: u32,
    pub first: u64,
    pub last: u64,
}

impl From<(u32, u64, u64)> for Generation {
    fn from((id, first, last): (u32, u64, u64)) -> Generation {
        Generation { id, first, last }
    }
}

impl From<Generation> for (u32, u64, u64) {
    fn from(generation: Generation) -> (u32, u64, u64) {
        (generation.id, generation.first, generation.last)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The oldest first.
    pub generations: Vec<Generation>,
    /// The last flush that is known to have returned to the application. Later ones may be lost in a power cut.
    pub acknowledged: u64,
    #[serde(default)]
    pub assumptions: Assumptions,
}

impl History {
    pub fn is_empty(&self) -> bool {
        self.generations.is_empty()
    }

    /// The last flush that has begun.
    pub fn last(&self) -> u64 {
        self.generations.last().map_or(0, |newest| newest.last)
    }

    /// The generation of the last acknowledged flush.
    pub fn acknowledged_generation(&self) -> Option<&Generation> {
        self.generations
            .iter()
            .find(|generation| (generation.first..=generation.last).contains(&self.acknowledged))
    }

    /// Whether this history proves that its copy has every flush that `other` knows to be acknowledged.
    pub fn contains(&self, other: &History) -> bool {
        let Some(needed) = other.acknowledged_generation() else {
            return true;
        };
        let has_it = |own: &Generation| own.id == needed.id && own.last >= other.acknowledged;
        self.generations.iter().any(has_it)
    }

    /// Like [`Self::contains`], but also true if `other` is too old to compare. That is no reason to destroy its copy.
    pub fn covers(&self, other: &History) -> bool {
        let is_forgotten = |oldest: &Generation| other.acknowledged < oldest.first;
        self.contains(other) || self.generations.first().is_some_and(is_forgotten)
    }

    /// Adds a generation, or extends the newest. Returns whether it is new.
    pub fn extend(&mut self, generation: Generation) -> bool {
        let newest = self.generations.last_mut();
        if let Some(newest) = newest.filter(|newest| newest.id == generation.id) {
            newest.last = newest.last.max(generation.last);
            return false;
        }

        if self.generations.len() >= GENERATIONS_MAX {
            let is_oldest_needed = self.acknowledged_generation() == self.generations.first();
            self.generations.remove(usize::from(is_oldest_needed));
        }
        self.generations.push(generation);
        true
    }

    /// Notes that this flush has returned.
    pub fn acknowledge(&mut self, flush: u64) {
        self.acknowledged = self.acknowledged.max(flush.min(self.last()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(generations: &[(u32, u64, u64)], acknowledged: u64) -> History {
        History {
            generations: generations.iter().copied().map(Generation::from).collect(),
            acknowledged,
            ..History::default()
        }
    }

    #[test]
    fn only_acknowledged_flushes_must_be_covered() {
        let own = history(&[(7, 1, 10), (8, 11, 20)], 20);
        for (other, expected) in [
            (history(&[], 0), true),
            (history(&[(7, 1, 10)], 10), true),
            (history(&[(7, 1, 11)], 10), true),
            (history(&[(7, 1, 11)], 11), false),
            (history(&[(7, 1, 10), (9, 11, 12)], 10), true),
            (history(&[(7, 1, 10), (9, 11, 12)], 11), false),
            (history(&[(7, 1, 10), (8, 11, 21)], 21), false),
        ] {
            assert_eq!(own.covers(&other), expected, "{other:?}");
        }
        assert!(!History::default().covers(&own));
    }

    #[test]
    fn old_generations_are_forgotten_but_not_the_acknowledged_one() {
        let first = history(&[(1, 1, 1)], 1);
        let mut acknowledged = first.clone();
        let mut unacknowledged = first.clone();
        for id in 2..100_u32 {
            let generation = Generation::from((id, id.into(), id.into()));
            unacknowledged.extend(generation);
            acknowledged.extend(generation);
            acknowledged.acknowledge(id.into());
        }
        assert_eq!(acknowledged.generations.len(), GENERATIONS_MAX);
        assert!(acknowledged.covers(&first) && !acknowledged.contains(&first));
        assert_eq!(unacknowledged.generations.len(), GENERATIONS_MAX);
        assert!(!History::default().covers(&unacknowledged));
    }
}
