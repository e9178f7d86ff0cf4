//! Limits on what an evaluation may do.

use crate::evaluator::value::{Error, Result, Value};

/// Steps that an evaluation may take. Upstream's cost does not see all work: `size(text)` costs 1, however long the text is.
/// A step is a comparison, a few states of a regular expression, or the reading of a few bytes.
const STEPS_MAX: u64 = 1 << 22;
/// So that an expression that reaches the limit on steps has also cost as much as it may.
const STEPS_PER_COST: u64 = 4;
const BYTES_PER_STEP: usize = 32;
const STATES_PER_STEP: u64 = 16;
const NODES_PER_STEP: u64 = 8;
/// Bytes that an evaluation may allocate. Only what the condition of a macro allocates is counted as freed. Upstream's cost
/// allows about 10 MB.
const ALLOCATED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Counts what an evaluation does, and ends it at the limits.
#[derive(Debug)]
pub struct Meter {
    /// In upstream's units.
    pub cost: u64,
    pub cost_max: u64,
    steps: u64,
    nodes: u64,
    allocated: usize,
    /// The part of `allocated` that other expressions will use again.
    retained: usize,
}

impl Meter {
    pub fn new(cost_max: u64) -> Meter {
        Meter {
            cost: 0,
            cost_max,
            steps: 0,
            nodes: 0,
            allocated: 0,
            retained: 0,
        }
    }

    /// The memory allocated and retained so far.
    pub fn allocations(&self) -> (usize, usize) {
        (self.allocated, self.retained)
    }

    /// Retains what was allocated since then.
    pub fn retain_since(&mut self, (allocated, retained): (usize, usize)) {
        self.retained = retained.saturating_add(self.allocated.saturating_sub(allocated));
    }

    /// Counts what was allocated since then as freed, unless it is retained.
    pub fn free_since(&mut self, (allocated, retained): (usize, usize)) {
        self.allocated = allocated.saturating_add(self.retained.saturating_sub(retained));
    }

    /// Returns the cost so far, and counts anew for the next expression.
    pub fn take_cost(&mut self) -> u64 {
        self.allocated = self.retained;
        let steps = std::mem::take(&mut self.steps);
        std::mem::take(&mut self.cost).max(steps / STEPS_PER_COST)
    }

    pub fn charge(&mut self, cost: u64) -> Result<()> {
        self.cost = self.cost.saturating_add(cost);
        if self.cost > self.cost_max {
            Err(Error::Limit)
        } else {
            Ok(())
        }
    }

    pub fn step(&mut self, steps: u64) -> Result<()> {
        self.steps = self.steps.saturating_add(steps);
        if self.steps > STEPS_MAX {
            Err(Error::Limit)
        } else {
            Ok(())
        }
    }

    /// Before a node of the syntax tree is evaluated. Many nodes have no cost.
    pub fn node(&mut self) -> Result<()> {
        self.nodes += 1;
        self.step(u64::from(self.nodes.is_multiple_of(NODES_PER_STEP)))
    }

    /// Before a value becomes an item of a list.
    pub fn keep(&mut self, value: &Value) -> Result<()> {
        self.allocate(size_of::<Value>() + value.copied_bytes())
    }

    /// Before bytes are read.
    pub fn read(&mut self, bytes: usize) -> Result<()> {
        self.step(1 + (bytes / BYTES_PER_STEP) as u64)
    }

    /// Before a regular expression is searched for. Each byte can meet each of its states.
    pub fn search(&mut self, states: u64, bytes: usize) -> Result<()> {
        self.step(1 + states.saturating_mul(bytes as u64) / STATES_PER_STEP)
    }

    /// Before bytes are allocated and written.
    pub fn allocate(&mut self, bytes: usize) -> Result<()> {
        self.allocated = self.allocated.saturating_add(bytes);
        if self.allocated > ALLOCATED_BYTES_MAX {
            return Err(Error::Limit);
        }
        self.read(bytes)
    }
}
