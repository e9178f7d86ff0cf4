//! Functions on lists, also as sets.

use super::{Function, argument, operators, strings};
use crate::evaluator::contains;
use crate::evaluator::equality::{compare, equal};
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, List, Result, Value};
use std::cmp::Ordering;

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        ".isSorted" => is_sorted,
        ".sum" => |meter, arguments| sum(meter, arguments, Value::Int(0)),
        // The checker chooses these by the type of the result, for empty lists.
        ".sum:uint" => |meter, arguments| sum(meter, arguments, Value::Uint(0)),
        ".sum:double" => |meter, arguments| sum(meter, arguments, Value::Double(0.0)),
        ".sum:duration" => |meter, arguments| sum(meter, arguments, Value::Duration(0)),
        ".min" => |meter, arguments| extreme(meter, arguments, "min", Ordering::Less),
        ".max" => |meter, arguments| extreme(meter, arguments, "max", Ordering::Greater),
        ".indexOf" => |meter, arguments| match argument(arguments, 0)? {
            Value::List(list) => position(meter, list, argument(arguments, 1)?, false),
            _ => strings::index_of(meter, arguments),
        },
        ".lastIndexOf" => |meter, arguments| match argument(arguments, 0)? {
            Value::List(list) => position(meter, list, argument(arguments, 1)?, true),
            _ => strings::last_index_of(meter, arguments),
        },
        ".slice" => slice,
        ".flatten" => flatten,
        ".sort" => {
            |meter, arguments| sort_by(meter, argument(arguments, 0)?, argument(arguments, 0)?)
        }
        ".@sortByAssociatedKeys" => {
            |meter, arguments| sort_by(meter, argument(arguments, 0)?, argument(arguments, 1)?)
        }
        "lists.range" => range,
        ".reverse" => |meter, arguments| {
            let mut items = items(meter, argument(arguments, 0)?)?;
            items.reverse();
            Ok(Value::list(items))
        },
        ".distinct" => distinct,
        "sets.contains" => |meter, arguments| {
            is_superset(meter, argument(arguments, 0)?, argument(arguments, 1)?).map(Value::Bool)
        },
        "sets.equivalent" => |meter, arguments| {
            let [a, b] = arguments else {
                return Err(Error::no_overload());
            };
            Ok(Value::Bool(
                is_superset(meter, a, b)? && is_superset(meter, b, a)?,
            ))
        },
        "sets.intersects" => intersects,
        _ => return None,
    })
}

fn list<'v, 'a>(value: &'v Value<'a>) -> Result<&'v List<'a>> {
    match value {
        Value::List(list) => Ok(list),
        _ => Err(Error::no_overload()),
    }
}

/// A copy of the items.
fn items<'a>(meter: &mut Meter, value: &Value<'a>) -> Result<Vec<Value<'a>>> {
    let list = list(value)?;
    copy(meter, list.iter())
}

pub fn copy<'a>(
    meter: &mut Meter,
    items: impl Iterator<Item = Result<Value<'a>>>,
) -> Result<Vec<Value<'a>>> {
    items
        .map(|item| item.and_then(|item| meter.keep(&item).map(|()| item)))
        .collect()
}

fn is_sorted<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let mut previous: Option<Value<'a>> = None;
    for item in list(argument(arguments, 0)?)?.iter() {
        let item = item?;
        meter.step(1)?;
        if let Some(previous) = &previous
            && compare(meter, previous, &item)?.is_gt()
        {
            return Ok(Value::Bool(false));
        }
        previous = Some(item);
    }
    Ok(Value::Bool(true))
}

fn sum<'a>(meter: &mut Meter, arguments: &[Value<'a>], zero: Value<'a>) -> Result<Value<'a>> {
    let mut total: Option<Value<'a>> = None;
    for item in list(argument(arguments, 0)?)?.iter() {
        meter.step(1)?;
        total = Some(match total {
            None => item?,
            Some(total) => operators::add(meter, &total, &item?)?,
        });
    }
    Ok(total.unwrap_or(zero))
}

fn extreme<'a>(
    meter: &mut Meter,
    arguments: &[Value<'a>],
    name: &str,
    wanted: Ordering,
) -> Result<Value<'a>> {
    let mut best: Option<Value<'a>> = None;
    for item in list(argument(arguments, 0)?)?.iter() {
        let item = item?;
        meter.step(1)?;
        let is_better = match &best {
            None => true,
            Some(best) => compare(meter, &item, best)? == wanted,
        };
        if is_better {
            best = Some(item);
        }
    }
    best.ok_or_else(|| Error::new(format!("{name} called on empty list")))
}

fn position<'a>(
    meter: &mut Meter,
    list: &List<'a>,
    value: &Value<'a>,
    is_last: bool,
) -> Result<Value<'a>> {
    let count = list.len();
    for step in 0..count {
        let index = if is_last { count - 1 - step } else { step };
        if let Some(item) = list.get(index)
            && equal(meter, &item?, value)?
        {
            return Ok(Value::Int(index as i64));
        }
    }
    Ok(Value::Int(-1))
}

fn slice<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let [Value::List(list), Value::Int(start), Value::Int(end)] = arguments else {
        return Err(Error::no_overload());
    };
    let length = list.len();
    let fault = if *start < 0 || *end < 0 {
        "negative indexes not supported".into()
    } else if start > end {
        "start index must be less than or equal to end index".into()
    } else if *end > length as i64 {
        format!("list is length {length}")
    } else {
        let range = *start as usize..*end as usize;
        return copy(meter, range.filter_map(|index| list.get(index))).map(Value::list);
    };
    Err(Error::new(format!("cannot slice({start}, {end}), {fault}")))
}

fn flatten<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let depth = match arguments.get(1) {
        None => 1,
        Some(Value::Int(depth)) if *depth >= 0 => *depth,
        Some(_) => return Err(Error::new("level must be non-negative")),
    };
    let mut flat = Vec::new();
    flatten_into(meter, list(argument(arguments, 0)?)?, depth, &mut flat)?;
    Ok(Value::list(flat))
}

fn flatten_into<'a>(
    meter: &mut Meter,
    list: &List<'a>,
    depth: i64,
    flat: &mut Vec<Value<'a>>,
) -> Result<()> {
    for item in list.iter() {
        meter.step(1)?;
        match item? {
            Value::List(inner) if depth > 0 => flatten_into(meter, &inner, depth - 1, flat)?,
            item => {
                meter.keep(&item)?;
                flat.push(item);
            }
        }
    }
    Ok(())
}

fn sort_by<'a>(meter: &mut Meter, list: &Value<'a>, keys: &Value<'a>) -> Result<Value<'a>> {
    let mut pairs: Vec<_> = items(meter, keys)?
        .into_iter()
        .zip(items(meter, list)?)
        .collect();
    if let Some((first, _)) = pairs.first() {
        let kind = first.type_name();
        if pairs.iter().any(|(key, _)| key.type_name() != kind) {
            return Err(Error::new("list elements must have the same type"));
        }
    }
    // Sorting may panic if the order is inconsistent, so whatever can fail happens before it.
    let rounds = u64::from(pairs.len().checked_ilog2().unwrap_or(0));
    for (key, _) in &pairs {
        for _ in 0..=rounds {
            compare(meter, key, key)?;
        }
    }
    pairs.sort_by(|(a, _), (b, _)| compare(&mut Meter::new(0), a, b).unwrap_or(Ordering::Equal));
    Ok(Value::list(
        pairs.into_iter().map(|(_, item)| item).collect(),
    ))
}

fn range<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let [Value::Int(end)] = arguments else {
        return Err(Error::no_overload());
    };
    let count = usize::try_from(*end).unwrap_or(0);
    meter.allocate(count.saturating_mul(size_of::<Value>()))?;
    Ok(Value::list((0..*end).map(Value::Int).collect()))
}

fn distinct<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let mut unique: Vec<Value<'a>> = Vec::new();
    'items: for item in items(meter, argument(arguments, 0)?)? {
        for other in &unique {
            if equal(meter, other, &item)? {
                continue 'items;
            }
        }
        unique.push(item);
    }
    Ok(Value::list(unique))
}

fn is_superset<'a>(meter: &mut Meter, set: &Value<'a>, subset: &Value<'a>) -> Result<bool> {
    for item in list(subset)?.iter() {
        if !contains(meter, list(set)?, &item?)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn intersects<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    for item in list(argument(arguments, 0)?)?.iter() {
        meter.step(1)?;
        if contains(meter, list(argument(arguments, 1)?)?, &item?)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}
