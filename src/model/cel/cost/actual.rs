//! The cost of a call with known arguments. <https://github.com/google/cel-go/blob/master/interpreter/runtimecost.go>

use crate::cost::{AUTHORIZATION, Cost, LIST, PATTERN, TRAVERSAL, scale, selector};
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Result, Value};

/// `costs` are those of all signatures that the arguments could have before they were known.
pub fn cost(meter: &mut Meter, costs: &[Cost], arguments: &[Value], result: &Value) -> Result<u64> {
    match costs {
        [first, rest @ ..] if rest.iter().all(|cost| cost == first) => {
            one_cost(meter, *first, arguments, result)
        }
        _ => Ok(1),
    }
}

fn one_cost(meter: &mut Meter, cost: Cost, arguments: &[Value], result: &Value) -> Result<u64> {
    let argument = |index: usize| arguments.get(index).unwrap_or(&Value::Null);
    let size = |index: usize| arguments.get(index).map_or(1, Value::size);
    let read = |index: usize| scale(size(index), TRAVERSAL);
    let list = |size: u64, factor: f64| ((size as f64 * factor) as u64).saturating_add(1 + LIST);
    Ok(match cost {
        Cost::One | Cost::Dyn | Cost::Lists | Cost::Items | Cost::Values => 1,
        Cost::Equality if is_small(argument(0)) => 1,
        Cost::Equality | Cost::Comparison | Cost::Affix => scale(size(0).min(size(1)), TRAVERSAL),
        Cost::Concatenation => scale(size(0).saturating_add(size(1)), TRAVERSAL),
        Cost::InList => size(1),
        Cost::ToBytes | Cost::ToString | Cost::Scan | Cost::Format | Cost::Quote | Cost::Parse => {
            read(0)
        }
        Cost::Contains => read(0).saturating_mul(read(1)),
        Cost::Matches | Cost::Find => {
            scale(size(0).saturating_add(1), TRAVERSAL).saturating_mul(scale(size(1), PATTERN))
        }
        Cost::Search => traversal(meter, argument(0))?,
        Cost::Replace | Cost::Split | Cost::ParseTwice => scale(size(0), 2.0 * TRAVERSAL),
        Cost::Join => scale(result.size(), 2.0 * TRAVERSAL),
        Cost::Slice | Cost::Range | Cost::Reverse => list(result.size(), 1.0),
        Cost::Flatten => match arguments.get(1) {
            Some(Value::Int(depth)) => list(size(0), *depth as f64),
            _ => list(size(0), 1.0),
        },
        Cost::Sort | Cost::Distinct => {
            list(size(0).saturating_mul(size(0)), comparison(argument(0)))
        }
        Cost::SortBy => list(size(1).saturating_mul(size(1)), comparison(argument(1))),
        Cost::Sets => size(0).saturating_mul(size(1)).saturating_add(1),
        Cost::SetsTwice => size(0)
            .saturating_mul(size(1))
            .saturating_mul(2)
            .saturating_add(1),
        Cost::ContainsIp => scale(2 * size(0), TRAVERSAL) + text(argument(1)),
        Cost::ContainsCidr => scale(2 * size(0), TRAVERSAL) + read(0) + 1 + text(argument(1)),
        Cost::Authorization => AUTHORIZATION,
        Cost::Selector => selector(size(1)),
        Cost::Validate => {
            let pattern = match argument(0) {
                Value::Format(format) => format.pattern_length,
                _ => 1,
            };
            scale(size(1).saturating_add(1), TRAVERSAL).saturating_mul(scale(pattern, PATTERN))
        }
    })
}

/// Comparing such values costs 1, whatever they hold.
fn is_small(value: &Value) -> bool {
    matches!(
        value,
        Value::Quantity(_)
            | Value::Ip(_)
            | Value::Cidr(..)
            | Value::Format(_)
            | Value::Url(_)
            | Value::Semver(_)
            | Value::Authorization(_)
    )
}

/// Reading an address that is given as text.
fn text(value: &Value) -> u64 {
    match value {
        Value::String(_) => scale(value.size(), TRAVERSAL),
        _ => 0,
    }
}

fn comparison(list: &Value) -> f64 {
    let first = match list {
        Value::List(list) => list.get(0),
        _ => None,
    };
    match first {
        Some(Ok(Value::String(_) | Value::Bytes(_))) => 2.0 + TRAVERSAL,
        _ => 2.0,
    }
}

/// The cost of reading a value with all that is in it. Lists can share their items, so there may be 2⁶⁰ of them.
fn traversal(meter: &mut Meter, value: &Value) -> Result<u64> {
    meter.step(1)?;
    let read = |length: usize| (length as f64 * TRAVERSAL) as u64;
    Ok(match value {
        Value::String(text) => read(text.len()),
        Value::Bytes(bytes) => {
            meter.read(bytes.len())?;
            read(bytes.len())
        }
        Value::List(list) => list
            .iter()
            .flatten()
            .map(|item| traversal(meter, &item))
            .sum::<Result<u64>>()?,
        Value::Map(map) => {
            let mut sum = 0;
            for key in map.keys() {
                sum += traversal(meter, &key)?;
                if let Ok(Some(value)) = map.get(&key) {
                    sum += traversal(meter, &value)?;
                }
            }
            sum
        }
        _ => 1,
    })
}
