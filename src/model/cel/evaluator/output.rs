//! Converts the results of expressions to JSON.

use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, List, Map, Result, Value};
use crate::library::conversions::to_text;
use base64::Engine;
use serde_json::Value as Json;

/// Whole numbers below this are exact as doubles.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
/// The smallest allocation of an object that has fields.
const OBJECT_BYTES: usize = 4 * size_of::<Json>();
/// The message whose fields are no path into an object.
const JSON_PATCH: &str = "JSONPatch";

/// `path` is the name that a message must have here: `Object.spec` for the field `spec` of an `Object`.
pub fn to_json(meter: &mut Meter, value: &Value, path: Option<&str>) -> Result<Json> {
    // A value that is used many times is copied as often.
    meter.allocate(size_of::<Json>())?;
    Ok(match value {
        Value::Null | Value::Optional(None) => Json::Null,
        Value::Bool(value) => Json::Bool(*value),
        Value::Int(number) => Json::from(*number),
        Value::Uint(number) => Json::from(*number),
        Value::Double(number) if number.fract() == 0.0 && number.abs() < EXACT_MAX => {
            Json::from(*number as i64)
        }
        Value::Double(number) => Json::from(*number),
        Value::String(text) => {
            meter.allocate(text.len())?;
            Json::from(&**text)
        }
        Value::Bytes(bytes) => {
            meter.allocate(bytes.len() * 4 / 3)?;
            Json::from(base64::engine::general_purpose::STANDARD.encode(bytes))
        }
        Value::Optional(Some(value)) => to_json(meter, value, path)?,
        Value::List(List::Data(items, _)) => items
            .iter()
            .map(|item| copy(meter, item))
            .collect::<Result<Json>>()?,
        Value::List(list) => list
            .iter()
            .map(|item| to_json(meter, &item?, path))
            .collect::<Result<Json>>()?,
        Value::Map(map) => fields(meter, map, |_| path.map(Into::into))?,
        Value::Message(name, map) => {
            if let Some(expected) = path
                && expected != *name
            {
                return Err(Error::new(format!(
                    "type mismatch: unexpected type name {name:?}, expected {expected:?}, which matches field name path from root Object type"
                )));
            }
            let is_object = *name != JSON_PATCH;
            fields(meter, map, |field| {
                is_object.then(|| format!("{name}.{field}"))
            })?
        }
        Value::Duration(_) | Value::Timestamp(..) => Json::from(to_text(value)?),
        _ => {
            return Err(Error::new(format!(
                "type conversion error from '{}' to 'google.protobuf.Value'",
                value.type_name()
            )));
        }
    })
}

fn fields(meter: &mut Meter, map: &Map, path: impl Fn(&str) -> Option<String>) -> Result<Json> {
    if let Map::Data(entries, _) = map {
        return copy_entries(meter, entries);
    }
    meter.allocate(OBJECT_BYTES)?;
    let mut entries = serde_json::Map::new();
    for key in map.keys() {
        let Value::String(name) = &key else {
            return Err(Error::new(format!(
                "map key is of type {}, not string",
                key.type_name()
            )));
        };
        meter.allocate(name.len())?;
        let value = map.get(&key)?.unwrap_or(Value::Null);
        let value = to_json(meter, &value, path(name).as_deref())?;
        entries.insert(name.to_string(), value);
    }
    Ok(Json::Object(entries))
}

fn copy(meter: &mut Meter, json: &Json) -> Result<Json> {
    meter.allocate(size_of::<Json>())?;
    Ok(match json {
        Json::String(text) => {
            meter.allocate(text.len())?;
            json.clone()
        }
        Json::Array(items) => items
            .iter()
            .map(|item| copy(meter, item))
            .collect::<Result<Json>>()?,
        Json::Object(entries) => copy_entries(meter, entries)?,
        _ => json.clone(),
    })
}

fn copy_entries(meter: &mut Meter, entries: &serde_json::Map<String, Json>) -> Result<Json> {
    meter.allocate(OBJECT_BYTES)?;
    let mut copied = serde_json::Map::new();
    for (name, value) in entries {
        meter.allocate(name.len())?;
        copied.insert(name.clone(), copy(meter, value)?);
    }
    Ok(Json::Object(copied))
}
