//! Limits how many plans are executed at the same time.
//!
//! A plan normally takes as long as the store. One that takes much longer waits for something else, such as an admission
//! webhook that hangs. It gives up its slot, so that it does not delay the plans of other objects.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;

/// Plans that wait for the store, not for a processor.
const FAST_MAX: usize = 8;
/// Many times what a slow board needs for a plan.
const SLOW_AFTER: Duration = Duration::from_secs(2);
/// All plans, which keep their objects in memory.
const PLANS_MAX: usize = 64;

/// When each running plan has begun.
pub struct PlanSlots<K>(HashMap<K, Instant>);

impl<K: Eq + Hash> PlanSlots<K> {
    pub fn new() -> PlanSlots<K> {
        PlanSlots(HashMap::new())
    }

    pub fn begin(&mut self, key: K, now: Instant) {
        self.0.insert(key, now);
    }

    pub fn end(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// When the next plan may begin. `None`: only after another one has ended.
    pub fn next_free(&self, now: Instant) -> Option<Instant> {
        if self.0.len() >= PLANS_MAX {
            return None;
        }
        let slow_at = self.0.values().map(|began| *began + SLOW_AFTER);
        let fast: Vec<Instant> = slow_at.filter(|at| *at > now).collect();
        if fast.len() < FAST_MAX {
            return Some(now);
        }
        fast.into_iter().min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_plans_do_not_block_others() {
        let start = Instant::now();
        let mut slots = PlanSlots::new();
        for key in 0..FAST_MAX {
            assert_eq!(slots.next_free(start), Some(start));
            slots.begin(key, start);
        }
        let later = start + SLOW_AFTER;
        assert_eq!(slots.next_free(start), Some(later));
        assert_eq!(slots.next_free(later), Some(later));
        slots.end(&0);
        assert_eq!(slots.next_free(start), Some(start));
        for key in 0..PLANS_MAX {
            slots.begin(key, start);
        }
        assert_eq!(slots.next_free(later), None);
    }
}
