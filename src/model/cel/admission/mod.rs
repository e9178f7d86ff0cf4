//! The expressions of admission: `matchConditions` of webhooks and policies, and what else a policy computes.
//!
//! ```text
//! let declarations = Declarations { has_authorizer: true, ..Declarations::default() };
//! let conditions = MatchConditions::compile([("name", "object.spec.replicas > 1")], declarations, &Compiler::default());
//! let bindings = Bindings { object: Some(&object), request: &request, authorizer: Some(&authorizer), ..bindings };
//! conditions.are_met(&bindings, &Variables::default(), &mut budget)   // Ok(bool), or upstream's message
//! ```

mod activation;
mod compiler;
mod match_conditions;
mod reservation;

pub use activation::{Activation, Bindings, EvaluationError};
pub use compiler::{CompileError, Compiler, Declarations, Output, Program, Variables};
pub use match_conditions::MatchConditions;
