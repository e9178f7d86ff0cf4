//! Arithmetic and comparison.

use super::{Function, argument, lists};
use crate::evaluator::equality::{compare, equal, identity};
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, List, Result, Text, Value};
use crate::schema_type::{ListKind, Type};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use std::cmp::Ordering;
use std::collections::BTreeMap;

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "!_" => |_, arguments| match arguments {
            [Value::Bool(value)] => Ok(Value::Bool(!value)),
            _ => Err(Error::no_overload()),
        },
        "-_" => negate,
        "_==_" => |meter, arguments| {
            equal(meter, argument(arguments, 0)?, argument(arguments, 1)?).map(Value::Bool)
        },
        "_!=_" => |meter, arguments| {
            equal(meter, argument(arguments, 0)?, argument(arguments, 1)?)
                .map(|is_equal| Value::Bool(!is_equal))
        },
        "_<_" => |meter, arguments| order(meter, arguments, Ordering::is_lt),
        "_<=_" => |meter, arguments| order(meter, arguments, Ordering::is_le),
        "_>=_" => |meter, arguments| order(meter, arguments, Ordering::is_ge),
        "_>_" => |meter, arguments| order(meter, arguments, Ordering::is_gt),
        "_+_" => |meter, arguments| add(meter, argument(arguments, 0)?, argument(arguments, 1)?),
        "_-_" => |_, arguments| subtract(argument(arguments, 0)?, argument(arguments, 1)?),
        "_*_" => multiply,
        "_/_" => divide,
        "_%_" => remainder,
        _ => return None,
    })
}

fn int<'a>(result: Option<i64>) -> Result<Value<'a>> {
    result
        .map(Value::Int)
        .ok_or_else(|| Error::new("integer overflow"))
}

fn uint<'a>(result: Option<u64>) -> Result<Value<'a>> {
    result
        .map(Value::Uint)
        .ok_or_else(|| Error::new("unsigned integer overflow"))
}

fn duration<'a>(result: Option<i64>) -> Result<Value<'a>> {
    result
        .map(Value::Duration)
        .ok_or_else(|| Error::new("duration overflow"))
}

fn order<'a>(
    meter: &mut Meter,
    arguments: &[Value<'a>],
    is: fn(Ordering) -> bool,
) -> Result<Value<'a>> {
    compare(meter, argument(arguments, 0)?, argument(arguments, 1)?)
        .map(|order| Value::Bool(is(order)))
}

fn negate<'a>(_: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    match arguments {
        [Value::Int(number)] => int(number.checked_neg()),
        [Value::Double(number)] => Ok(Value::Double(-number)),
        _ => Err(Error::no_overload()),
    }
}

pub fn add<'a>(meter: &mut Meter, a: &Value<'a>, b: &Value<'a>) -> Result<Value<'a>> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => int(a.checked_add(*b)),
        (Value::Uint(a), Value::Uint(b)) => uint(a.checked_add(*b)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a + b)),
        (Value::Duration(a), Value::Duration(b)) => duration(a.checked_add(*b)),
        (Value::Timestamp(at, zone), Value::Duration(nanoseconds))
        | (Value::Duration(nanoseconds), Value::Timestamp(at, zone)) => {
            shift(*at, *zone, *nanoseconds)
        }
        (Value::String(a), Value::String(b)) => {
            meter.allocate(a.len() + b.len())?;
            Ok(Value::String(Text::Shared([&**a, &**b].concat().into())))
        }
        (Value::Bytes(a), Value::Bytes(b)) => {
            meter.allocate(a.len() + b.len())?;
            Ok(Value::Bytes([&**a, &**b].concat().into()))
        }
        (Value::List(a), Value::List(b)) => add_lists(meter, a, b),
        _ => Err(Error::no_overload()),
    }
}

/// Moves a time. Times outside of the years 1 to 9999 are errors.
fn shift<'a>(at: DateTime, zone: i32, nanoseconds: i64) -> Result<Value<'a>> {
    let shifted = at.checked_add(SignedDuration::from_nanos(nanoseconds)).ok();
    let shifted = shifted.filter(|at| at.year() > 0);
    let shifted = shifted.ok_or_else(|| Error::new("timestamp overflow"))?;
    Ok(Value::Timestamp(shifted, zone))
}

/// Sets are united. In lists with keys, items of the second list replace those with the same keys.
fn add_lists<'a>(meter: &mut Meter, a: &List<'a>, b: &List<'a>) -> Result<Value<'a>> {
    let mut items = lists::copy(meter, a.iter())?;
    let declared: Option<&'a Type> = match a {
        List::Data(_, declared) => Some(declared),
        List::Built(_, declared) => *declared,
    };
    let kind = a.kind();
    let mut places = BTreeMap::new();
    if !matches!(kind, ListKind::Atomic) {
        for (place, item) in items.iter().enumerate() {
            places.insert(identity(meter, item, kind)?, place);
        }
    }
    for item in b.iter() {
        let item = item?;
        meter.keep(&item)?;
        if matches!(kind, ListKind::Atomic) {
            items.push(item);
            continue;
        }
        let next = items.len();
        let place = *places.entry(identity(meter, &item, kind)?).or_insert(next);
        if place == next {
            items.push(item);
        } else if let (ListKind::Map(_), Some(old)) = (kind, items.get_mut(place)) {
            *old = item;
        }
    }
    Ok(Value::typed_list(items, declared))
}

fn subtract<'a>(a: &Value<'a>, b: &Value<'a>) -> Result<Value<'a>> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => int(a.checked_sub(*b)),
        (Value::Uint(a), Value::Uint(b)) => uint(a.checked_sub(*b)),
        (Value::Double(a), Value::Double(b)) => Ok(Value::Double(a - b)),
        (Value::Duration(a), Value::Duration(b)) => duration(a.checked_sub(*b)),
        (Value::Timestamp(at, zone), Value::Duration(nanoseconds)) => {
            shift(*at, *zone, nanoseconds.saturating_neg())
        }
        (Value::Timestamp(a, _), Value::Timestamp(b, _)) => {
            let between: SignedDuration = a.duration_since(*b);
            duration(i64::try_from(between.as_nanos()).ok())
        }
        _ => Err(Error::no_overload()),
    }
}

fn multiply<'a>(_: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    match arguments {
        [Value::Int(a), Value::Int(b)] => int(a.checked_mul(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_mul(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a * b)),
        _ => Err(Error::no_overload()),
    }
}

fn divide<'a>(_: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    match arguments {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
            Err(Error::new("division by zero"))
        }
        [Value::Int(a), Value::Int(b)] => int(a.checked_div(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_div(*b)),
        [Value::Double(a), Value::Double(b)] => Ok(Value::Double(a / b)),
        _ => Err(Error::no_overload()),
    }
}

fn remainder<'a>(_: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    match arguments {
        [Value::Int(_), Value::Int(0)] | [Value::Uint(_), Value::Uint(0)] => {
            Err(Error::new("modulus by zero"))
        }
        [Value::Int(a), Value::Int(b)] => int(a.checked_rem(*b)),
        [Value::Uint(a), Value::Uint(b)] => uint(a.checked_rem(*b)),
        _ => Err(Error::no_overload()),
    }
}
