//! Optional values.

use super::{Function, argument, time};
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, Result, Value};

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "optional.of" => |_, arguments| Ok(argument(arguments, 0)?.clone().some()),
        "optional.ofNonZeroValue" => |_, arguments| {
            let value = argument(arguments, 0)?;
            Ok(if is_zero(value) {
                Value::NONE
            } else {
                value.clone().some()
            })
        },
        "optional.none" => |_, _| Ok(Value::NONE),
        "optional.unwrap" | ".unwrapOpt" => unwrap,
        ".value" => |_, arguments| match argument(arguments, 0)? {
            Value::Optional(Some(value)) => Ok((**value).clone()),
            Value::Optional(None) => Err(Error::new("optional.none() dereference")),
            _ => Err(Error::no_overload()),
        },
        ".hasValue" => |_, arguments| match argument(arguments, 0)? {
            Value::Optional(value) => Ok(Value::Bool(value.is_some())),
            _ => Err(Error::no_overload()),
        },
        ".first" => |_, arguments| item(arguments, |_| 0),
        ".last" => |_, arguments| item(arguments, |length| length.wrapping_sub(1)),
        _ => return None,
    })
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Optional(None) => true,
        Value::Bool(value) => !value,
        Value::Int(number) => *number == 0,
        Value::Uint(number) => *number == 0,
        Value::Double(number) => *number == 0.0,
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Duration(nanoseconds) => *nanoseconds == 0,
        Value::Timestamp(at, _) => *at == time::ZERO,
        Value::List(list) => list.len() == 0,
        Value::Map(map) => map.len() == 0,
        _ => false,
    }
}

fn unwrap<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let Value::List(list) = argument(arguments, 0)? else {
        return Err(Error::no_overload());
    };
    meter.allocate(list.len() * size_of::<Value>())?;
    let mut values = Vec::new();
    for item in list.iter() {
        match item? {
            Value::Optional(value) => values.extend(value.map(|value| (*value).clone())),
            value => {
                return Err(Error::new(format!(
                    "value of type {} is not optional",
                    value.type_name()
                )));
            }
        }
    }
    Ok(Value::list(values))
}

fn item<'a>(arguments: &[Value<'a>], place: fn(usize) -> usize) -> Result<Value<'a>> {
    let Value::List(list) = argument(arguments, 0)? else {
        return Err(Error::no_overload());
    };
    Ok(list
        .get(place(list.len()))
        .transpose()?
        .map_or(Value::NONE, Value::some))
}
