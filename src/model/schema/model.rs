//! Types of objects: their fields, and how lists and maps merge.
//!
//! A [`Schema`] holds the types in a few flat tables that refer to each other by index. Names are offsets into one text,
//! so a field takes 32 bytes. The types of built-in kinds are read from text, those of custom kinds come from a
//! [`Builder`](crate::Builder).

use serde_json::Value;
use std::borrow::Cow;

/// A part of [`Schema::text`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Word {
    pub start: u32,
    pub length: u32,
}

/// Consecutive entries of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub start: u32,
    pub length: u32,
}

impl Span {
    fn of<T>(self, table: &[T]) -> &[T] {
        let start = self.start as usize;
        table
            .get(start..start + self.length as usize)
            .unwrap_or_default()
    }
}

/// An index into [`Schema::types`].
pub type TypeId = u32;

/// Any JSON, which merges as one value. No schema has an entry of this number.
const ANY: TypeId = TypeId::MAX;

#[derive(Debug, Clone, Copy)]
pub(crate) enum TypeEntry {
    Scalar(Scalar),
    /// Strings with a fixed set of values, in `words`.
    Enum(Span),
    Struct {
        name: Word,
        /// The index of its package.
        package: u32,
        fields: Span,
        is_atomic: bool,
    },
    /// An object of a custom kind.
    Object {
        /// Sorted by name.
        fields: Span,
        /// The type of all other fields, if there may be any.
        other: Option<TypeId>,
        is_atomic: bool,
        /// Whether the value may be something else than an object. Then it merges as one value.
        is_untyped: bool,
    },
    List {
        item: TypeId,
        kind: ListEntry,
    },
    Map {
        value: TypeId,
        is_atomic: bool,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum ListEntry {
    Atomic,
    Set,
    /// The names of the keys, in `words`.
    Map(Span),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldEntry {
    /// Empty for a struct whose fields belong to the outer object in JSON.
    pub name: Word,
    /// Field number in protobuf; 0 for a field that belongs to such an inner struct.
    pub number: u16,
    pub flags: u16,
    pub type_id: TypeId,
    /// The merge key of a strategic merge patch.
    pub merge_key: Word,
    pub default: Word,
}

/// Bits of [`FieldEntry::flags`].
pub(crate) mod flags {
    pub const POINTER: u16 = 1;
    pub const OMIT_EMPTY: u16 = 1 << 1;
    pub const REQUIRED: u16 = 1 << 2;
    pub const MERGE: u16 = 1 << 3;
    pub const REPLACE: u16 = 1 << 4;
    pub const RETAIN_KEYS: u16 = 1 << 5;
}

/// An API group and version, like `apps/v1`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Package {
    /// The name that types of other packages use.
    pub name: Word,
    pub api_version: Word,
    pub structs: Span,
}

/// Types that refer to each other.
#[derive(Debug, Default)]
pub struct Schema {
    pub(crate) text: Cow<'static, str>,
    pub(crate) types: Vec<TypeEntry>,
    pub(crate) fields: Vec<FieldEntry>,
    pub(crate) words: Vec<Word>,
    pub(crate) packages: Vec<Package>,
}

impl Schema {
    pub(crate) fn word(&self, word: Word) -> &str {
        let start = word.start as usize;
        self.text
            .get(start..start + word.length as usize)
            .unwrap_or_default()
    }

    /// The type of a kind. Its root object also has `apiVersion` and `kind`.
    pub fn kind(&self, api_version: &str, kind: &str) -> Option<Type<'_>> {
        self.packages
            .iter()
            .filter(|package| self.word(package.api_version) == api_version)
            .find_map(|package| self.struct_of(package, kind))
    }

    /// A type that a [`Builder`](crate::Builder) has made.
    pub fn get(&self, id: TypeId) -> Type<'_> {
        Type { schema: self, id }
    }

    pub(crate) fn struct_of(&self, package: &Package, name: &str) -> Option<Type<'_>> {
        let start = package.structs.start;
        (start..start + package.structs.length)
            .map(|id| Type { schema: self, id })
            .find(|found| found.name() == name)
    }
}

/// A type of a schema.
#[derive(Debug, Clone, Copy)]
pub struct Type<'s> {
    schema: &'s Schema,
    id: TypeId,
}

/// Two types are equal if they are the same entry of the same schema.
impl PartialEq for Type<'_> {
    fn eq(&self, other: &Type<'_>) -> bool {
        std::ptr::eq(self.schema, other.schema) && self.id == other.id
    }
}

/// The shape of a type's values.
#[derive(Debug, Clone, Copy)]
pub enum Shape<'s> {
    Scalar(Scalar),
    Struct(Struct<'s>),
    List(Type<'s>, ListKind<'s>),
    /// A map with string keys.
    Map(Type<'s>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    Bool,
    Int32,
    Int64,
    Float64,
    String,
    /// Base64 in JSON.
    Bytes,
    /// RFC 3339 to the second.
    Time,
    /// RFC 3339 to the microsecond.
    MicroTime,
    Quantity,
    IntOrString,
    /// A list of strings, which has a message of its own in protobuf.
    Strings,
    /// Any JSON, which merges as one value.
    Any,
}

/// How a list merges in server-side apply.
#[derive(Debug, Clone, Copy)]
pub enum ListKind<'s> {
    /// As one value.
    Atomic,
    /// By its values, which are unique.
    Set,
    /// By the values of these fields of its items.
    Map(Keys<'s>),
}

/// The key fields of a list's items.
#[derive(Debug, Clone, Copy)]
pub struct Keys<'s> {
    schema: &'s Schema,
    words: &'s [Word],
}

impl<'s> Keys<'s> {
    pub fn iter(self) -> impl Iterator<Item = &'s str> {
        self.words.iter().map(move |word| self.schema.word(*word))
    }
}

impl<'s> Type<'s> {
    fn entry(self) -> TypeEntry {
        let entry = self.schema.types.get(self.id as usize);
        entry.copied().unwrap_or(TypeEntry::Scalar(Scalar::Any))
    }

    pub fn shape(self) -> Shape<'s> {
        let schema = self.schema;
        let at = |id| Type { schema, id };
        match self.entry() {
            TypeEntry::Scalar(scalar) => Shape::Scalar(scalar),
            TypeEntry::Enum(_) => Shape::Scalar(Scalar::String),
            TypeEntry::Struct { fields, .. } => Shape::Struct(Struct {
                schema,
                entries: fields.of(&schema.fields),
                other: None,
                is_sorted: false,
            }),
            TypeEntry::Object { fields, other, .. } => Shape::Struct(Struct {
                schema,
                entries: fields.of(&schema.fields),
                other,
                is_sorted: true,
            }),
            TypeEntry::List { item, kind } => Shape::List(
                at(item),
                match kind {
                    ListEntry::Atomic => ListKind::Atomic,
                    ListEntry::Set => ListKind::Set,
                    ListEntry::Map(keys) => ListKind::Map(Keys {
                        schema,
                        words: keys.of(&schema.words),
                    }),
                },
            ),
            TypeEntry::Map { value, .. } => Shape::Map(at(value)),
        }
    }

    /// The name of a struct; empty for other types.
    pub fn name(self) -> &'s str {
        match self.entry() {
            TypeEntry::Struct { name, .. } => self.schema.word(name),
            _ => "",
        }
    }

    /// The API version of the package that declares a struct; empty for other types.
    pub fn api_version(self) -> &'s str {
        let TypeEntry::Struct { package, .. } = self.entry() else {
            return "";
        };
        let package = self.schema.packages.get(package as usize);
        package.map_or("", |package| self.schema.word(package.api_version))
    }

    /// The values that a string may have; none if they are not listed.
    pub fn enum_values(self) -> Vec<&'s str> {
        match self.entry() {
            TypeEntry::Enum(values) => {
                let values = values.of(&self.schema.words).iter();
                values.map(|value| self.schema.word(*value)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether server-side apply merges a struct, a map or a list as one value.
    pub fn is_atomic(self) -> bool {
        match self.entry() {
            TypeEntry::Struct { is_atomic, .. }
            | TypeEntry::Object { is_atomic, .. }
            | TypeEntry::Map { is_atomic, .. } => is_atomic,
            TypeEntry::List { kind, .. } => matches!(kind, ListEntry::Atomic),
            TypeEntry::Scalar(_) | TypeEntry::Enum(_) => true,
        }
    }
}

impl<'s> Type<'s> {
    /// The type that a value has. It only differs where a custom kind allows any JSON: there, an object merges field by
    /// field, and everything else as one value (`__untyped_deduced_` in structured-merge-diff).
    #[must_use]
    pub fn of_value(self, value: &Value) -> Type<'s> {
        match self.entry() {
            TypeEntry::Object {
                is_untyped: true, ..
            } if !value.is_object() && !value.is_null() => Type {
                schema: self.schema,
                id: ANY,
            },
            _ => self,
        }
    }
}

/// An object with known fields.
#[derive(Debug, Clone, Copy)]
pub struct Struct<'s> {
    schema: &'s Schema,
    entries: &'s [FieldEntry],
    other: Option<TypeId>,
    is_sorted: bool,
}

impl<'s> Struct<'s> {
    fn view(self, entry: &'s FieldEntry) -> Field<'s> {
        Field {
            schema: self.schema,
            entry,
        }
    }

    /// The fields in JSON, in the order in which upstream writes them.
    pub fn fields(self) -> impl Iterator<Item = Field<'s>> {
        self.with_positions().map(|(_, field)| field)
    }

    /// The field with this name in JSON.
    pub fn field(self, name: &str) -> Option<Field<'s>> {
        self.find(name).map(|(_, field)| field)
    }

    /// A field with its position, by which fields are ordered.
    pub fn find(self, name: &str) -> Option<(usize, Field<'s>)> {
        let position = if self.is_sorted {
            let by_name = |entry: &FieldEntry| self.schema.word(entry.name).cmp(name);
            self.entries.binary_search_by(by_name).ok()?
        } else {
            self.entries.iter().position(|entry| {
                entry.name.length as usize == name.len()
                    && !name.is_empty()
                    && self.schema.word(entry.name) == name
            })?
        };
        Some((position, self.view(self.entries.get(position)?)))
    }

    /// The fields that have names, with their positions.
    pub fn with_positions(self) -> impl Iterator<Item = (usize, Field<'s>)> {
        let entries = self.entries.iter().enumerate();
        let named = entries.filter(|(_, entry)| entry.name.length > 0);
        named.map(move |(position, entry)| (position, self.view(entry)))
    }

    /// The type of a field. Objects of custom kinds may have more fields than their type names.
    pub fn type_of(self, name: &str) -> Option<Type<'s>> {
        let field = self.field(name).map(Field::value_type);
        field.or_else(|| Some(self.schema.get(self.other?)))
    }

    /// The field with this number in protobuf. Its name is empty if the fields of its value belong to this object.
    pub fn numbered(self, number: u32) -> Option<Field<'s>> {
        let has_number = |entry: &&FieldEntry| u32::from(entry.number) == number;
        let entry = self.entries.iter().find(has_number);
        entry.filter(|_| number > 0).map(|entry| self.view(entry))
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Field<'s> {
    schema: &'s Schema,
    entry: &'s FieldEntry,
}

impl<'s> Field<'s> {
    fn has(self, flag: u16) -> bool {
        self.entry.flags & flag != 0
    }

    pub fn name(self) -> &'s str {
        self.schema.word(self.entry.name)
    }

    pub fn value_type(self) -> Type<'s> {
        Type {
            schema: self.schema,
            id: self.entry.type_id,
        }
    }

    /// Whether the field is a pointer in Go, so that a zero differs from an absent value.
    pub fn is_pointer(self) -> bool {
        self.has(flags::POINTER)
    }

    /// Whether Go leaves the field out if it is empty (`omitempty`).
    pub fn omits_empty(self) -> bool {
        self.has(flags::OMIT_EMPTY)
    }

    pub fn is_required(self) -> bool {
        self.has(flags::REQUIRED)
    }

    /// The value that stands for an absent key of a list's item; empty if there is none.
    pub fn default(self) -> &'s str {
        self.schema.word(self.entry.default)
    }

    /// How a strategic merge patch merges the field.
    pub fn merge(self) -> Merge<'s> {
        if self.has(flags::REPLACE) {
            return Merge::Replace;
        }
        match (
            self.has(flags::MERGE),
            self.schema.word(self.entry.merge_key),
        ) {
            (false, _) => Merge::Default,
            (true, "") => Merge::Set,
            (true, key) => Merge::Items(key),
        }
    }

    /// Whether a strategic merge patch names all keys to keep, because some of them exclude each other.
    pub fn retains_keys(self) -> bool {
        self.has(flags::RETAIN_KEYS)
    }
}

/// How a strategic merge patch merges with a field's current value: upstream's `patchStrategy` and `patchMergeKey`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merge<'s> {
    /// Maps merge field by field; everything else is replaced.
    Default,
    /// A map that is replaced as a whole.
    Replace,
    /// A list of objects that this key identifies.
    Items(&'s str),
    /// A list of unique plain values.
    Set,
}
