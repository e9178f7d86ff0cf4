//! Evaluates parsed templates. Missing fields yield nothing; everything else that does not fit is an error with
//! kubectl's words.

use super::parse::{Action, Filter, Slice, Step};
use super::text::{go_text, go_type};
use serde_json::Value;
use std::cmp::Ordering;

/// Deepest nesting of ranges, which are evaluated by recursion.
const RANGES_MAX: usize = 64;
/// Bytes of text that count as one visited value.
const BYTES_PER_VISIT: usize = 64;

pub type Values<'a> = Vec<&'a Value>;

pub struct Evaluation<'a> {
    /// One list of values for each action.
    results: Vec<Values<'a>>,
    visits_left: usize,
    /// How many ranges are open.
    ranges: usize,
    /// The latest `end`; what follows a range continues behind it.
    last_end: usize,
}

impl<'a> Evaluation<'a> {
    /// Returns one list of values for each action.
    pub fn of(
        actions: &'a [Action],
        object: &'a Value,
        visits_max: usize,
    ) -> Result<Vec<Values<'a>>, String> {
        let mut evaluation = Evaluation {
            results: Vec::new(),
            visits_left: visits_max,
            ranges: 0,
            last_end: 0,
        };
        evaluation.run(actions, 0, &[object])?;
        Ok(evaluation.results)
    }

    /// Evaluates the actions from `start` on, up to the `end` of the current range.
    fn run(
        &mut self,
        actions: &'a [Action],
        start: usize,
        input: &[&'a Value],
    ) -> Result<(), String> {
        let mut index = start;
        while let Some(action) = actions.get(index) {
            let found = self.action(action, input.to_vec())?;
            if action.contains(&Step::End) {
                self.last_end = index;
                return Ok(());
            }
            index += 1;
            if !action.contains(&Step::Range) {
                self.results.push(found);
                continue;
            }
            if self.ranges == RANGES_MAX {
                return Err(format!(
                    "ranges are nested more than {RANGES_MAX} levels deep"
                ));
            }
            self.ranges += 1;
            if found.is_empty() {
                // Only to find the range's end.
                let results = std::mem::take(&mut self.results);
                self.run(actions, index, &[])?;
                self.results = results;
            }
            for value in found {
                self.run(actions, index, &[value])?;
            }
            self.ranges -= 1;
            index = index.max(self.last_end + 1);
        }
        Ok(())
    }

    fn visit(&mut self, values: usize) -> Result<(), String> {
        self.visits_left = self.visits_left.saturating_sub(values);
        if self.visits_left == 0 {
            return Err("the template selects too many values".to_owned());
        }
        Ok(())
    }

    fn action(&mut self, action: &'a [Step], input: Values<'a>) -> Result<Values<'a>, String> {
        let mut values = input;
        self.visit(values.len().max(1))?;
        for step in action {
            values = self.step(step, values)?;
            self.visit(values.len() + 1)?;
        }
        Ok(values)
    }

    fn step(&mut self, step: &'a Step, input: Values<'a>) -> Result<Values<'a>, String> {
        Ok(match step {
            Step::Text(text) => vec![text],
            Step::Literal(value) => input.iter().map(|_| value).collect(),
            Step::Field(name) => input.iter().filter_map(|value| value.get(name)).collect(),
            Step::Wildcard => {
                self.check_children(&input)?;
                input.into_iter().flat_map(children).collect()
            }
            Step::Recursive => {
                let mut found = Vec::new();
                for value in input {
                    self.descend(value, &mut found)?;
                }
                found
            }
            Step::Slice(slice) => {
                if !slice.single {
                    self.check_children(&input)?;
                }
                select(slice, &input)?
            }
            Step::Union(members) => {
                let mut found = Vec::new();
                for member in members {
                    found.extend(self.action(member, input.clone())?);
                }
                found
            }
            Step::Filter(filter) => self.filter(filter, &input)?,
            Step::Range => input,
            Step::End if self.ranges == 0 => {
                return Err("not in range, nothing to end".to_owned());
            }
            Step::End => Vec::new(),
            Step::Unknown(word) => return Err(format!("unrecognized identifier {word}")),
        })
    }

    /// Fails before the children of the values are collected if they are too many. A union can select a list many times.
    fn check_children(&mut self, values: &[&Value]) -> Result<(), String> {
        let counts = values.iter().map(|value| match value {
            Value::Array(items) => items.len(),
            Value::Object(fields) => fields.len(),
            _ => 0,
        });
        let count = counts.fold(0, usize::saturating_add);
        self.visit(if count < self.visits_left { 0 } else { count })
    }

    /// Collects a value and all values in it, except numbers, truth values and whatever is empty.
    fn descend(&mut self, value: &'a Value, found: &mut Values<'a>) -> Result<(), String> {
        self.visit(1)?;
        let below = children(value);
        if !below.is_empty() || value.as_str().is_some_and(|text| !text.is_empty()) {
            found.push(value);
        }
        below
            .into_iter()
            .try_for_each(|child| self.descend(child, found))
    }

    fn filter(&mut self, filter: &'a Filter, input: &[&'a Value]) -> Result<Values<'a>, String> {
        let mut found = Vec::new();
        for value in input {
            let Some(items) = value.as_array() else {
                let value = go_text(value);
                self.visit(value.len() / BYTES_PER_VISIT)?;
                return Err(format!(
                    "{value} is not array or slice and cannot be filtered"
                ));
            };
            for item in items {
                let left = self.action(&filter.left, vec![item]);
                // The limit ends the evaluation, unlike other errors of the left side.
                self.visit(0)?;
                let Some((operator, right)) = &filter.comparison else {
                    // A path that does not fit the item counts as present, as in kubectl.
                    if left.map_or(true, |values| !values.is_empty()) {
                        found.push(item);
                    }
                    continue;
                };
                let left = left?;
                if left.is_empty() {
                    continue;
                }
                let right = self.action(right, vec![item])?;
                let text = left.first().and_then(|left| left.as_str());
                self.visit(text.map_or(0, str::len) / BYTES_PER_VISIT)?;
                match (left.as_slice(), right.as_slice()) {
                    ([left], [right]) if compare(left, operator, right)? => found.push(item),
                    (_, []) | ([_], [_]) => {}
                    _ => return Err("can only compare one element at a time".to_owned()),
                }
            }
        }
        Ok(found)
    }
}

/// The values in a list or a map; a map's in the order of its keys.
fn children(value: &Value) -> Values<'_> {
    match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(map) => {
            let mut entries: Vec<_> = map.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            entries.into_iter().map(|(_, value)| value).collect()
        }
        _ => Vec::new(),
    }
}

fn select<'a>(slice: &Slice, input: &[&'a Value]) -> Result<Values<'a>, String> {
    let mut found = Vec::new();
    for value in input.iter().filter(|value| !value.is_null()) {
        let items = value
            .as_array()
            .ok_or_else(|| format!("{} is not array or slice", go_type(value)))?;
        let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
        let from_end = |index: i64| {
            if index < 0 {
                index.saturating_add(length)
            } else {
                index
            }
        };
        let from = from_end(slice.from.unwrap_or(0));
        let to = if slice.single {
            from.saturating_add(1)
        } else {
            from_end(slice.to.unwrap_or(length))
        };
        if from == to {
            return Ok(found);
        }
        let outside = |index| format!("array index out of bounds: index {index}, length {length}");
        if from >= length || from < 0 {
            return Err(outside(from));
        }
        if to > length || to < 0 {
            return Err(outside(to - 1));
        }
        if from > to {
            return Err(format!(
                "starting index {from} is greater than ending index {to}"
            ));
        }
        let step = slice.step.unwrap_or(1);
        let step = usize::try_from(step).ok().filter(|step| *step > 0);
        let step = step.ok_or("step must be > 0")?;
        let bounds = usize::try_from(from).unwrap_or(0)..usize::try_from(to).unwrap_or(0);
        found.extend(
            items
                .iter()
                .take(bounds.end)
                .skip(bounds.start)
                .step_by(step),
        );
    }
    Ok(found)
}

fn compare(left: &Value, operator: &str, right: &Value) -> Result<bool, String> {
    let invalid = "invalid type for comparison";
    let order = match (left, right) {
        (Value::Null | Value::Array(_) | Value::Object(_), _)
        | (_, Value::Null | Value::Array(_) | Value::Object(_)) => return Err(invalid.to_owned()),
        (Value::Bool(_), Value::Bool(_)) if !matches!(operator, "==" | "!=") => {
            return Err(invalid.to_owned());
        }
        (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
        (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
        (Value::Number(left), Value::Number(right)) if left.is_f64() == right.is_f64() => {
            match (left.as_i64(), right.as_i64()) {
                (Some(left), Some(right)) => Some(left.cmp(&right)),
                _ => left.as_f64().partial_cmp(&right.as_f64()),
            }
        }
        _ => return Err("incompatible types for comparison".to_owned()),
    };
    Ok(match operator {
        "==" => order == Some(Ordering::Equal),
        "!=" => order != Some(Ordering::Equal),
        "<" => order == Some(Ordering::Less),
        "<=" => order.is_some_and(Ordering::is_le),
        ">" => order == Some(Ordering::Greater),
        ">=" => order.is_some_and(Ordering::is_ge),
        _ => return Err(format!("unrecognized filter operator {operator}")),
    })
}
