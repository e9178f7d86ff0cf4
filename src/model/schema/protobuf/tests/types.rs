//! Checks the schema against the types of `k8s-openapi`: decodes each type from a sample value built from the schema.

use crate::built_in;
use crate::model::{Scalar, Shape, Struct, Type};
use crate::typed_tests::for_all_kinds;
use serde::Deserialize;
use serde::de::value::{Error, SeqDeserializer, StrDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use serde::forward_to_deserialize_any;

/// Fields of disabled-by-default features, which are not in the schema; upstream drops them too.
const DISABLED_FIELDS: [&str; 4] = [
    "PersistentVolumeClaimStatus.healthStatus",
    "TokenRequestSpec.attestations",
    "JobSpec.scheduling",
    "CSINode.status",
];

const TEXT: &str = "text";

/// A sample value of a schema type. Differences between schema and Rust type are collected.
struct Sample<'a> {
    of: Type<'static>,
    /// The value if it is a string.
    text: &'static str,
    differences: &'a mut Vec<String>,
}

impl Sample<'_> {
    fn inner(&mut self, of: Type<'static>) -> Sample<'_> {
        Sample {
            of,
            text: TEXT,
            differences: self.differences,
        }
    }
}

impl<'de> Deserializer<'de> for Sample<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        match self.of.shape() {
            Shape::Scalar(scalar) => match scalar {
                Scalar::Bool => visitor.visit_bool(true),
                Scalar::Int32 => visitor.visit_i32(i32::MIN),
                Scalar::Int64 => visitor.visit_i64(i64::MIN),
                Scalar::Float64 => visitor.visit_f64(0.5),
                Scalar::String => visitor.visit_str(self.text),
                Scalar::Bytes => visitor.visit_str("dGV4dA=="),
                Scalar::Time | Scalar::MicroTime => visitor.visit_str("2026-12-19T00:00:00Z"),
                Scalar::Quantity => visitor.visit_str("1500m"),
                Scalar::IntOrString => visitor.visit_str("http"),
                Scalar::Strings => visitor.visit_seq(SeqDeserializer::new([TEXT].into_iter())),
                Scalar::Any => visitor.visit_str(TEXT),
            },
            Shape::List(item, _) => visitor.visit_seq(Once(Some(self.inner(item)))),
            Shape::Map(value) => visitor.visit_map(Entries {
                rest: vec![("key", value)],
                next: None,
                sample: self,
            }),
            Shape::Struct(_) => Err(Error::custom(format!("{} is no struct", self.of.name()))),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Shape::Struct(described) = self.of.shape() else {
            return Err(Error::custom(format!("{name} is no struct in the schema")));
        };
        self.differences
            .extend(field_differences(name, fields, described));
        let entries = described.fields();
        let entries = entries.map(|field| (field.name(), field.value_type()));
        visitor.visit_map(Entries {
            rest: entries.collect(),
            next: None,
            sample: self,
        })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}

/// Compares the fields of the Rust type `name` with those in the schema.
fn field_differences(name: &str, fields: &[&str], described: Struct<'_>) -> Vec<String> {
    let missing = fields.iter().filter(|field| {
        let is_disabled = DISABLED_FIELDS.contains(&format!("{name}.{field}").as_str());
        !is_disabled && described.field(field).is_none()
    });
    let missing = missing.map(|field| format!("{name}.{field} is not in the schema"));
    let added = described.fields().map(|field| field.name());
    let added = added.filter(|field| !fields.contains(field));
    let added = added.map(|field| format!("{name}.{field} is only in the schema"));
    missing.chain(added).collect()
}

/// A list with one item.
struct Once<'a>(Option<Sample<'a>>);

impl<'de> SeqAccess<'de> for Once<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        self.0.take().map(|item| seed.deserialize(item)).transpose()
    }
}

/// The fields of a struct, or the single entry of a map.
struct Entries<'a> {
    rest: Vec<(&'static str, Type<'static>)>,
    next: Option<(&'static str, Type<'static>)>,
    sample: Sample<'a>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next = self.rest.pop();
        let Some((name, _)) = self.next else {
            return Ok(None);
        };
        let name: StrDeserializer<'_, Error> = name.into_deserializer();
        seed.deserialize(name).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let (name, of) = self
            .next
            .take()
            .ok_or_else(|| Error::custom("no key before this value"))?;
        let outer = self.sample.of;
        let mut sample = self.sample.inner(of);
        // Kinds only accept their own names.
        match name {
            "apiVersion" => sample.text = outer.api_version(),
            "kind" => sample.text = outer.name(),
            _ => {}
        }
        seed.deserialize(sample)
            .map_err(|error| Error::custom(format!("{}.{name}: {error}", outer.name())))
    }
}

/// Decodes a sample of the kind as `T` and returns the differences.
fn compare<T: k8s_openapi::Resource + for<'de> Deserialize<'de>>() -> Vec<String> {
    let (api_version, kind) = (T::API_VERSION, T::KIND);
    let Some(of) = built_in::kind(api_version, kind) else {
        return vec![format!("{api_version} {kind} is not in the schema")];
    };
    let mut differences = Vec::new();
    let sample = Sample {
        of,
        text: TEXT,
        differences: &mut differences,
    };
    if let Err(error) = T::deserialize(sample) {
        differences.push(format!("{api_version} {kind}: {error}"));
    }
    differences
}

#[test]
fn schema_and_types_have_the_same_fields() {
    let differences = for_all_kinds!(compare).concat();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
