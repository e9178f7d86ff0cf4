//! Limits what all policies together may compute for one request.

use std::cell::Cell;

/// The cost that the expressions of one binding may have (upstream's `RuntimeCELCostBudget`, about a second).
const BINDING_COST_MAX: u64 = 10_000_000;
/// The cost that all policies may have for a request. Upstream stops at the request's timeout instead, but here others wait
/// for the same few cores.
const REQUEST_COST_MAX: u64 = 5 * BINDING_COST_MAX;

#[derive(Debug)]
pub struct Budget(Cell<u64>);

impl Default for Budget {
    fn default() -> Budget {
        Budget(Cell::new(REQUEST_COST_MAX))
    }
}

impl Budget {
    /// The remaining cost budget.
    pub fn for_binding(&self) -> u64 {
        self.0.get().min(BINDING_COST_MAX)
    }

    pub fn spend(&self, cost: u64) {
        self.0.set(self.0.get().saturating_sub(cost));
    }

    /// Lets a function spend from it.
    pub fn with<T>(&self, spend: impl FnOnce(&mut u64) -> T) -> T {
        let mut rest = self.0.get();
        let result = spend(&mut rest);
        self.0.set(rest);
        result
    }
}
