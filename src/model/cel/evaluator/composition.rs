//! The values of `variables.x`. Each is computed when an expression first uses it.

use crate::evaluator::Evaluator;
use crate::evaluator::value::{Error, Result, Value};
use crate::syntax::expression::Expression;

/// Upstream's cost of `variables` and its field.
const ACCESS_COST: u64 = 2;

/// A variable that an expression defines.
#[derive(Debug)]
pub struct Definition {
    pub name: Box<str>,
    /// The error if it does not compile.
    pub expression: std::result::Result<Expression, String>,
    /// The levels of the expression, and of the variables that it uses.
    pub depth: u32,
}

#[derive(Debug, Default)]
pub struct Composition<'a> {
    definitions: &'a [Definition],
    values: Vec<Option<Result<Value<'a>>>>,
    /// Cost of evaluating variables since it was last read. Upstream counts it apart from the expression.
    pub cost: u64,
}

impl<'a> Composition<'a> {
    pub fn new(definitions: &'a [Definition]) -> Composition<'a> {
        Composition {
            definitions,
            values: vec![None; definitions.len()],
            cost: 0,
        }
    }
}

impl<'a> Evaluator<'a> {
    /// The cost of the last expression, with the variables that it was the first to use.
    pub fn take_cost(&mut self) -> u64 {
        let variables = std::mem::take(&mut self.composition.cost);
        self.meter.take_cost().saturating_add(variables)
    }

    #[inline(never)]
    #[expect(
        clippy::indexing_slicing,
        reason = "the checker has found the variable"
    )]
    pub(crate) fn composed(&mut self, index: usize) -> Result<Value<'a>> {
        self.meter.charge(ACCESS_COST)?;
        if let Some(value) = &self.composition.values[index] {
            return value.clone();
        }
        let definition = &self.composition.definitions[index];
        let name = &definition.name;
        let value = match &definition.expression {
            Err(error) => Err(Error::new(format!(
                "composited variable {name:?} fails to compile: {error}"
            ))),
            Ok(expression) => self.isolated(expression).map_err(|error| {
                Error::new(format!(
                    "composited variable {name:?} fails to evaluate: {error}"
                ))
            }),
        };
        self.composition.values[index] = Some(value.clone());
        value
    }

    /// Evaluates an expression that sees no variables of macros, and has a cost limit of its own.
    fn isolated(&mut self, expression: &'a Expression) -> Result<Value<'a>> {
        let scope = std::mem::take(&mut self.scope);
        let cost = std::mem::take(&mut self.meter.cost);
        let allocations = self.meter.allocations();
        let value = self.evaluate(expression);
        self.meter.retain_since(allocations);
        let own_cost = std::mem::replace(&mut self.meter.cost, cost);
        self.composition.cost = self.composition.cost.saturating_add(own_cost);
        self.scope = scope;
        value
    }
}
