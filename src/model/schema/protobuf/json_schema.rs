//! Converts the schemas in a `CustomResourceDefinition`.
//!
//! Some of their fields are unions: `additionalProperties` is a schema or a boolean. Our types describe them as any
//! JSON, but in protobuf each is a message with a field for either alternative.

use super::to_json::{Converter, number, split_entry, take_object};
use super::wire::{Reader, WireValue};
use super::{DecodeError, bytes, text};
use crate::model::{Field, Scalar, Shape, Type};
use crate::normalize::normalize;
use serde_json::{Map, Value};

pub const TYPE_NAME: &str = "JSONSchemaProps";

/// The alternative to a single schema.
#[derive(Clone, Copy)]
enum SchemaOr {
    Schemas,
    Bool,
    Strings,
}

impl Converter {
    /// Like [`Converter::field`], for a field of the type `schema`.
    pub fn schema_field(
        &mut self,
        schema: Type<'_>,
        field: Field<'_>,
        wire: WireValue<'_>,
        object: &mut Map<String, Value>,
    ) -> Result<(), DecodeError> {
        let name = field.name();
        let value = match name {
            "items" => self.schema_or(SchemaOr::Schemas, schema, wire)?,
            "additionalProperties" | "additionalItems" => {
                self.schema_or(SchemaOr::Bool, schema, wire)?
            }
            "dependencies" => {
                let (key, wire) = split_entry(bytes(wire)?)?;
                let mut entries = take_object(object, name);
                entries.insert(
                    key.to_owned(),
                    self.schema_or(SchemaOr::Strings, schema, wire)?,
                );
                Value::Object(entries)
            }
            // Go writes a dozen of these for each schema. They would multiply the memory of a large definition.
            _ if is_unset(field, wire) && !object.contains_key(name) => return Ok(()),
            _ => return self.field(field, wire, object),
        };

        self.count_value()?;
        object.insert(name.to_owned(), value);
        Ok(())
    }

    /// As in Go, a list takes precedence over the schema, and the schema over the boolean.
    fn schema_or(
        &mut self,
        alternative: SchemaOr,
        schema: Type<'_>,
        wire: WireValue<'_>,
    ) -> Result<Value, DecodeError> {
        let mut single = None;
        let mut list = Vec::new();
        let mut allows = false;

        let mut reader = Reader::new(bytes(wire)?);
        while let Some((field, wire)) = reader.field()? {
            self.count_value()?;
            match (alternative, field) {
                (SchemaOr::Schemas | SchemaOr::Strings, 1) | (SchemaOr::Bool, 2) => {
                    single = Some(self.normalized(schema, wire)?);
                }
                (SchemaOr::Schemas, 2) => list.push(self.normalized(schema, wire)?),
                (SchemaOr::Strings, 2) => list.push(text(wire)?.into()),
                (SchemaOr::Bool, 1) => allows = number(wire)? != 0,
                _ => {}
            }
        }

        Ok(match alternative {
            SchemaOr::Bool => single.unwrap_or(Value::Bool(allows)),
            _ if list.is_empty() => single.unwrap_or_default(),
            _ => Value::Array(list),
        })
    }

    /// Normalizing the whole object does not reach the schemas in unions.
    fn normalized(&mut self, schema: Type<'_>, wire: WireValue<'_>) -> Result<Value, DecodeError> {
        let mut value = self.value(schema, wire)?;
        normalize(schema, &mut value);
        Ok(value)
    }
}

fn is_unset(field: Field<'_>, wire: WireValue<'_>) -> bool {
    !field.is_pointer()
        && matches!(
            (field.value_type().shape(), wire),
            (Shape::Scalar(Scalar::String), WireValue::Bytes([]))
                | (Shape::Scalar(Scalar::Bool), WireValue::Varint(0))
        )
}
