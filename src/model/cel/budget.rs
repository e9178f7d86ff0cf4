//! Upstream's limits on the estimated costs of rules, and our limit on compiling.

use std::cell::Cell;

/// The estimated cost that a single rule may have, times how often it runs.
pub const RULE_COST_MAX: u64 = 10_000_000;
/// The estimated cost that all rules of a schema may have.
pub const SCHEMA_COST_MAX: u64 = 100_000_000;
/// The cost that the rules of one object may have when they run.
pub const OBJECT_COST_MAX: u64 = 10_000_000;

/// Upstream's message if the estimated cost is above the limit. `name` is `estimated rule cost`,
/// `estimated messageExpression cost` or `x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema`.
pub fn over_budget(name: &str, cost: u64, limit: u64) -> Option<String> {
    if cost <= limit {
        return None;
    }
    let factor = cost as f64 / limit as f64;
    let factor = if factor > 100.0 {
        "more than 100x".into()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    Some(format!(
        "{name} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    ))
}

/// Steps that compiling one definition or policy may take. They last a second or two, and a step keeps about one byte.
const COMPILE_STEPS_MAX: usize = 32 << 20;
/// The steps of a node of a syntax tree.
pub(crate) const NODE_STEPS: usize = 200;
/// The steps of a byte of an expression, a regular expression or an error.
pub(crate) const BYTE_STEPS: usize = 8;

/// Limits the time and memory for compiling the expressions and regular expressions of one definition or policy. Upstream
/// limits only each expression.
#[derive(Debug, Default)]
pub struct CompileBudget(Cell<usize>);

impl CompileBudget {
    /// Estimates the memory of what was compiled.
    pub fn bytes(&self) -> usize {
        self.0.get().min(COMPILE_STEPS_MAX)
    }

    pub(crate) fn spend(&self, steps: usize) -> Result<(), String> {
        self.0.set(self.0.get().saturating_add(steps));
        if self.0.get() > COMPILE_STEPS_MAX {
            return Err(format!(
                "the expressions and patterns of this object exceed the limit of {COMPILE_STEPS_MAX} steps for compiling"
            ));
        }
        Ok(())
    }
}
