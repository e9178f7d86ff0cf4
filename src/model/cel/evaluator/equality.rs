//! Equality and order of values.
//! <https://github.com/google/cel-spec/blob/master/doc/langdef.md#equality>

use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, List, Map, Result, Value};
use crate::library::conversions::to_text;
use crate::schema_type::{ListKind, Type, TypeKind};
use serde_json::Value as Json;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// Whether two values are equal. Values of different types are not, except numbers.
pub fn equal<'a>(meter: &mut Meter, a: &Value<'a>, b: &Value<'a>) -> Result<bool> {
    meter.step(1)?;
    if matches!(a, Value::Url(_) | Value::Semver(_)) {
        meter.read(a.text_bytes())?;
    }
    Ok(match (a, b) {
        (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => true,
        (Value::Bool(a), Value::Bool(b)) => a == b,
        (
            Value::Int(_) | Value::Uint(_) | Value::Double(_),
            Value::Int(_) | Value::Uint(_) | Value::Double(_),
        ) => compare_numbers(a, b) == Some(Ordering::Equal),
        (Value::String(a), Value::String(b)) => {
            meter.read(a.len().min(b.len()))?;
            **a == **b
        }
        (Value::Bytes(a), Value::Bytes(b)) => {
            meter.read(a.len() + b.len())?;
            a == b
        }
        (Value::Duration(a), Value::Duration(b)) => a == b,
        (Value::Timestamp(a, _), Value::Timestamp(b, _)) => a == b,
        (Value::List(a), Value::List(b)) => equal_lists(meter, a, b)?,
        (Value::Map(a), Value::Map(b)) => equal_maps(meter, a, b)?,
        (Value::Message(name, a), Value::Message(other, b)) => {
            name == other && equal_maps(meter, a, b)?
        }
        (Value::Optional(Some(a)), Value::Optional(Some(b))) => equal(meter, a, b)?,
        (Value::Type(a), Value::Type(b)) => a == b,
        (Value::Url(a), Value::Url(b)) => a == b,
        (Value::Ip(a), Value::Ip(b)) => a == b,
        (Value::Cidr(a, length), Value::Cidr(b, other)) => a == b && length == other,
        (Value::Quantity(a), Value::Quantity(b)) => a == b,
        (Value::Semver(a), Value::Semver(b)) => a.cmp(b) == Ordering::Equal,
        (Value::Format(a), Value::Format(b)) => std::ptr::eq(*a, *b),
        _ => false,
    })
}

fn equal_lists<'a>(meter: &mut Meter, a: &List<'a>, b: &List<'a>) -> Result<bool> {
    if a.len() != b.len() {
        return Ok(false);
    }
    if matches!(a.kind(), ListKind::Atomic) {
        for (a, b) in a.iter().zip(b.iter()) {
            if !equal(meter, &a?, &b?)? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    // The order of sets and of lists with keys does not matter.
    let mut places = BTreeMap::new();
    for (place, item) in a.iter().enumerate() {
        places.insert(identity(meter, &item?, a.kind())?, place);
    }
    let mut seen = BTreeSet::new();
    for item in b.iter() {
        let item = item?;
        let place = places.get(&identity(meter, &item, a.kind())?);
        let Some((place, other)) = place.and_then(|place| Some((*place, a.get(*place)?))) else {
            return Ok(false);
        };
        if !equal(meter, &other?, &item)? {
            return Ok(false);
        }
        seen.insert(place);
    }
    Ok(seen.len() == places.len())
}

/// The identity of an item in a set, or in a list with keys.
pub fn identity(meter: &mut Meter, item: &Value, kind: &ListKind) -> Result<String> {
    let mut text = String::new();
    match (kind, item) {
        (ListKind::Map(keys), Value::Map(fields)) => {
            for key in keys {
                let value = match fields {
                    Map::Data(entries, _) => entries.get(&**key).map(ToString::to_string),
                    Map::Built(_) => fields
                        .get_field(key)?
                        .map(|value| scalar(&value))
                        .transpose()?,
                };
                let _ = write!(text, "{}\0", value.unwrap_or_default());
            }
        }
        (ListKind::Map(_), _) => {
            return Err(Error::new(
                "unexpected data format for element of array with x-kubernetes-list-type=map",
            ));
        }
        _ => text = scalar(item)?,
    }
    meter.allocate(text.len())?;
    Ok(text)
}

/// The text of a scalar, with quotes around strings.
fn scalar(value: &Value) -> Result<String> {
    match value {
        Value::List(_) | Value::Map(_) => Err(Error::new(
            "listSet operations are only supported on lists of scalar values",
        )),
        Value::String(text) => Ok(Json::from(&**text).to_string()),
        Value::Bytes(bytes) => Ok(bytes.escape_ascii().to_string()),
        _ => to_text(value),
    }
}

fn equal_maps<'a>(meter: &mut Meter, a: &Map<'a>, b: &Map<'a>) -> Result<bool> {
    if a.len() != b.len() {
        return Ok(false);
    }
    if let (Map::Data(a, declared), Map::Data(b, other)) = (a, b)
        && declared.is_same(other)
        && matches!(declared.kind(), TypeKind::Object(_))
    {
        for (name, value) in *a {
            if !equal_fields(meter, value, b.get(name), declared.property(name))? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    meter.step(a.len() as u64)?;
    for key in a.keys() {
        meter.read(key.text_bytes())?;
        let (Some(a), Some(b)) = (a.get(&key)?, b.get(&key)?) else {
            return Ok(false);
        };
        if !equal(meter, &a, &b)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fields that the schema does not describe are compared as JSON.
fn equal_fields(
    meter: &mut Meter,
    a: &Json,
    b: Option<&Json>,
    declared: Option<&Type>,
) -> Result<bool> {
    meter.node()?;
    let null = Json::Null;
    let b = b.unwrap_or(&null);
    if a.is_null() || b.is_null() {
        return Ok(a.is_null() && b.is_null());
    }
    match declared {
        Some(declared) => {
            let (a, b) = (
                crate::evaluator::data::value(a, declared)?,
                crate::evaluator::data::value(b, declared)?,
            );
            equal(meter, &a, &b)
        }
        None => equal_json(meter, a, b),
    }
}

fn equal_json(meter: &mut Meter, a: &Json, b: &Json) -> Result<bool> {
    meter.step(1)?;
    Ok(match (a, b) {
        (Json::Array(a), Json::Array(b)) => {
            let mut is_equal = a.len() == b.len();
            for (a, b) in a.iter().zip(b) {
                is_equal = is_equal && equal_json(meter, a, b)?;
            }
            is_equal
        }
        (Json::Object(a), Json::Object(b)) => {
            let mut is_equal = a.len() == b.len();
            for (name, a) in a {
                is_equal =
                    is_equal && b.get(name).map_or(Ok(false), |b| equal_json(meter, a, b))?;
            }
            is_equal
        }
        (Json::String(a), Json::String(b)) => {
            meter.read(a.len().min(b.len()))?;
            a == b
        }
        _ => a == b,
    })
}

/// The order of two values, which must be of one type or numbers.
pub fn compare(meter: &mut Meter, a: &Value, b: &Value) -> Result<Ordering> {
    Ok(match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (
            Value::Int(_) | Value::Uint(_) | Value::Double(_),
            Value::Int(_) | Value::Uint(_) | Value::Double(_),
        ) => {
            return compare_numbers(a, b).ok_or_else(|| Error::new("NaN values cannot be ordered"));
        }
        (Value::String(a), Value::String(b)) => {
            meter.read(a.len().min(b.len()))?;
            (**a).cmp(b)
        }
        (Value::Bytes(a), Value::Bytes(b)) => {
            meter.read(a.len().min(b.len()))?;
            a.cmp(b)
        }
        (Value::Duration(a), Value::Duration(b)) => a.cmp(b),
        (Value::Timestamp(a, _), Value::Timestamp(b, _)) => a.cmp(b),
        _ => return Err(Error::no_overload()),
    })
}

/// Compares by value, whatever the types. `None` if one is NaN.
fn compare_numbers(a: &Value, b: &Value) -> Option<Ordering> {
    let whole = |value: &Value| match value {
        Value::Int(number) => Some(i128::from(*number)),
        Value::Uint(number) => Some(i128::from(*number)),
        _ => None,
    };
    match (a, b) {
        (Value::Double(a), Value::Double(b)) => a.partial_cmp(b),
        (Value::Double(a), b) => a.partial_cmp(&(whole(b)? as f64)),
        (a, Value::Double(b)) => (whole(a)? as f64).partial_cmp(b),
        _ => Some(whole(a)?.cmp(&whole(b)?)),
    }
}
