//! Structural schemas: what the API server needs of a definition's `openAPIV3Schema`, in compact form.
//!
//! All versions of a definition share one table. Equal schemas are one entry there, whatever their descriptions, so the
//! schema of a container costs its memory once for all fields that have it.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#specifying-a-structural-schema>

mod builder;
mod defaulting;
mod list_types;
pub mod metadata;
mod pruning;

pub use builder::{Builder, REASONS};
pub use defaulting::{DEFAULTS_BYTES_MAX, apply_defaults, remove_nulls};
pub use list_types::{check_list_types, item_key, items_by_key};
pub use pruning::{UnknownFields, prune};

use serde_json::{Number, Value};

/// An index into [`Table::schemas`].
pub type SchemaId = u32;

/// An index into [`Table::names`].
type NameId = u32;

/// Schemas that refer to each other.
#[derive(Debug, Default)]
pub struct Table {
    names: Box<[Box<str>]>,
    schemas: Box<[Entry]>,
}

#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct Entry {
    value_type: ValueType,
    is_nullable: bool,
    preserves_unknown: bool,
    is_embedded: bool,
    is_atomic_map: bool,
    /// Sorted by name.
    properties: Box<[(NameId, SchemaId)]>,
    /// Those of them that have a default.
    with_default: Box<[(NameId, SchemaId)]>,
    /// The steps that it takes to compare a value with the schema, without what is in it.
    weight: u32,
    additional: AdditionalEntry,
    items: Option<SchemaId>,
    list_type: ListType,
    default: Option<Box<Value>>,
    rules: Box<[Rule]>,
    validations: Box<[ValidationRule]>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum ValueType {
    /// No type is given.
    #[default]
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
    IntOrString,
}

impl ValueType {
    /// As messages show it.
    pub fn name(self) -> &'static str {
        match self {
            ValueType::Any => "",
            ValueType::Object => "object",
            ValueType::Array => "array",
            ValueType::String => "string",
            ValueType::Integer => "integer",
            ValueType::Number => "number",
            ValueType::Boolean => "boolean",
            ValueType::IntOrString => "integer,string",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum AdditionalEntry {
    #[default]
    Undefined,
    /// `additionalProperties: true` or `false`.
    Allowed(bool),
    Schema(SchemaId),
}

/// The rule of `additionalProperties` for fields that `properties` does not name.
#[derive(Debug, Clone, Copy)]
pub enum Additional<'s> {
    Undefined,
    Allowed(bool),
    Schema(Schema<'s>),
}

/// `x-kubernetes-list-type`
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub enum ListType {
    #[default]
    Atomic,
    Set,
    /// The names of the key fields.
    Map(Box<[Box<str>]>),
}

/// A keyword that restricts values.
#[derive(Debug, PartialEq, Eq, Hash)]
pub enum Rule {
    AnyOf(Box<[SchemaId]>),
    OneOf(Box<[SchemaId]>),
    AllOf(Box<[SchemaId]>),
    Not(SchemaId),
    MaxLength(i64),
    MinLength(i64),
    Pattern(Box<str>),
    Format(Box<str>),
    MultipleOf(Number),
    Minimum(Limit),
    Maximum(Limit),
    MinItems(i64),
    MaxItems(i64),
    UniqueItems,
    Enum(Box<[Value]>),
    MinProperties(i64),
    MaxProperties(i64),
    Required(Box<[Box<str>]>),
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Limit {
    pub value: Number,
    pub is_exclusive: bool,
}

/// An entry of `x-kubernetes-validations`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ValidationRule {
    pub rule: Box<str>,
    pub message: Box<str>,
    pub message_expression: Box<str>,
    /// The reason of the error, if it is not `FieldValueInvalid`.
    pub reason: Option<&'static str>,
    /// Where the error is reported, relative to the value: `.a`, `['b']`.
    pub field_path: Box<str>,
    pub optional_old_self: Option<bool>,
}

impl Table {
    pub fn schema(&self, id: SchemaId) -> Option<Schema<'_>> {
        let entry = self.schemas.get(id as usize)?;
        Some(Schema {
            table: self,
            entry,
            id,
        })
    }
}

/// A schema of a table.
#[derive(Debug, Clone, Copy)]
pub struct Schema<'s> {
    table: &'s Table,
    entry: &'s Entry,
    id: SchemaId,
}

impl<'s> Schema<'s> {
    pub fn id(self) -> SchemaId {
        self.id
    }

    pub fn value_type(self) -> ValueType {
        self.entry.value_type
    }

    /// `nullable`
    pub fn is_nullable(self) -> bool {
        self.entry.is_nullable
    }

    /// `x-kubernetes-preserve-unknown-fields`
    pub fn preserves_unknown(self) -> bool {
        self.entry.preserves_unknown
    }

    /// `x-kubernetes-embedded-resource`
    pub fn is_embedded(self) -> bool {
        self.entry.is_embedded
    }

    /// `x-kubernetes-map-type: atomic`
    pub fn is_atomic_map(self) -> bool {
        self.entry.is_atomic_map
    }

    pub fn list_type(self) -> &'s ListType {
        &self.entry.list_type
    }

    pub fn default(self) -> Option<&'s Value> {
        self.entry.default.as_deref()
    }

    pub fn rules(self) -> &'s [Rule] {
        &self.entry.rules
    }

    /// `x-kubernetes-validations`
    pub fn validations(self) -> &'s [ValidationRule] {
        &self.entry.validations
    }

    fn name(self, id: NameId) -> &'s str {
        self.table.names.get(id as usize).map_or("", |name| name)
    }

    /// Another schema of the same table.
    pub fn sibling(self, id: SchemaId) -> Option<Schema<'s>> {
        self.table.schema(id)
    }

    /// The properties, sorted by name.
    pub fn properties(self) -> impl ExactSizeIterator<Item = (&'s str, Option<Schema<'s>>)> {
        let properties = self.entry.properties.iter();
        properties.map(move |(name, schema)| (self.name(*name), self.sibling(*schema)))
    }

    /// The properties that have a default.
    pub fn properties_with_default(self) -> impl Iterator<Item = (&'s str, Schema<'s>)> {
        let properties = self.entry.with_default.iter();
        properties.filter_map(move |(name, id)| Some((self.name(*name), self.sibling(*id)?)))
    }

    /// The steps that it takes to compare a value with the schema, without what is in it.
    pub fn weight(self) -> u64 {
        self.entry.weight.into()
    }

    pub fn property(self, name: &str) -> Option<Schema<'s>> {
        let properties = &self.entry.properties;
        let found = properties.binary_search_by(|(id, _)| self.name(*id).cmp(name));
        self.sibling(properties.get(found.ok()?)?.1)
    }

    pub fn items(self) -> Option<Schema<'s>> {
        self.sibling(self.entry.items?)
    }

    pub fn additional(self) -> Additional<'s> {
        match self.entry.additional {
            AdditionalEntry::Undefined => Additional::Undefined,
            AdditionalEntry::Allowed(is_allowed) => Additional::Allowed(is_allowed),
            AdditionalEntry::Schema(id) => self
                .sibling(id)
                .map_or(Additional::Undefined, Additional::Schema),
        }
    }

    /// The schema of a field: that of the property, or the one for all other fields.
    pub fn field(self, name: &str) -> Option<Schema<'s>> {
        self.property(name).or(match self.additional() {
            Additional::Schema(schema) => Some(schema),
            _ => None,
        })
    }
}
