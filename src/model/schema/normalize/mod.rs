//! Strict decoding: finds unknown fields and values of the wrong type, and brings the object into the form in which
//! upstream stores it.
//!
//! Upstream decodes an object into a Go struct and encodes that again. So unknown fields and nulls vanish, and so do
//! zeros where the Go field has `omitempty`; quantities and times get their canonical form, fields their order, and
//! fields that Go always writes are there.

use super::OBJECT_BYTES_MAX;
use super::model::{Field, Scalar, Shape, Struct, Type};
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use coracle_object::excerpt::excerpt;
use coracle_object::formatted_quantity::FormattedQuantity;
use coracle_object::quantity::Quantity;
use jiff::Timestamp;
use serde_json::{Map, Value};
use std::fmt;

/// Digits of the fraction in a `metav1.MicroTime`.
const MICRO_DIGITS: usize = 6;

/// Maximum number of unknown fields reported, to keep the message readable.
const UNKNOWN_MAX: usize = 64;

/// Longest name in a reported path.
const NAME_CHARS_MAX: usize = 320;

/// Go's zero time. Go writes it as null, which the types of `k8s-openapi` refuse for a required time and in a map, and
/// reads both forms alike.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";
pub const ZERO_MICRO_TIME: &str = "0001-01-01T00:00:00.000000Z";
/// The start of the year 0. RFC 3339 has no earlier times.
const TIME_MIN: Timestamp = Timestamp::constant(-62_167_219_200, 0);

/// Maximum number of absent fields that are added. Each has at least eight bytes in JSON, and the object must not exceed
/// its maximum size.
const ADDED_MAX: usize = OBJECT_BYTES_MAX / 8;

/// The problems found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Problems {
    /// The first value of the wrong type: its path and the problem.
    pub wrong_type: Option<(String, String)>,
    /// Paths of unknown fields (`spec.containers[0].imagee`).
    pub unknown: Vec<String>,
    added: usize,
}

/// Checks an object of a kind and brings it into its canonical form.
pub fn normalize(kind: Type<'_>, object: &mut Value) -> Problems {
    let mut problems = Problems::default();
    problems.value(kind, object, &Path::Root);
    if problems.added >= ADDED_MAX {
        problems.add_type_error("the object has too many empty values".into(), &Path::Root);
    }
    problems.added = 0;
    problems
}

/// An object of a kind on which nothing is set.
pub fn empty(kind: Type<'_>) -> Value {
    zero(kind)
}

/// Path of a value. It is only formatted for an error.
enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl Path<'_> {
    /// Lists that get a default only if they are absent. An empty one stays, and validation refuses it.
    fn must_not_be_empty(&self) -> bool {
        matches!(
            self,
            Path::Field(Path::Field(_, "scaleUp" | "scaleDown"), "policies")
        )
    }

    /// The maps of quantities outside the core group, which upstream does not round.
    fn has_exact_amounts(&self) -> bool {
        matches!(
            self,
            Path::Field(_, "podFixed" | "consumedCapacity")
                | Path::Field(Path::Field(_, "capacity"), "requests")
        )
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root => Ok(()),
            Path::Field(Path::Root, name) => formatter.write_str(&excerpt(name, NAME_CHARS_MAX)),
            Path::Field(above, name) => {
                write!(formatter, "{above}.{}", excerpt(name, NAME_CHARS_MAX))
            }
            Path::Item(above, index) => write!(formatter, "{above}[{index}]"),
        }
    }
}

impl Problems {
    fn fields(&mut self, known: Struct<'_>, object: &mut Map<String, Value>, at: &Path<'_>) {
        // Where each remaining field stands among the type's.
        let mut positions = Vec::with_capacity(object.len());
        object.retain(|name, value| {
            let here = Path::Field(at, name);
            let Some((position, field)) = known.find(name) else {
                if self.unknown.len() < UNKNOWN_MAX {
                    self.unknown.push(here.to_string());
                }
                return false;
            };
            let stays = !value.is_null() && {
                self.value(field.value_type(), value, &here);
                !is_omitted(field, value)
            };
            positions.extend(stays.then_some(position));
            stays
        });
        for (position, field) in known.with_positions() {
            if is_always_written(field) && self.added < ADDED_MAX && !positions.contains(&position)
            {
                object.insert(field.name().to_owned(), absent_value(field));
                positions.push(position);
                self.added += 1;
            }
        }
        // Stored objects, and most of what clients send, are in order already.
        if !positions.is_sorted() {
            let mut fields: Vec<_> = positions.into_iter().zip(std::mem::take(object)).collect();
            fields.sort_unstable_by_key(|(position, _)| *position);
            *object = fields.into_iter().map(|(_, field)| field).collect();
        }
    }

    fn value(&mut self, of: Type<'_>, value: &mut Value, at: &Path<'_>) {
        // Items and entries that are null are zeros in Go.
        if value.is_null() {
            *value = required_zero(of);
        }
        match (of.shape(), value) {
            // Any JSON may be null.
            (Shape::Scalar(_), Value::Null) => {}
            (Shape::Scalar(scalar), value) => self.scalar(scalar, value, at),
            (Shape::Struct(known), Value::Object(fields)) => {
                self.fields(known, fields, at);
                if matches!(at, Path::Item(..)) && of.name() == "PersistentVolumeClaim" {
                    correct_kind(of, fields);
                }
            }
            // Upstream's store keeps no empty lists and maps. Where Go always writes the field, it becomes null.
            (shape, value) if is_empty(shape, value) && !at.must_not_be_empty() => {
                *value = Value::Null;
            }
            (Shape::List(item, _), Value::Array(items)) => {
                for (index, value) in items.iter_mut().enumerate() {
                    self.value(item, value, &Path::Item(at, index));
                }
            }
            (Shape::Map(inner), Value::Object(entries)) => {
                for (key, value) in entries.iter_mut() {
                    self.value(inner, value, &Path::Field(at, key));
                    if matches!(inner.shape(), Shape::Scalar(Scalar::Quantity))
                        && !at.has_exact_amounts()
                    {
                        round_up_to_milli(value);
                    }
                }
                if !entries.keys().is_sorted() {
                    entries.sort_keys();
                }
            }
            (Shape::Struct(_), other) => self.wrong_type_error("an object", other, at),
            (Shape::List(..), other) => self.wrong_type_error("a list", other, at),
            (Shape::Map(_), other) => self.wrong_type_error("a map", other, at),
        }
    }

    fn scalar(&mut self, scalar: Scalar, value: &mut Value, at: &Path<'_>) {
        let (fits, expected) = match scalar {
            Scalar::Bool => (value.is_boolean(), "a bool"),
            Scalar::Int32 => (is_int32(value), "an int32"),
            Scalar::Int64 => (value.is_i64(), "an int64"),
            Scalar::Float64 => (value.is_number(), "a number"),
            Scalar::String => (value.is_string(), "a string"),
            Scalar::Bytes => (normalize_base64(value), "a base64 string"),
            Scalar::Time => (normalize_time(value, 0), "an RFC 3339 time"),
            Scalar::MicroTime => (
                normalize_time(value, MICRO_DIGITS),
                "an RFC 3339 time with microseconds",
            ),
            Scalar::Quantity => match normalize_quantity(value) {
                Ok(fits) => (fits, "a quantity"),
                Err(problem) => return self.add_type_error(problem, at),
            },
            Scalar::IntOrString => (value.is_string() || is_int32(value), "an int32 or a string"),
            Scalar::Strings => {
                let items = value.as_array();
                let fits = items.is_some_and(|items| items.iter().all(Value::is_string));
                (fits, "a list of strings")
            }
            Scalar::Any => (true, ""),
        };
        if !fits {
            self.wrong_type_error(expected, value, at);
        }
    }

    /// Reports a wrong type without the value, which may be long or secret.
    fn wrong_type_error(&mut self, expected: &str, value: &Value, at: &Path<'_>) {
        let got = match value {
            Value::Null => "null",
            Value::Bool(_) => "a bool",
            Value::Number(_) => "a number",
            Value::String(_) => "a string",
            Value::Array(_) => "a list",
            Value::Object(_) => "an object",
        };
        self.add_type_error(format!("invalid value: {got}, expected {expected}"), at);
    }

    fn add_type_error(&mut self, problem: String, at: &Path<'_>) {
        if self.wrong_type.is_none() {
            self.wrong_type = Some((at.to_string(), problem));
        }
    }
}

/// Upstream ignores the kind that a StatefulSet's claim template names; the types of `k8s-openapi` refuse a wrong one.
fn correct_kind(of: Type<'_>, fields: &mut Map<String, Value>) {
    for (name, correct) in [("apiVersion", of.api_version()), ("kind", of.name())] {
        if let Some(given) = fields.get_mut(name) {
            *given = correct.into();
        }
    }
}

/// Whether a value is a list or map without entries.
fn is_empty(shape: Shape<'_>, value: &Value) -> bool {
    match (shape, value) {
        (Shape::List(..) | Shape::Map(_), Value::Null) => true,
        (Shape::List(..), Value::Array(items)) => items.is_empty(),
        (Shape::Map(_), Value::Object(entries)) => entries.is_empty(),
        _ => false,
    }
}

/// Whether Go's type is a struct, which `omitempty` never leaves out.
fn is_go_struct(of: Type<'_>) -> bool {
    let shape = of.shape();
    matches!(
        shape,
        Shape::Struct(_)
            | Shape::Scalar(
                Scalar::Quantity | Scalar::IntOrString | Scalar::Time | Scalar::MicroTime
            )
    )
}

/// Whether Go writes the field also if it is absent.
fn is_always_written(field: Field<'_>) -> bool {
    !field.omits_empty() || !field.is_pointer() && is_go_struct(field.value_type())
}

/// The value that Go writes for such a field.
fn absent_value(field: Field<'_>) -> Value {
    if field.is_pointer() {
        Value::Null
    } else if field.is_required() {
        required_zero(field.value_type())
    } else {
        zero(field.value_type())
    }
}

/// Go's zero value where typed clients accept no null.
fn required_zero(of: Type<'_>) -> Value {
    match of.shape() {
        Shape::Scalar(Scalar::Time) => ZERO_TIME.into(),
        Shape::Scalar(Scalar::MicroTime) => ZERO_MICRO_TIME.into(),
        Shape::Scalar(Scalar::Strings) => Value::Array(Vec::new()),
        _ => zero(of),
    }
}

/// Go's zero value of a type, in JSON.
fn zero(of: Type<'_>) -> Value {
    match of.shape() {
        Shape::Struct(known) => {
            let written = known.fields().filter(|field| is_always_written(*field));
            let written = written.map(|field| (field.name().to_owned(), absent_value(field)));
            Value::Object(written.collect())
        }
        Shape::List(..) | Shape::Map(_) => Value::Null,
        Shape::Scalar(scalar) => match scalar {
            Scalar::Bool => false.into(),
            Scalar::Int32 | Scalar::Int64 | Scalar::Float64 | Scalar::IntOrString => 0.into(),
            Scalar::String | Scalar::Bytes => "".into(),
            Scalar::Quantity => "0".into(),
            Scalar::Time | Scalar::MicroTime | Scalar::Strings | Scalar::Any => Value::Null,
        },
    }
}

/// Whether Go leaves out this value of a field.
fn is_omitted(field: Field<'_>, value: &Value) -> bool {
    let is_zero = match value {
        Value::Null => true,
        Value::Bool(bool) => !bool,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        // Never empty here, or a struct.
        Value::Array(_) | Value::Object(_) => false,
    };
    is_zero && !field.is_pointer() && field.omits_empty() && !is_go_struct(field.value_type())
}

fn is_int32(value: &Value) -> bool {
    value
        .as_i64()
        .is_some_and(|number| i32::try_from(number).is_ok())
}

/// Like Go, accepts line breaks, and spare bits in the last character.
fn normalize_base64(value: &mut Value) -> bool {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(
        &base64::alphabet::STANDARD,
        PAD.with_decode_allow_trailing_bits(true),
    );
    let Some(text) = value.as_str() else {
        return false;
    };
    if STANDARD.decode(text).is_ok() {
        return true;
    }
    let decoded = LENIENT.decode(text.replace(['\r', '\n'], ""));
    decoded
        .map(|bytes| *value = STANDARD.encode(bytes).into())
        .is_ok()
}

/// Amounts of resources are rounded up to thousandths.
pub fn round_up_to_milli(value: &mut Value) {
    const MILLI: i128 = 1_000_000;
    let amount = value.as_str().and_then(FormattedQuantity::parse);
    if let Some(mut amount) = amount.filter(|amount| amount.quantity.nano % MILLI != 0) {
        let nano = amount.quantity.nano;
        amount.quantity.nano = (nano / MILLI + nano.signum()) * MILLI;
        *value = amount.to_string().into();
    }
}

/// Writes a quantity in its canonical form; false if it is neither text nor a number.
fn normalize_quantity(value: &mut Value) -> Result<bool, String> {
    if value.is_number() {
        *value = value.to_string().into();
    }
    let Some(text) = value.as_str() else {
        return Ok(false);
    };
    let quantity = Quantity::parse(text)?;
    let binary = text.ends_with('i');
    let mut canonical = FormattedQuantity { quantity, binary }.to_string();
    if text.ends_with(|end: char| end.is_ascii_digit()) && text.contains(['e', 'E']) {
        canonical = with_exponent(&canonical);
    }
    if canonical != text {
        *value = canonical.into();
    }
    Ok(true)
}

/// Writes a decimal suffix as an exponent, which stays if the author used one.
fn with_exponent(quantity: &str) -> String {
    const EXPONENTS: [(char, &str); 9] = [
        ('n', "e-9"),
        ('u', "e-6"),
        ('m', "e-3"),
        ('k', "e3"),
        ('M', "e6"),
        ('G', "e9"),
        ('T', "e12"),
        ('P', "e15"),
        ('E', "e18"),
    ];
    let exponent = EXPONENTS
        .iter()
        .find(|(suffix, _)| quantity.ends_with(*suffix));
    exponent.map_or_else(
        || quantity.to_owned(),
        |(suffix, exponent)| quantity.replace(*suffix, exponent),
    )
}

/// Converts a time to UTC in Go's format; false if it is not a time. Unless `digits` is 0, the fraction must have that
/// many digits, as Go requires.
fn normalize_time(value: &mut Value, digits: usize) -> bool {
    let Some((text, time)) = value
        .as_str()
        .and_then(|text| Some((text, text.parse::<Timestamp>().ok()?)))
    else {
        return false;
    };
    let fraction_digits = text.split_once('.').map_or(0, |(_, rest)| {
        rest.bytes().take_while(u8::is_ascii_digit).count()
    });
    if digits > 0 && fraction_digits != digits || time < TIME_MIN {
        return false;
    }
    let format = if digits > 0 {
        "%Y-%m-%dT%H:%M:%S%.6fZ"
    } else {
        "%Y-%m-%dT%H:%M:%SZ"
    };
    let utc = time.strftime(format).to_string();
    if text != utc {
        *value = utc.into();
    }
    true
}

#[cfg(test)]
mod tests;
