//! Finds counters or classes of pods by their controller. Every workload has counters for the default spreading, so
//! comparing each counter with each class would take quadratic time.

use std::collections::BTreeSet;

/// Slab numbers with the uid of their controller.
#[derive(Debug, Default)]
pub struct OwnerIndex(BTreeSet<(Option<String>, usize)>);

impl OwnerIndex {
    pub fn insert(&mut self, owner: Option<&String>, number: usize) {
        self.0.insert((owner.cloned(), number));
    }

    pub fn remove(&mut self, owner: Option<&String>, number: usize) {
        self.0.remove(&(owner.cloned(), number));
    }

    /// `None` finds those without a controller.
    pub fn get(&self, owner: Option<&String>) -> impl Iterator<Item = usize> {
        let range = (owner.cloned(), 0)..=(owner.cloned(), usize::MAX);
        self.0.range(range).map(|(_, number)| *number)
    }
}
