//! Paths of `replacements`: `spec.containers.[name=web].ports.0.containerPort`.

use crate::pattern;
use anyhow::{Context, bail, ensure};
use coracle_object::json_fields::DEPTH_MAX;
use regex::bytes::Regex;
use serde_json::{Map, Value, json};
use std::fmt;

#[derive(Debug)]
enum Step {
    Field(String),
    Index(usize),
    /// All items.
    Every,
    /// The items whose field matches; without a field name, the items that match themselves.
    Matching {
        field: String,
        pattern: Regex,
        text: String,
    },
}

#[derive(Debug)]
pub struct ValuePath {
    text: String,
    steps: Vec<Step>,
}

impl fmt::Display for ValuePath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.text)
    }
}

type Change<'a> = &'a mut dyn FnMut(&mut Value) -> Result<(), anyhow::Error>;

impl ValuePath {
    pub fn parse(text: &str) -> Result<ValuePath, anyhow::Error> {
        let parts = split(text);
        ensure!(
            parts.len() <= DEPTH_MAX,
            "a path has more than {DEPTH_MAX} levels"
        );
        let steps = parts.into_iter().map(step).collect::<Result<Vec<_>, _>>();
        let steps = steps.with_context(|| format!("the path {text:?}"))?;
        ensure!(!steps.is_empty(), "a path is empty");
        Ok(ValuePath {
            text: text.to_owned(),
            steps,
        })
    }

    pub fn levels(&self) -> usize {
        self.steps.len()
    }

    /// The first value at the path.
    pub fn get<'a>(&self, object: &'a Value) -> Option<&'a Value> {
        self.steps
            .iter()
            .try_fold(object, |value, step| match step {
                Step::Field(name) => value.get(name),
                Step::Index(index) => value.get(index),
                Step::Every => None,
                Step::Matching { field, pattern, .. } => value
                    .as_array()?
                    .iter()
                    .find(|item| is_match(item, field, pattern)),
            })
    }

    /// Calls `change` for all values at the path. If `create` is set, missing fields and items are created.
    pub fn change(
        &self,
        object: &mut Value,
        create: bool,
        change: Change,
    ) -> Result<(), anyhow::Error> {
        walk(object, &self.steps, create, change).with_context(|| format!("the path {self}"))
    }
}

/// Splits at dots, except in brackets and after a backslash.
fn split(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut in_brackets = false;
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        match character {
            '\\' if rest.as_str().starts_with('.') => {
                rest.next();
                part.push('.');
            }
            '.' if !in_brackets => parts.push(std::mem::take(&mut part)),
            _ => {
                in_brackets =
                    character != ']' && (in_brackets || (character == '[' && part.is_empty()));
                part.push(character);
            }
        }
    }
    parts.push(part);
    parts.retain(|part| !part.is_empty());
    parts
}

fn step(part: String) -> Result<Step, anyhow::Error> {
    if part == "*" {
        return Ok(Step::Every);
    }
    if let Ok(index) = part.parse() {
        return Ok(Step::Index(index));
    }
    let Some(inner) = part
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    else {
        return Ok(Step::Field(part));
    };
    match inner.split_once('=') {
        None => Ok(Step::Field(inner.to_owned())),
        Some((field, pattern)) => Ok(Step::Matching {
            field: field.to_owned(),
            pattern: pattern::compile(pattern)?,
            text: pattern.to_owned(),
        }),
    }
}

fn is_match(item: &Value, field: &str, pattern: &Regex) -> bool {
    let value = if field.is_empty() {
        Some(item)
    } else {
        item.get(field)
    };
    value
        .and_then(text)
        .is_some_and(|text| pattern.is_match(text.as_bytes()))
}

/// The text of a plain value.
pub fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(truth) => Some(truth.to_string()),
        _ => None,
    }
}

fn walk(
    value: &mut Value,
    steps: &[Step],
    create: bool,
    change: Change,
) -> Result<(), anyhow::Error> {
    let Some((step, rest)) = steps.split_first() else {
        return change(value);
    };
    if create && value.is_null() {
        *value = if matches!(step, Step::Field(_)) {
            json!({})
        } else {
            json!([])
        };
    }
    match (step, value) {
        (Step::Field(name), Value::Object(fields)) => {
            walk_field(fields, name, rest, create, change)
        }
        (Step::Index(index), Value::Array(items)) => {
            if create && *index == items.len() {
                items.push(Value::Null);
            }
            let count = items.len();
            let item = items.get_mut(*index).with_context(|| {
                format!("index {index} specified but only {count} elements found")
            })?;
            walk(item, rest, create, change)
        }
        (Step::Every, Value::Array(items)) => items
            .iter_mut()
            .try_for_each(|item| walk(item, rest, create, change)),
        (
            Step::Matching {
                field,
                pattern,
                text,
            },
            Value::Array(items),
        ) => {
            if create && !items.iter().any(|item| is_match(item, field, pattern)) {
                items.push(if field.is_empty() {
                    json!(text)
                } else {
                    json!({ field: text })
                });
            }
            items
                .iter_mut()
                .filter(|item| is_match(item, field, pattern))
                .try_for_each(|item| walk(item, rest, create, change))
        }
        (_, Value::Null) => Ok(()),
        _ => bail!("wrong node kind"),
    }
}

fn walk_field(
    fields: &mut Map<String, Value>,
    name: &str,
    rest: &[Step],
    create: bool,
    change: Change,
) -> Result<(), anyhow::Error> {
    if create {
        fields.entry(name).or_insert(Value::Null);
    }
    match fields.get_mut(name) {
        Some(field) => walk(field, rest, create, change),
        None => Ok(()),
    }
}
