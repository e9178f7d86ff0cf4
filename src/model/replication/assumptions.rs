//! The blocks that a primary has taken without proof.
//!
//! After a crash, a block that fails its checksum is either an interrupted write or rot, and only another copy can tell which.
//! If none answers, the primary assumes an interrupted write. These notes keep it from later overwriting a copy with the original.

use serde::{Deserialize, Serialize};

/// They are part of the volume's record. A crash leaves only a few such blocks that are read before they are written again.
pub const ASSUMPTIONS_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assumption {
    pub block: u64,
    /// The checksum that the block should have had, if that is known.
    pub expected: Option<u64>,
    /// The checksum of what was taken. `None`: the block has been overwritten since.
    pub taken: Option<u64>,
}

impl Assumption {
    /// Whether a block with this checksum may be the original of what the volume has now.
    pub fn is_contradicted_by(&self, sum: u64) -> bool {
        self.taken.is_some_and(|taken| taken != sum)
            && self.expected.is_none_or(|expected| expected == sum)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assumptions {
    /// Through the volume's life.
    pub count: u64,
    /// The oldest first.
    pub recent: Vec<Assumption>,
}

impl Assumptions {
    pub fn add(&mut self, assumption: Assumption) {
        if self.recent.len() >= ASSUMPTIONS_MAX {
            self.recent.remove(0);
        }
        self.recent.push(assumption);
        self.count = self.count.saturating_add(1);
    }

    /// Those that a copy with `known` has not seen. `None`: they are too many to be listed.
    pub fn since(&self, known: &Assumptions) -> Option<Vec<Assumption>> {
        let is_listed = self.count.saturating_sub(known.count) <= self.recent.len() as u64;
        let mut unseen = self.recent.clone();
        unseen.retain(|assumption| !known.recent.contains(assumption));
        is_listed.then_some(unseen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_learns_all_new_assumptions_or_that_some_are_forgotten() {
        let first = |count: usize| {
            let mut assumptions = Assumptions::default();
            for block in 0..count as u64 {
                assumptions.add(Assumption {
                    block,
                    expected: Some(2),
                    taken: Some(3),
                });
            }
            assumptions
        };
        let unseen = |count| first(count).since(&first(5)).map(|unseen| unseen.len());

        assert_eq!(unseen(5), Some(0));
        assert_eq!(unseen(5 + ASSUMPTIONS_MAX), Some(ASSUMPTIONS_MAX));
        assert_eq!(unseen(6 + ASSUMPTIONS_MAX), None);
    }
}
