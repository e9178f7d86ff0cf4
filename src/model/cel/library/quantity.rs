//! Resource quantities such as `1.5Gi`.

use super::strings::string;
use super::{Function, argument};
use crate::evaluator::value::{Error, Result, Value};
pub use coracle_object::quantity::Quantity;
use std::cmp::Ordering;

const NANO: i128 = 1_000_000_000;

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "quantity" => |_, arguments| {
            let quantity = Quantity::parse(string(argument(arguments, 0)?)?);
            quantity.map(Value::Quantity).map_err(Error::new)
        },
        "isQuantity" => |_, arguments| {
            Ok(Value::Bool(
                Quantity::parse(string(argument(arguments, 0)?)?).is_ok(),
            ))
        },
        "sign" => |_, arguments| {
            Ok(Value::Int(
                quantity(argument(arguments, 0)?)?.nano.signum() as i64
            ))
        },
        ".isInteger" => |_, arguments| {
            Ok(Value::Bool(
                whole(quantity(argument(arguments, 0)?)?).is_some(),
            ))
        },
        ".asInteger" => |_, arguments| {
            let number = whole(quantity(argument(arguments, 0)?)?);
            number
                .map(Value::Int)
                .ok_or_else(|| Error::new("cannot convert value to integer"))
        },
        ".asApproximateFloat" => |_, arguments| {
            Ok(Value::Double(
                quantity(argument(arguments, 0)?)?.nano as f64 / NANO as f64,
            ))
        },
        ".add" => |_, arguments| add(arguments, 1),
        ".sub" => |_, arguments| add(arguments, -1),
        ".isGreaterThan" => |_, arguments| order(arguments).map(|order| Value::Bool(order.is_gt())),
        ".isLessThan" => |_, arguments| order(arguments).map(|order| Value::Bool(order.is_lt())),
        ".compareTo" => |_, arguments| order(arguments).map(|order| Value::Int(order as i64)),
        _ => return None,
    })
}

fn quantity(value: &Value) -> Result<Quantity> {
    match value {
        Value::Quantity(quantity) => Ok(*quantity),
        Value::Int(number) => Ok(Quantity {
            nano: i128::from(*number) * NANO,
        }),
        _ => Err(Error::no_overload()),
    }
}

/// Larger quantities are capped, so the cap is no exact number.
fn whole(quantity: Quantity) -> Option<i64> {
    let number = i64::try_from(quantity.nano / NANO).ok()?;
    (quantity.nano % NANO == 0 && number != i64::MAX).then_some(number)
}

fn add<'a>(arguments: &[Value<'a>], sign: i128) -> Result<Value<'a>> {
    let (a, b) = (
        quantity(argument(arguments, 0)?)?,
        quantity(argument(arguments, 1)?)?,
    );
    Ok(Value::Quantity(Quantity {
        nano: a.nano.saturating_add(b.nano.saturating_mul(sign)),
    }))
}

/// Versions are compared by functions of the same names.
fn order(arguments: &[Value]) -> Result<Ordering> {
    match arguments {
        [Value::Semver(a), Value::Semver(b)] => Ok(a.cmp(b)),
        [a, b] => Ok(quantity(a)?.cmp(&quantity(b)?)),
        _ => Err(Error::no_overload()),
    }
}
