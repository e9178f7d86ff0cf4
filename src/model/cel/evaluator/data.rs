//! Reads values out of an object's JSON by the types of its schema, as upstream's `UnstructuredToVal`.

use crate::escaping;
use crate::evaluator::value::{Error, List, Map, Result, Text, Value};
use crate::library::time;
use crate::schema_type::{Type, TypeKind};
use base64::Engine;
use serde_json::Value as Json;

/// The longest text that is read as a time or duration.
const TIME_BYTES_MAX: usize = 256;

/// The value of a JSON node.
pub fn value<'a>(json: &'a Json, declared: &'a Type) -> Result<Value<'a>> {
    if json.is_null() {
        return if declared.is_nullable() {
            Ok(Value::Null)
        } else {
            Err(Error::new(
                "invalid data, got null for schema with nullable=false",
            ))
        };
    }
    let result = match (declared.kind(), json) {
        (TypeKind::Bool, Json::Bool(value)) => Some(Value::Bool(*value)),
        (TypeKind::Int | TypeKind::IntOrString, Json::Number(number)) => {
            number.as_i64().map(Value::Int)
        }
        (TypeKind::Double, Json::Number(number)) => number.as_f64().map(Value::Double),
        (TypeKind::String | TypeKind::IntOrString, Json::String(text)) => {
            Some(Value::String(Text::Borrowed(text)))
        }
        (TypeKind::List(..), Json::Array(items)) => Some(Value::List(List::Data(items, declared))),
        (TypeKind::Map(_) | TypeKind::Object(_), Json::Object(entries)) => {
            Some(Value::Map(Map::Data(entries, declared)))
        }
        (TypeKind::Any, _) => Some(any(json, declared)),
        (kind, Json::String(text)) => return formatted(kind, text),
        _ => None,
    };
    result.ok_or_else(|| {
        Error::new(format!(
            "invalid data, expected {}",
            expected(declared.kind())
        ))
    })
}

fn expected(kind: &TypeKind) -> &'static str {
    match kind {
        TypeKind::Bool => "bool",
        TypeKind::Int => "int",
        TypeKind::Double => "float",
        TypeKind::IntOrString => "XIntOrString value to be either a string or integer",
        TypeKind::List(..) => "an array for the provided schema with type=array",
        TypeKind::Map(_) | TypeKind::Object(_) => "a map for the provided schema with type=object",
        _ => "string",
    }
}

/// A string whose format gives it another type.
fn formatted<'a>(kind: &TypeKind, text: &str) -> Result<Value<'a>> {
    let (value, format) = match kind {
        TypeKind::Bytes => {
            let bytes = base64::engine::general_purpose::STANDARD.decode(text);
            (
                bytes.ok().map(|bytes| Value::Bytes(bytes.into())),
                "byte formatted string",
            )
        }
        _ if text.len() > TIME_BYTES_MAX => (None, "string"),
        TypeKind::Duration => (
            coracle_object::duration::parse_schema_ns(text).map(Value::Duration),
            "duration",
        ),
        TypeKind::Date => (time::parse_date(text), "date formatted string"),
        TypeKind::DateTime => (time::parse_date_time(text), "date-time formatted string"),
        _ => (None, "string"),
    };
    value.ok_or_else(|| Error::new(format!("Invalid {format} {text:.256}")))
}

/// JSON without a schema.
fn any<'a>(json: &'a Json, declared: &'a Type) -> Value<'a> {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => number.as_i64().map_or_else(
            || Value::Double(number.as_f64().unwrap_or_default()),
            Value::Int,
        ),
        Json::String(text) => Value::String(Text::Borrowed(text)),
        Json::Array(items) => Value::List(List::Data(items, declared)),
        Json::Object(entries) => Value::Map(Map::Data(entries, declared)),
    }
}

/// An item of a list.
pub fn element<'a>(item: &'a Json, list: &'a Type) -> Result<Value<'a>> {
    value(item, list.element().unwrap_or(list))
}

/// A field of an object or an entry of a map. A null field of an object counts as absent.
pub fn field<'a>(
    entries: &'a serde_json::Map<String, Json>,
    name: &str,
    declared: &'a Type,
) -> Option<Result<Value<'a>>> {
    if let TypeKind::Object(_) = declared.kind() {
        let name = escaping::unescape(name)?;
        let json = entries.get(&*name).filter(|json| !json.is_null())?;
        return Some(value(json, declared.property(&name)?));
    }
    Some(value(
        entries.get(name)?,
        declared.element().unwrap_or(declared),
    ))
}

/// The keys of a map, or the names of an object's declared fields as expressions write them.
pub fn keys<'a>(entries: &'a serde_json::Map<String, Json>, declared: &'a Type) -> Vec<Value<'a>> {
    let is_object = matches!(declared.kind(), TypeKind::Object(_));
    entries
        .keys()
        .filter(|name| !is_object || declared.property(name).is_some())
        .map(|name| match escaping::escape(name) {
            Some(escaped) if is_object && *escaped != **name => Value::text(&*escaped),
            _ => Value::String(Text::Borrowed(name)),
        })
        .collect()
}
