//! Reads the types in `types/*.txt`.
//!
//! ```text
//! package apps apps/v1                  a package: the name that others use for it, and the API version
//! DaemonSetSpec                         a struct; `atomic` after the name: server-side apply merges it as one value
//!   1 selector! *meta.LabelSelector     a field: number in protobuf, name, type
//!   9 ...core.VolumeSource              a struct whose fields belong to this one in JSON
//! enum Protocol TCP UDP                 a string and its values
//! ```
//!
//! After a field's name, `!` marks a required field and `?` one that Go leaves out if it is empty. `*` before a type marks
//! a pointer; `[T]` is a list, `{T}` a map with string keys. Behind the type stands how the field merges: `set`,
//! `map(KEY,…)`, `atomic` or `granular` in server-side apply, `merge(KEY)`, `merge`, `replace` or `retainKeys` in a strategic merge
//! patch. `=VALUE` is upstream's default.

#![expect(
    clippy::indexing_slicing,
    clippy::string_slice,
    reason = "the text is compiled in, and the parser makes its own indexes"
)]

use super::model::{
    FieldEntry, ListEntry, Package, Scalar, Schema, Span, TypeEntry, TypeId, Word, flags,
};
use std::borrow::Cow;
use std::collections::HashMap;

/// A struct's name and its fields, one line each.
struct Declaration<'t> {
    package: usize,
    name: &'t str,
    is_atomic: bool,
    lines: Vec<&'t str>,
}

struct Parser {
    text: &'static str,
    schema: Schema,
    declarations: Vec<Declaration<'static>>,
    /// Structs by package and name, and all types by package and notation.
    ids: HashMap<(&'static str, &'static str), TypeId>,
}

/// Reads a text with any number of packages. Fails with the line that it cannot read.
pub fn parse(text: &'static str) -> Result<Schema, String> {
    let mut parser = Parser {
        text,
        schema: Schema {
            text: Cow::Borrowed(text),
            ..Schema::default()
        },
        declarations: Vec::new(),
        ids: HashMap::new(),
    };
    parser.declare()?;
    for index in 0..parser.declarations.len() {
        let start = parser.schema.fields.len();
        let mut entries = Vec::new();
        parser.fields(index, &mut entries, true)?;
        parser.schema.fields.extend(entries);
        let span = span(start, parser.schema.fields.len());
        if let Some(TypeEntry::Struct { fields, .. }) = parser.schema.types.get_mut(index) {
            *fields = span;
        }
    }
    parser.complete_copies();
    Ok(parser.schema)
}

fn span(start: usize, end: usize) -> Span {
    Span {
        start: start as u32,
        length: (end - start) as u32,
    }
}

impl Parser {
    /// Where a part of the text stands.
    fn word(&self, part: &str) -> Word {
        let start = part.as_ptr() as usize - self.text.as_ptr() as usize;
        Word {
            start: start as u32,
            length: part.len() as u32,
        }
    }

    fn words(&mut self, parts: impl Iterator<Item = &'static str>) -> Span {
        let start = self.schema.words.len();
        for part in parts {
            let word = self.word(part);
            self.schema.words.push(word);
        }
        span(start, self.schema.words.len())
    }

    fn package_name(&self, package: usize) -> &'static str {
        let name = self.schema.packages[package].name;
        &self.text[name.start as usize..][..name.length as usize]
    }

    /// Finds all packages, structs and enumerations, so that fields can refer to later ones.
    fn declare(&mut self) -> Result<(), String> {
        let mut enums = Vec::new();
        for line in self.text.lines() {
            let mut parts = line.split_whitespace();
            let first = parts.next().unwrap_or_default();
            if line.starts_with(' ') {
                let declaration = self.declarations.last_mut();
                let declaration =
                    declaration.ok_or_else(|| format!("no struct before {line:?}"))?;
                declaration.lines.push(line);
                continue;
            }
            match first {
                "" => {}
                "package" => {
                    let (name, version) = (parts.next(), parts.next());
                    let package = Package {
                        name: self.word(name.unwrap_or(line)),
                        api_version: self.word(version.ok_or_else(|| line.to_owned())?),
                        structs: span(self.declarations.len(), self.declarations.len()),
                    };
                    self.schema.packages.push(package);
                }
                "enum" => {
                    let name = parts.next().ok_or_else(|| line.to_owned())?;
                    let package = self.schema.packages.len().saturating_sub(1);
                    enums.push((package, name, self.words(parts)));
                }
                name => {
                    let package = self.schema.packages.last_mut();
                    let package = package.ok_or_else(|| format!("no package before {line:?}"))?;
                    package.structs.length += 1;
                    self.declarations.push(Declaration {
                        package: self.schema.packages.len() - 1,
                        name,
                        is_atomic: parts.next() == Some("atomic"),
                        lines: Vec::new(),
                    });
                }
            }
        }
        for index in 0..self.declarations.len() {
            let declaration = &self.declarations[index];
            let key = (self.package_name(declaration.package), declaration.name);
            let entry = TypeEntry::Struct {
                name: self.word(declaration.name),
                package: declaration.package as u32,
                fields: Span::default(),
                is_atomic: declaration.is_atomic,
            };
            self.schema.types.push(entry);
            if self.ids.insert(key, index as TypeId).is_some() {
                return Err(format!("{}.{} is declared twice", key.0, key.1));
            }
        }
        for (package, name, values) in enums {
            let id = self.push(TypeEntry::Enum(values));
            self.ids.insert((self.package_name(package), name), id);
        }
        Ok(())
    }

    fn push(&mut self, entry: TypeEntry) -> TypeId {
        self.schema.types.push(entry);
        (self.schema.types.len() - 1) as TypeId
    }

    /// Adds the fields of a struct. Those of an inner struct follow it, without numbers of their own.
    fn fields(
        &mut self,
        index: usize,
        into: &mut Vec<FieldEntry>,
        is_outer: bool,
    ) -> Result<(), String> {
        let package = self.declarations[index].package;
        for line in self.declarations[index].lines.clone() {
            let unreadable = || format!("cannot read {line:?}");
            let mut parts = line.split_whitespace();
            let number = parts.next().and_then(|number| number.parse::<u16>().ok());
            let number = number.ok_or_else(unreadable)?;
            let name = parts.next().ok_or_else(unreadable)?;
            if let Some(inner) = name.strip_prefix("...") {
                let type_id = self.type_id(package, inner)?;
                if is_outer {
                    into.push(FieldEntry {
                        name: Word::default(),
                        number,
                        flags: 0,
                        type_id,
                        merge_key: Word::default(),
                        default: Word::default(),
                    });
                }
                self.fields(type_id as usize, into, false)?;
                continue;
            }
            let notation = parts.next().ok_or_else(unreadable)?;
            let mut entry = self.field(package, name, notation, parts)?;
            entry.number = if is_outer { number } else { 0 };
            into.push(entry);
        }
        Ok(())
    }

    fn field(
        &mut self,
        package: usize,
        name: &'static str,
        notation: &'static str,
        merge: impl Iterator<Item = &'static str>,
    ) -> Result<FieldEntry, String> {
        let mut flags = 0;
        let (name, omits) = match name.strip_suffix('?') {
            Some(name) => (name, flags::OMIT_EMPTY),
            None => (name, 0),
        };
        let (name, required) = match name.strip_suffix('!') {
            Some(name) => (name, flags::REQUIRED),
            None => (name, 0),
        };
        let (notation, pointer) = match notation.strip_prefix('*') {
            Some(notation) => (notation, flags::POINTER),
            None => (notation, 0),
        };
        let mut type_id = self.type_id(package, notation)?;
        let (mut merge_key, mut default) = (Word::default(), Word::default());
        for part in merge {
            if let Some(value) = part.strip_prefix('=') {
                default = self.word(value);
                continue;
            }
            let argument = part
                .split_once('(')
                .map(|(_, rest)| rest.trim_end_matches(')'));
            match part.split('(').next().unwrap_or_default() {
                "set" => type_id = self.list_of(type_id, ListEntry::Set),
                "map" => {
                    let keys = self.words(argument.unwrap_or_default().split(','));
                    type_id = self.list_of(type_id, ListEntry::Map(keys));
                }
                "atomic" => type_id = self.copy(type_id, true),
                "granular" => type_id = self.copy(type_id, false),
                "merge" => {
                    flags |= flags::MERGE;
                    merge_key = argument.map_or(merge_key, |key| self.word(key));
                }
                "replace" => flags |= flags::REPLACE,
                "retainKeys" => flags |= flags::RETAIN_KEYS,
                _ => return Err(format!("{name}: unknown word {part:?}")),
            }
        }
        Ok(FieldEntry {
            name: self.word(name),
            number: 0,
            flags: flags | omits | required | pointer,
            type_id,
            merge_key,
            default,
        })
    }

    fn list_of(&mut self, list: TypeId, kind: ListEntry) -> TypeId {
        match self.schema.types[list as usize] {
            TypeEntry::List { item, .. } => self.push(TypeEntry::List { item, kind }),
            _ => list,
        }
    }

    /// A copy of a struct or map that merges in another way: as one value, or field by field.
    fn copy(&mut self, id: TypeId, atomic: bool) -> TypeId {
        let mut entry = self.schema.types[id as usize];
        if let TypeEntry::Struct { is_atomic, .. } | TypeEntry::Map { is_atomic, .. } = &mut entry {
            *is_atomic = atomic;
        }
        self.push(entry)
    }

    /// Such a copy may be made before the struct has its fields.
    fn complete_copies(&mut self) {
        for index in self.declarations.len()..self.schema.types.len() {
            let TypeEntry::Struct {
                name,
                package,
                is_atomic,
                ..
            } = self.schema.types[index]
            else {
                continue;
            };
            let original = self.schema.types[..self.declarations.len()].iter().find(|entry| {
                matches!(entry, TypeEntry::Struct { name: other, package: of, .. } if *other == name && *of == package)
            });
            if let Some(TypeEntry::Struct { fields, .. }) = original.copied() {
                self.schema.types[index] = TypeEntry::Struct {
                    name,
                    package,
                    fields,
                    is_atomic,
                };
            }
        }
    }

    fn type_id(&mut self, package: usize, notation: &'static str) -> Result<TypeId, String> {
        let here = self.package_name(package);
        let key = notation.split_once('.').unwrap_or((here, notation));
        if let Some(id) = self.ids.get(&key) {
            return Ok(*id);
        }
        let inside = |open, close| notation.strip_prefix(open)?.strip_suffix(close);
        let entry = if let Some(item) = inside('[', ']') {
            let item = self.type_id(package, item)?;
            let kind = ListEntry::Atomic;
            TypeEntry::List { item, kind }
        } else if let Some(value) = inside('{', '}') {
            let value = self.type_id(package, value)?;
            let is_atomic = false;
            TypeEntry::Map { value, is_atomic }
        } else {
            TypeEntry::Scalar(match notation {
                "bool" => Scalar::Bool,
                "int32" => Scalar::Int32,
                "int64" => Scalar::Int64,
                "float64" => Scalar::Float64,
                "string" => Scalar::String,
                "bytes" => Scalar::Bytes,
                "Time" => Scalar::Time,
                "MicroTime" => Scalar::MicroTime,
                "Quantity" => Scalar::Quantity,
                "IntOrString" => Scalar::IntOrString,
                "strings" => Scalar::Strings,
                "any" => Scalar::Any,
                _ => return Err(format!("{here}: no type {notation:?}")),
            })
        };
        let id = self.push(entry);
        self.ids.insert((here, notation), id);
        Ok(id)
    }
}
