//! Checks values against the keywords of a schema, in upstream's order and words.
//!
//! Follows the validator of `k8s.io/kube-openapi`, which also counts how many checks a value passes: of the branches of
//! `anyOf` and `oneOf`, only the errors of the best one are reported.

mod keywords;
mod outcome;
#[cfg(test)]
mod tests;

use crate::errors::{self, ERRORS_MAX};
use crate::path::Path;
use crate::structural::{Additional, Rule, Schema, item_key, items_by_key};
use coracle_object::json_fields::memory_bytes;
use coracle_schema::FieldError;
use keywords::check_type;
use outcome::{FieldLocation, Outcome};
use serde_json::{Map, Value};
use std::cell::Cell;

/// Maximum number of schemas that the parts of a value are compared with. Schemas with many alternatives for each item
/// of a long list need more, and would keep the server busy for minutes.
const STEPS_MAX: u64 = 5_000_000;

/// The cost of writing an error that is probably not reported.
const ERROR_STEPS: u64 = 8;

/// Bytes that are read or compared in the time of one step.
const BYTES_PER_STEP: usize = 256;

/// The steps that are left for one object, or for all defaults of a definition.
#[derive(Debug)]
pub struct Steps(Cell<u64>);

impl Default for Steps {
    fn default() -> Steps {
        Steps(Cell::new(STEPS_MAX))
    }
}

/// A value before an update. What was wrong before may stay wrong as long as it does not change.
#[derive(Debug, Clone, Copy)]
pub struct Previous<'a> {
    pub value: &'a Value,
    /// Says how the items of a list correspond to those before.
    pub schema: Schema<'a>,
}

impl<'a> Previous<'a> {
    fn field(self, name: &str) -> Option<Previous<'a>> {
        Some(Previous {
            value: self.value.get(name)?,
            schema: self.schema.field(name)?,
        })
    }
}

/// Checks a value. `at`: where errors are reported, if not in the object itself.
pub fn validate(
    schema: Schema<'_>,
    value: &Value,
    previous: Option<Previous<'_>>,
    at: Option<&Path<'_>>,
    steps: &Steps,
) -> Vec<FieldError> {
    let mut validator = Validator {
        base: at,
        steps: steps.0.get(),
    };
    let outcome = validator.value(schema, value, &Path::ROOT, previous);
    steps.0.set(validator.steps);
    if validator.steps == 0 {
        let problem = "it takes too long to compare the object with all alternatives of its schema";
        return vec![errors::invalid_text(at.unwrap_or(&Path::ROOT), "", problem)];
    }
    outcome.errors
}

struct Validator<'v> {
    base: Option<&'v Path<'v>>,
    steps: u64,
}

impl<'v> Validator<'v> {
    fn location<'a>(&self, path: &'a Path<'a>) -> FieldLocation<'a>
    where
        'v: 'a,
    {
        FieldLocation {
            base: self.base,
            path,
        }
    }

    fn spend(&mut self, steps: u64) {
        self.steps = self.steps.saturating_sub(steps);
    }

    /// Checks a value and everything in it. Drops the errors of values that did not change.
    fn value(
        &mut self,
        schema: Schema<'_>,
        value: &Value,
        at: &Path<'_>,
        previous: Option<Previous<'_>>,
    ) -> Outcome {
        let mut outcome = self.check(schema, value, at, previous);
        if let Some(previous) = previous.filter(|_| !outcome.is_valid()) {
            self.spend((memory_bytes(value) / BYTES_PER_STEP) as u64);
            if previous.value == value {
                outcome.errors.clear();
            }
        }
        outcome
    }

    /// Checks a value against a schema, or against one branch of it.
    fn check(
        &mut self,
        schema: Schema<'_>,
        value: &Value,
        at: &Path<'_>,
        previous: Option<Previous<'_>>,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        self.spend(schema.weight());
        if self.steps == 0 {
            return outcome;
        }
        let location = self.location(at);
        outcome.merge(check_type(schema, value, location));
        if !value.is_null() {
            outcome.merge(self.branches(schema, value, at, previous));
            match value {
                Value::String(text) => {
                    self.spend((text.len() / BYTES_PER_STEP) as u64);
                    self.spend(keywords::matching_steps(schema, text));
                    if self.steps == 0 {
                        return outcome;
                    }
                    outcome.merge(keywords::check_text(schema, text, location));
                }
                Value::Number(number) => {
                    outcome.merge(keywords::check_number(schema, number, location));
                }
                Value::Array(items) => {
                    self.items(schema, items, at, previous, &mut outcome);
                    outcome.merge(keywords::check_list(schema, items, location));
                }
                _ => {}
            }
            outcome.matches += 2;
        }
        outcome.merge(keywords::check_enum(schema, value, location));
        if let Value::Object(fields) = value {
            self.spend(fields.len() as u64 / 4);
            self.fields(schema, fields, at, previous, &mut outcome);
        }
        self.spend(std::mem::take(&mut outcome.steps));
        outcome
    }

    fn items(
        &mut self,
        schema: Schema<'_>,
        items: &[Value],
        at: &Path<'_>,
        previous: Option<Previous<'_>>,
        outcome: &mut Outcome,
    ) {
        let Some(of) = schema.items() else {
            return;
        };
        let old_items = previous.map(|previous| items_by_key(previous.schema, previous.value));
        let old_items = old_items.unwrap_or_default();
        let old_count = previous
            .and_then(|previous| previous.value.as_array())
            .map_or(0, Vec::len);
        self.spend(old_count as u64 / 4);
        for (index, item) in items.iter().enumerate() {
            let previous = previous.and_then(|previous| {
                Some(Previous {
                    value: old_items.get(&item_key(previous.schema, item)?)?,
                    schema: previous.schema.items()?,
                })
            });
            outcome.merge(self.value(of, item, &at.index(index), previous));
        }
    }

    fn fields(
        &mut self,
        schema: Schema<'_>,
        fields: &Map<String, Value>,
        at: &Path<'_>,
        previous: Option<Previous<'_>>,
        outcome: &mut Outcome,
    ) {
        let location = self.location(at);
        outcome.matches += 1;
        keywords::check_field_count(schema, fields.len(), location, outcome);
        for (name, value) in fields {
            if schema.property(name).is_some() {
                continue;
            }
            match schema.additional() {
                Additional::Schema(of) => {
                    let previous = previous.and_then(|previous| previous.field(name));
                    outcome.merge(self.value(of, value, &at.entry(name), previous));
                }
                Additional::Allowed(false) if outcome.errors.len() < ERRORS_MAX => {
                    let problem =
                        format!("{}.{name} in body is a forbidden property", location.name());
                    outcome.fail(location.invalid(&name.as_str().into(), &problem));
                }
                _ => {}
            }
        }
        // By name, as upstream's errors are sorted in tests.
        for (name, of) in schema.properties() {
            if let (Some(value), Some(of)) = (fields.get(name), of) {
                let previous = previous
                    .filter(|_| !(at.is_root() && matches!(name, "apiVersion" | "kind")))
                    .and_then(|previous| previous.field(name));
                outcome.merge(self.value(of, value, &at.field(name), previous));
            }
        }
        for rule in schema.rules() {
            if let Rule::Required(names) = rule {
                let missing = names.iter().filter(|name| !fields.contains_key(&***name));
                for name in missing.take(ERRORS_MAX) {
                    let here = at.entry(name);
                    outcome.fail(errors::required(self.location(&here).field(), ""));
                }
            }
        }
    }

    /// `anyOf`, `oneOf`, `allOf` and `not`. Their own errors are reported on no field.
    fn branches(
        &mut self,
        schema: Schema<'_>,
        value: &Value,
        at: &Path<'_>,
        previous: Option<Previous<'_>>,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        outcome.matches += 2;
        let location = self.location(at);
        let mut check = |branch| {
            let result = self.check(branch, value, at, previous);
            self.spend(ERROR_STEPS * result.errors.len() as u64);
            result
        };
        for rule in schema.rules() {
            match rule {
                Rule::AnyOf(branches) => {
                    let mut best: Option<Outcome> = None;
                    for branch in branches.iter().filter_map(|id| schema.sibling(*id)) {
                        let result = check(branch);
                        let is_valid = result.is_valid();
                        if is_valid
                            || best
                                .as_ref()
                                .is_none_or(|best| result.matches > best.matches)
                        {
                            best = Some(result);
                        }
                        if is_valid {
                            break;
                        }
                    }
                    let best = best.unwrap_or_default();
                    if !best.is_valid() {
                        outcome
                            .fail(location.composite("must validate at least one schema (anyOf)"));
                    }
                    outcome.merge(best);
                }
                Rule::OneOf(branches) => {
                    let (mut best, mut first_valid): (Option<Outcome>, Option<Outcome>) =
                        (None, None);
                    let mut valid = 0;
                    for branch in branches.iter().filter_map(|id| schema.sibling(*id)) {
                        let result = check(branch);
                        if result.is_valid() {
                            valid += 1;
                            first_valid.get_or_insert(result);
                        } else if best
                            .as_ref()
                            .is_none_or(|best| result.matches > best.matches)
                        {
                            best = Some(result);
                        }
                    }
                    let found = match valid {
                        1 => {
                            outcome.merge(first_valid.unwrap_or_default());
                            continue;
                        }
                        0 => "Found none valid".to_owned(),
                        _ => format!("Found {valid} valid alternatives"),
                    };
                    let problem = format!("must validate one and only one schema (oneOf). {found}");
                    outcome.fail(location.composite(&problem));
                    outcome.merge(best.filter(|_| valid == 0).unwrap_or_default());
                }
                Rule::AllOf(branches) => {
                    let mut valid = 0;
                    for branch in branches.iter().filter_map(|id| schema.sibling(*id)) {
                        let result = check(branch);
                        valid += usize::from(result.is_valid());
                        outcome.merge(result);
                    }
                    if valid < branches.len() {
                        let none = if valid == 0 { ". None validated" } else { "" };
                        let problem = format!("must validate all the schemas (allOf){none}");
                        outcome.fail(location.composite(&problem));
                    }
                }
                Rule::Not(branch) => {
                    let branch = schema.sibling(*branch);
                    let result = branch.map(&mut check);
                    if result.is_some_and(|result| result.is_valid()) {
                        outcome.fail(location.composite("must not validate the schema (not)"));
                    }
                }
                _ => {}
            }
        }
        outcome
    }
}
