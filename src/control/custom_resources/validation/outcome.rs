//! Errors, and how many checks a value passed.

use crate::errors::{self, ERRORS_MAX, SHOWN_MAX};
use crate::go_format;
use crate::path::Path;
use coracle_schema::FieldError;
use serde_json::Value;

/// Bytes of an error that are written in the time of one step.
const BYTES_PER_STEP: usize = 32;
/// The steps of an error that may have been shortened from a whole object.
const LONG_ERROR_STEPS: u64 = 20_000;

#[derive(Debug, Default)]
pub struct Outcome {
    pub errors: Vec<FieldError>,
    pub matches: u64,
    /// The cost of writing the errors, until the validator has counted it.
    pub steps: u64,
}

impl Outcome {
    pub fn failed(error: FieldError) -> Outcome {
        let mut outcome = Outcome::default();
        outcome.fail(error);
        outcome
    }

    pub fn is_valid(&self) -> bool {
        self.errors.is_empty()
    }

    /// Adds an error, unless it is there already.
    pub fn fail(&mut self, error: FieldError) {
        self.steps += match error.field.len() + error.message.len() {
            SHOWN_MAX.. => LONG_ERROR_STEPS,
            bytes => (bytes / BYTES_PER_STEP) as u64,
        };
        self.add(error);
    }

    fn add(&mut self, error: FieldError) {
        if self.errors.len() < ERRORS_MAX && !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }

    pub fn merge(&mut self, other: Outcome) {
        self.matches += other.matches;
        self.steps += other.steps;
        if self.errors.is_empty() {
            self.errors = other.errors;
        } else {
            other.errors.into_iter().for_each(|error| self.add(error));
        }
    }
}

/// Where a value stands.
#[derive(Debug, Clone, Copy)]
pub struct FieldLocation<'a> {
    /// The field of the value that is checked, if it is not the object itself.
    pub base: Option<&'a Path<'a>>,
    /// The path from there.
    pub path: &'a Path<'a>,
}

impl FieldLocation<'_> {
    /// As messages call it; empty for the value itself.
    pub fn name(&self) -> String {
        if self.path.is_root() {
            String::new()
        } else {
            self.path.to_string()
        }
    }

    /// The field of an error.
    pub fn field(&self) -> String {
        let name = self.name();
        let name = name.trim_start_matches('.');
        match self.base {
            None if name.is_empty() => Path::ROOT.to_string(),
            None => name.to_owned(),
            Some(base) if name.is_empty() => base.to_string(),
            Some(base) => format!("{base}.{name}"),
        }
    }

    /// `spec.size in body should …`
    pub fn problem(&self, problem: &str) -> String {
        format!("{} in body {problem}", self.name())
    }

    pub fn invalid(&self, value: &Value, problem: &str) -> FieldError {
        errors::invalid(self.field(), value, problem)
    }

    /// An error of a combination of schemas, which upstream reports without a field.
    pub fn composite(&self, problem: &str) -> FieldError {
        let name = go_format::quoted(&self.name());
        let at = self.base.unwrap_or(&Path::ROOT);
        errors::invalid_text(at, "", format!("{name} {problem}"))
    }
}
