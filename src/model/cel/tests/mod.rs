mod admission;
mod any_arguments;
mod costs;
mod language;
mod library;
mod limits;
mod objects;
mod types;

use crate::{OldSelf, Program, Type};
use serde_json::Value;

/// Evaluates a rule on an object without a schema. Errors have the text that users see.
fn run(rule: &str, object: &Value) -> Result<bool, String> {
    let program = Program::rule(rule, &Type::any(), OldSelf::Required)?;
    let evaluation = program.is_satisfied(object, None);
    evaluation.result.map_err(|fault| fault.to_string())
}

/// Checks that all rules are true.
#[track_caller]
fn all_true(rules: &[&str], object: &Value) {
    for rule in rules {
        assert_eq!(run(rule, object), Ok(true), "{rule}");
    }
}

/// Checks that all rules fail with messages that contain a text.
#[track_caller]
fn all_fail(rules: &[(&str, &str)], object: &Value) {
    for (rule, message) in rules {
        let result = run(rule, object);
        let fault = result.as_ref().err();
        assert!(
            fault.is_some_and(|fault| fault.contains(message)),
            "{rule}: {result:?}, not {message}"
        );
    }
}
