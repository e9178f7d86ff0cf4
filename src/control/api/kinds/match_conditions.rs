//! Validates the `matchConditions` of webhooks and policies, with upstream's messages. That includes compiling them.

use super::FieldError;
use super::errors::Errors;
use coracle_cel::admission::{Compiler, Declarations, Output};
use coracle_object::json_fields::text;
use coracle_object::names;
use serde_json::Value;
use std::collections::HashSet;

const CONDITIONS_MAX: usize = 64;

/// Validates the conditions at `at` (`webhooks[0].matchConditions`).
pub fn validate(conditions: &[Value], declarations: Declarations, at: &str, errors: &mut Errors) {
    if conditions.len() > CONDITIONS_MAX {
        errors.push(FieldError::too_many(at, conditions.len(), CONDITIONS_MAX));
    }
    let compiler = Compiler::default();
    let mut seen = HashSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        let expression = text(condition, "/expression").trim();
        let expression_at = format!("{at}[{index}].expression");
        if expression.is_empty() {
            errors.push(FieldError::required(expression_at, ""));
        } else if let Err(error) = compiler.compile(expression, Output::Bool, declarations) {
            let detail = error.to_string();
            errors.push(FieldError::invalid(
                expression_at,
                &expression.into(),
                detail,
            ));
        }
        let (name, name_at) = (text(condition, "/name"), format!("{at}[{index}].name"));
        if name.is_empty() {
            errors.push(FieldError::required(name_at, ""));
            continue;
        }
        errors.check_rule(&name_at, name, names::check_qualified);
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(name_at, &name.into()));
        }
    }
}
