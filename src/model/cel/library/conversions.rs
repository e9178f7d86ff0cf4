//! Conversions between types, and `size` and `type`.

use super::{Function, argument, time};
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, Result, Value};

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "size" | ".size" => |meter, arguments| match argument(arguments, 0)? {
            Value::String(text) => {
                meter.read(text.len())?;
                Ok(Value::Int(argument(arguments, 0)?.size() as i64))
            }
            Value::Bytes(_) | Value::List(_) | Value::Map(_) => {
                Ok(Value::Int(argument(arguments, 0)?.size() as i64))
            }
            _ => Err(Error::no_overload()),
        },
        "type" => |_, arguments| Ok(Value::Type(argument(arguments, 0)?.type_name())),
        "dyn" => |_, arguments| Ok(argument(arguments, 0)?.clone()),
        "bool" => |_, arguments| convert(argument(arguments, 0)?, "bool", to_bool),
        "bytes" => |meter, arguments| match argument(arguments, 0)? {
            Value::String(text) => {
                meter.allocate(text.len())?;
                Ok(Value::Bytes(text.as_bytes().into()))
            }
            value => convert(value, "bytes", |_| None),
        },
        "double" => |_, arguments| convert(argument(arguments, 0)?, "double", to_double),
        "duration" => |_, arguments| {
            convert(
                argument(arguments, 0)?,
                "google.protobuf.Duration",
                |value| match value {
                    Value::String(text) => coracle_object::duration::parse_ns(text)
                        .map(Value::Duration)
                        .map(Ok),
                    _ => None,
                },
            )
        },
        "int" => |_, arguments| convert(argument(arguments, 0)?, "int", to_int),
        "uint" => |_, arguments| convert(argument(arguments, 0)?, "uint", to_uint),
        "timestamp" => |_, arguments| {
            convert(
                argument(arguments, 0)?,
                "google.protobuf.Timestamp",
                to_timestamp,
            )
        },
        "string" => to_string,
        _ => return None,
    })
}

/// Values of the type stay as they are; others are converted if they can be.
fn convert<'a>(
    value: &Value<'a>,
    to: &str,
    conversion: fn(&Value<'a>) -> Option<Result<Value<'a>>>,
) -> Result<Value<'a>> {
    if value.type_name() == to {
        return Ok(value.clone());
    }
    conversion(value).unwrap_or_else(|| {
        let from = value.type_name();
        Err(Error::new(format!(
            "type conversion error from '{from}' to '{to}'"
        )))
    })
}

fn to_bool<'a>(value: &Value<'a>) -> Option<Result<Value<'a>>> {
    let Value::String(text) = value else {
        return None;
    };
    match &**text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(Ok(Value::Bool(true))),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(Ok(Value::Bool(false))),
        _ => None,
    }
}

pub fn parse_double(text: &str) -> Option<f64> {
    // Go also reads hexadecimal floats and underscores, which nobody writes here.
    let is_number = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'));
    text.parse::<f64>().ok().filter(|number| {
        is_number && (number.is_finite() || !text.contains(|c: char| c.is_ascii_digit()))
    })
}

fn to_double<'a>(value: &Value<'a>) -> Option<Result<Value<'a>>> {
    Some(Ok(Value::Double(match value {
        Value::Int(number) => *number as f64,
        Value::Uint(number) => *number as f64,
        Value::String(text) => parse_double(text)?,
        _ => return None,
    })))
}

fn to_int<'a>(value: &Value<'a>) -> Option<Result<Value<'a>>> {
    let number = match value {
        Value::Uint(number) => i64::try_from(*number).ok(),
        Value::Double(number) => (number.abs() < i64::MAX as f64).then_some(*number as i64),
        Value::Duration(nanoseconds) => Some(*nanoseconds),
        Value::Timestamp(at, _) => Some(time::seconds(*at)),
        Value::String(text) => Some(text.parse().ok()?),
        _ => return None,
    };
    Some(
        number
            .map(Value::Int)
            .ok_or_else(|| Error::new("integer overflow")),
    )
}

fn to_uint<'a>(value: &Value<'a>) -> Option<Result<Value<'a>>> {
    let number = match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        Value::Double(number) => {
            (*number >= 0.0 && *number < u64::MAX as f64).then_some(*number as u64)
        }
        Value::String(text) if !text.starts_with('+') => Some(text.parse().ok()?),
        _ => return None,
    };
    Some(
        number
            .map(Value::Uint)
            .ok_or_else(|| Error::new("unsigned integer overflow")),
    )
}

fn to_timestamp<'a>(value: &Value<'a>) -> Option<Result<Value<'a>>> {
    match value {
        Value::String(text) => time::parse_rfc3339(text).map(Ok),
        Value::Int(seconds) => {
            let at = time::from_seconds(*seconds).ok_or_else(|| Error::new("timestamp overflow"));
            Some(at.map(|at| Value::Timestamp(at, 0)))
        }
        _ => None,
    }
}

fn to_string<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    if let Value::String(_) = argument(arguments, 0)? {
        return Ok(argument(arguments, 0)?.clone());
    }
    let text = to_text(argument(arguments, 0)?)?;
    meter.allocate(text.len())?;
    Ok(Value::text(text))
}

/// The text that `string(value)` returns.
pub fn to_text(value: &Value) -> Result<String> {
    Ok(match value {
        Value::String(text) => text.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Double(number) => format_double(*number),
        Value::Bytes(bytes) => std::str::from_utf8(bytes)
            .map_err(|_| Error::new("invalid UTF-8 in bytes, cannot convert to string"))?
            .into(),
        Value::Duration(nanoseconds) => time::format_duration(*nanoseconds),
        Value::Timestamp(at, zone) => time::format_timestamp(*at, *zone),
        Value::Type(name) => (*name).into(),
        Value::Ip(address) => address.to_string(),
        Value::Cidr(address, length) => format!("{address}/{length}"),
        _ => {
            let from = value.type_name();
            return Err(Error::new(format!(
                "type conversion error from '{from}' to 'string'"
            )));
        }
    })
}

/// Like `%g` in Go: the shortest digits, with an exponent below 10⁻⁴ and from 10⁶.
fn format_double(number: f64) -> String {
    if number.is_nan() {
        return "NaN".into();
    }
    if number.is_infinite() {
        return if number > 0.0 { "+Inf" } else { "-Inf" }.into();
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let power: i32 = exponent.parse().unwrap_or(0);
    if number == 0.0 || (-4..6).contains(&power) {
        return number.to_string();
    }
    let sign = if power < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", power.abs())
}
