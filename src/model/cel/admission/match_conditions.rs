//! `matchConditions`, which decide whether a webhook or policy concerns a request.

use super::activation::{Activation, Bindings, EvaluationError};
use super::compiler::{CompileError, Compiler, Declarations, Output, Program, Variables};
use serde_json::Value as Json;

/// The cost that the conditions of one webhook or policy may have together.
const COST_MAX: u64 = 2_500_000;

#[derive(Debug, Default)]
pub struct MatchConditions(Vec<Result<Program, CompileError>>);

impl MatchConditions {
    /// Conditions that do not compile fail when they are evaluated.
    pub fn compile<'c>(
        expressions: impl IntoIterator<Item = &'c str>,
        declarations: Declarations,
        compiler: &Compiler,
    ) -> MatchConditions {
        let compile = |source| compiler.compile(source, Output::Bool, declarations);
        MatchConditions(expressions.into_iter().map(compile).collect())
    }

    /// Whether all conditions are true. One that is false decides even if others fail; the caller applies the failure policy
    /// to errors. `budget`: the cost that the conditions of all webhooks or policies may still have for a request.
    pub fn are_met(
        &self,
        bindings: &Bindings,
        variables: &Variables,
        budget: &mut u64,
    ) -> Result<bool, String> {
        if self.0.is_empty() {
            return Ok(true);
        }
        // Upstream does not show the namespace to conditions.
        let bindings = Bindings {
            namespace_object: None,
            ..*bindings
        };
        let limit = COST_MAX.min(*budget);
        let mut activation = Activation::new(&bindings, variables, limit);
        let result = self.evaluate(&mut activation);
        *budget -= limit - activation.remaining_budget();
        result
    }

    fn evaluate<'a>(&'a self, activation: &mut Activation<'a>) -> Result<bool, String> {
        let mut errors: Vec<String> = Vec::new();
        for program in &self.0 {
            let result = match program {
                Ok(program) => activation.evaluate(program),
                Err(error) => {
                    errors.push(format!("compilation error: {error}"));
                    continue;
                }
            };
            match result {
                Ok(Json::Bool(false)) => return Ok(false),
                Ok(_) => {}
                Err(error @ EvaluationError::OutOfBudget) => return Err(error.to_string()),
                Err(error) => errors.push(error.to_string()),
            }
        }
        errors.dedup();
        match &errors[..] {
            [] => Ok(true),
            [error] => Err(error.clone()),
            errors => Err(format!("[{}]", errors.join(", "))),
        }
    }
}
