//! Converts a protobuf message to JSON.

use super::wire::{Reader, WireValue};
use super::{DecodeError, DecodeErrorKind, bytes, json_schema, text};
use crate::OBJECT_BYTES_MAX;
use crate::model::{Field, Scalar, Shape, Type};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::footprint::{Allow, Footprint, Meter};
use jiff::Timestamp;
use serde_json::{Map, Value};

/// Maximum nesting of messages. Kubernetes' own are nested about ten deep.
pub const DEPTH_MAX: usize = 64;

/// Maximum number of values in a body. Two encoded bytes can become a value of about a hundred bytes in memory. A
/// useful value has at least eight bytes in JSON, and the object must not exceed its maximum size.
pub const VALUES_MAX: usize = OBJECT_BYTES_MAX / 8;

/// First and last second of the years 1 to 9999, the range of RFC 3339.
const SECONDS_MIN: i64 = -62_135_596_800;
const SECONDS_MAX: i64 = 253_402_300_799;

/// Converts one body and counts its values.
#[derive(Debug)]
pub struct Converter {
    values_left: usize,
    depth: usize,
    meter: Meter,
}

impl Converter {
    pub fn new(allow: Allow) -> Converter {
        Converter {
            values_left: VALUES_MAX,
            depth: 0,
            meter: Meter::new(allow),
        }
    }

    /// Adds the fields of `encoded` to `object`. Repeated fields are merged or replaced, as protobuf requires.
    pub fn message(
        &mut self,
        message: Type<'_>,
        encoded: &[u8],
        object: &mut Map<String, Value>,
    ) -> Result<(), DecodeError> {
        if self.depth == DEPTH_MAX {
            return Err(DecodeErrorKind::TooDeep { max: DEPTH_MAX }.into());
        }
        let Shape::Struct(fields) = message.shape() else {
            return Ok(());
        };
        // The text of the outermost message covers all strings, with a third more for base64.
        let text = if self.depth == 0 {
            encoded.len() / 3 * 4
        } else {
            0
        };
        let added = self.meter.add(text, Footprint::MAP - Footprint::ITEM);
        added.map_err(DecodeErrorKind::from)?;

        let is_schema = message.name() == json_schema::TYPE_NAME;
        self.depth += 1;
        let mut reader = Reader::new(encoded);
        while let Some((number, wire)) = reader.field()? {
            if let Some(field) = fields.numbered(number) {
                let converted = if is_schema {
                    self.schema_field(message, field, wire, object)
                } else {
                    self.field(field, wire, object)
                };
                converted.map_err(|error| error.in_field(field.name()))?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    pub fn field(
        &mut self,
        field: Field<'_>,
        wire: WireValue<'_>,
        object: &mut Map<String, Value>,
    ) -> Result<(), DecodeError> {
        let (name, of) = (field.name(), field.value_type());
        if name.is_empty() {
            return self.message(of, bytes(wire)?, object);
        }
        let value = match of.shape() {
            Shape::List(item, _) => {
                let mut items = match object.get_mut(name).map(Value::take) {
                    Some(Value::Array(items)) => items,
                    _ => Vec::new(),
                };
                self.list_items(item, wire, &mut items)?;
                Value::Array(items)
            }
            Shape::Map(item) => {
                let mut entries = take_object(object, name);
                self.map_entry(item, bytes(wire)?, &mut entries)?;
                Value::Object(entries)
            }
            Shape::Struct(_) => {
                let mut inner = take_object(object, name);
                self.message(of, bytes(wire)?, &mut inner)?;
                Value::Object(inner)
            }
            Shape::Scalar(scalar) => self.scalar(scalar, wire)?,
        };
        if object.insert(name.to_owned(), value).is_none() {
            self.count_value()?;
        }
        Ok(())
    }

    /// Appends an item, or several packed numbers.
    fn list_items(
        &mut self,
        of: Type<'_>,
        wire: WireValue<'_>,
        items: &mut Vec<Value>,
    ) -> Result<(), DecodeError> {
        if let (
            Shape::Scalar(number @ (Scalar::Bool | Scalar::Int32 | Scalar::Int64)),
            WireValue::Bytes(packed),
        ) = (of.shape(), wire)
        {
            let mut reader = Reader::new(packed);
            while !reader.is_empty() {
                self.count_value()?;
                items.push(self.scalar(number, WireValue::Varint(reader.varint()?))?);
            }
        } else {
            self.count_value()?;
            items.push(self.value(of, wire)?);
        }
        Ok(())
    }

    fn map_entry(
        &mut self,
        of: Type<'_>,
        encoded: &[u8],
        entries: &mut Map<String, Value>,
    ) -> Result<(), DecodeError> {
        let (key, value) = split_entry(encoded)?;
        self.count_value()?;
        let value = self.value(of, value);
        entries.insert(key.to_owned(), value.map_err(|error| error.in_field(key))?);
        Ok(())
    }

    /// Converts a single value.
    pub fn value(&mut self, of: Type<'_>, wire: WireValue<'_>) -> Result<Value, DecodeError> {
        Ok(match of.shape() {
            Shape::Scalar(scalar) => self.scalar(scalar, wire)?,
            Shape::Struct(_) => {
                let mut object = Map::new();
                self.message(of, bytes(wire)?, &mut object)?;
                Value::Object(object)
            }
            Shape::List(item, _) => {
                let mut items = Vec::new();
                self.list_items(item, wire, &mut items)?;
                Value::Array(items)
            }
            Shape::Map(item) => {
                let mut entries = Map::new();
                self.map_entry(item, bytes(wire)?, &mut entries)?;
                Value::Object(entries)
            }
        })
    }

    fn scalar(&mut self, scalar: Scalar, wire: WireValue<'_>) -> Result<Value, DecodeErrorKind> {
        Ok(match scalar {
            Scalar::Bool => (number(wire)? != 0).into(),
            // Negative numbers are sign-extended to 64 bits.
            Scalar::Int32 => (number(wire)? as i32).into(),
            Scalar::Int64 => (number(wire)? as i64).into(),
            Scalar::Float64 => json_number(double(wire)?),
            Scalar::String => text(wire)?.into(),
            Scalar::Bytes => STANDARD.encode(bytes(wire)?).into(),
            Scalar::Time => time(bytes(wire)?, false)?,
            Scalar::MicroTime => time(bytes(wire)?, true)?,
            Scalar::Quantity => quantity(bytes(wire)?)?,
            Scalar::IntOrString => int_or_string(bytes(wire)?)?,
            Scalar::Strings => {
                let mut strings = Vec::new();
                let mut reader = Reader::new(bytes(wire)?);
                while let Some((number, wire)) = reader.field()? {
                    if number == 1 {
                        self.count_value()?;
                        strings.push(text(wire)?.into());
                    }
                }
                Value::Array(strings)
            }
            Scalar::Any => any(bytes(wire)?, &mut self.meter)?,
        })
    }

    pub fn count_value(&mut self) -> Result<(), DecodeErrorKind> {
        self.values_left = self
            .values_left
            .checked_sub(1)
            .ok_or(DecodeErrorKind::TooMany { max: VALUES_MAX })?;
        Ok(self.meter.add(0, Footprint::ITEM + Footprint::NAME)?)
    }
}

/// A map entry is a message with the key as field 1 and the value as field 2.
pub fn split_entry(encoded: &[u8]) -> Result<(&str, WireValue<'_>), DecodeErrorKind> {
    let mut key = "";
    // All maps in the schema have length-delimited values; an absent one is empty.
    let mut value = WireValue::Bytes(&[]);
    let mut reader = Reader::new(encoded);
    while let Some((number, wire)) = reader.field()? {
        match number {
            1 => key = text(wire)?,
            2 => value = wire,
            _ => {}
        }
    }
    Ok((key, value))
}

/// Removes and returns the object from an earlier occurrence of the field.
pub fn take_object(object: &mut Map<String, Value>, name: &str) -> Map<String, Value> {
    match object.get_mut(name).map(Value::take) {
        Some(Value::Object(inner)) => inner,
        _ => Map::new(),
    }
}

pub fn number(wire: WireValue<'_>) -> Result<u64, DecodeErrorKind> {
    match wire {
        WireValue::Varint(number) => Ok(number),
        other => Err(DecodeErrorKind::WrongType {
            expected: "varint",
            got: other.name(),
        }),
    }
}

fn double(wire: WireValue<'_>) -> Result<f64, DecodeErrorKind> {
    match wire {
        WireValue::Fixed64(bits) => Ok(f64::from_bits(bits)),
        other => Err(DecodeErrorKind::WrongType {
            expected: "64-bit value",
            got: other.name(),
        }),
    }
}

/// Go's JSON writes whole numbers without a fraction.
fn json_number(number: f64) -> Value {
    let whole = number.to_string().parse::<i64>();
    whole.map_or_else(|_| number.into(), Value::from)
}

/// Seconds and nanoseconds since 1970. An empty message is Go's zero time, which is null in JSON.
fn time(encoded: &[u8], micros: bool) -> Result<Value, DecodeErrorKind> {
    if encoded.is_empty() {
        return Ok(Value::Null);
    }
    let (mut seconds, mut nanos) = (0, 0);
    let mut reader = Reader::new(encoded);
    while let Some((field, wire)) = reader.field()? {
        match field {
            1 => seconds = number(wire)? as i64,
            2 => nanos = number(wire)? as i32,
            _ => {}
        }
    }
    let no_time = || DecodeErrorKind::NotATime(seconds);
    if !(SECONDS_MIN..=SECONDS_MAX).contains(&seconds) {
        return Err(no_time());
    }
    Ok(if micros {
        let time = Timestamp::new(seconds, nanos).map_err(|_| no_time())?;
        format!("{time:.6}").into()
    } else {
        // Upstream's JSON only has whole seconds, so the fraction is dropped.
        let time = Timestamp::from_second(seconds).map_err(|_| no_time())?;
        time.to_string().into()
    })
}

/// The quantity as the client wrote it; Go has no empty quantity.
fn quantity(encoded: &[u8]) -> Result<Value, DecodeErrorKind> {
    let mut quantity = "";
    let mut reader = Reader::new(encoded);
    while let Some((field, wire)) = reader.field()? {
        if field == 1 {
            quantity = text(wire)?;
        }
    }
    Ok(if quantity.is_empty() { "0" } else { quantity }.into())
}

/// A message with the type, the number and the string.
fn int_or_string(encoded: &[u8]) -> Result<Value, DecodeErrorKind> {
    let (mut is_text, mut int, mut string) = (false, 0, "");
    let mut reader = Reader::new(encoded);
    while let Some((field, wire)) = reader.field()? {
        match field {
            1 => is_text = number(wire)? != 0,
            2 => int = number(wire)? as i32,
            3 => string = text(wire)?,
            _ => {}
        }
    }
    Ok(if is_text { string.into() } else { int.into() })
}

/// JSON in the first field of a message.
fn any(encoded: &[u8], meter: &mut Meter) -> Result<Value, DecodeErrorKind> {
    let mut raw: &[u8] = &[];
    let mut reader = Reader::new(encoded);
    while let Some((field, wire)) = reader.field()? {
        if field == 1 {
            raw = bytes(wire)?;
        }
    }
    if raw.is_empty() {
        return Ok(Value::Null);
    }
    meter.add(0, Footprint::of_json(raw).structure)?;
    serde_json::from_slice(raw).map_err(|_| DecodeErrorKind::NotJson)
}
