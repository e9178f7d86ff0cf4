//! Builds the types of custom kinds, which are only known at run time.

use crate::model::{
    FieldEntry, ListEntry, ListKind, Scalar, Schema, Shape, Span, Type, TypeEntry, TypeId, Word,
    flags,
};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::HashMap;

/// How a new list merges in server-side apply.
#[derive(Debug, Clone, Copy)]
pub enum NewList<'a> {
    Atomic,
    Set,
    /// The names of the key fields.
    Map(&'a [&'a str]),
}

/// A new type for objects.
#[derive(Debug, Default)]
pub struct NewObject<'a> {
    /// Names, types and defaults. A default only matters for the keys of lists.
    pub fields: Vec<(&'a str, TypeId, Option<&'a Value>)>,
    /// The type of all other fields, if there may be any.
    pub other: Option<TypeId>,
    /// Whether server-side apply merges it as one value.
    pub is_atomic: bool,
    /// Whether values may be something else than objects.
    pub is_untyped: bool,
}

/// Builds a schema. Equal types share an entry.
#[derive(Debug, Default)]
pub struct Builder {
    text: String,
    words: HashMap<String, Word>,
    schema: Schema,
    /// Types by their notation in numbers.
    ids: HashMap<Vec<u32>, TypeId>,
}

impl Builder {
    pub fn finish(mut self) -> Schema {
        self.text.shrink_to_fit();
        self.schema.text = Cow::Owned(self.text);
        self.schema.types.shrink_to_fit();
        self.schema.fields.shrink_to_fit();
        self.schema.words.shrink_to_fit();
        self.schema
    }

    fn word(&mut self, text: &str) -> Word {
        if let Some(word) = self.words.get(text) {
            return *word;
        }
        let word = Word {
            start: self.text.len() as u32,
            length: text.len() as u32,
        };
        self.text.push_str(text);
        self.words.insert(text.to_owned(), word);
        word
    }

    /// The entry with this notation. Makes it if there is none.
    fn entry(&mut self, notation: Vec<u32>, make: impl FnOnce(&mut Schema) -> TypeEntry) -> TypeId {
        if let Some(id) = self.ids.get(&notation) {
            return *id;
        }
        let entry = make(&mut self.schema);
        let id = self.schema.types.len() as TypeId;
        self.schema.types.push(entry);
        self.ids.insert(notation, id);
        id
    }

    pub fn scalar(&mut self, scalar: Scalar) -> TypeId {
        self.entry(vec![0, scalar as u32], |_| TypeEntry::Scalar(scalar))
    }

    pub fn list(&mut self, item: TypeId, kind: NewList<'_>) -> TypeId {
        let (mut notation, keys) = match kind {
            NewList::Atomic => (vec![1, item], &[][..]),
            NewList::Set => (vec![2, item], &[][..]),
            NewList::Map(keys) => (vec![3, item], keys),
        };
        let keys: Vec<Word> = keys.iter().map(|key| self.word(key)).collect();
        notation.extend(keys.iter().map(|key| key.start));
        self.entry(notation, |schema| {
            let start = schema.words.len() as u32;
            let length = keys.len() as u32;
            schema.words.extend(keys);
            let kind = match kind {
                NewList::Atomic => ListEntry::Atomic,
                NewList::Set => ListEntry::Set,
                NewList::Map(_) => ListEntry::Map(Span { start, length }),
            };
            TypeEntry::List { item, kind }
        })
    }

    pub fn object(&mut self, mut new: NewObject<'_>) -> TypeId {
        new.fields.sort_unstable_by_key(|(name, ..)| *name);
        let fields = new.fields.iter().map(|(name, type_id, default)| {
            let text = default.map(|default| match default {
                Value::String(text) if self.is_string(*type_id) => text.clone(),
                other => other.to_string(),
            });
            // An empty text is only a default of a field that is always there.
            let omits = text.as_deref().is_none_or(|text| !text.is_empty());
            FieldEntry {
                name: self.word(name),
                number: 0,
                flags: flags::POINTER | if omits { flags::OMIT_EMPTY } else { 0 },
                type_id: *type_id,
                merge_key: Word::default(),
                default: self.word(text.as_deref().unwrap_or_default()),
            }
        });
        let fields: Vec<FieldEntry> = fields.collect();
        let kind = u32::from(new.is_atomic) + 2 * u32::from(new.is_untyped);
        let mut notation = vec![4, kind, new.other.map_or(0, |other| other + 1)];
        for field in &fields {
            let (name, default) = (field.name, field.default);
            notation.extend([name.start, name.length, default.start, default.length]);
            notation.extend([field.type_id, u32::from(field.flags)]);
        }
        self.entry(notation, |schema| {
            let start = schema.fields.len() as u32;
            let length = fields.len() as u32;
            schema.fields.extend(fields);
            TypeEntry::Object {
                fields: Span { start, length },
                other: new.other,
                is_atomic: new.is_atomic,
                is_untyped: new.is_untyped,
            }
        })
    }

    fn is_string(&self, id: TypeId) -> bool {
        matches!(self.schema.get(id).shape(), Shape::Scalar(Scalar::String))
    }

    /// Any JSON: objects merge field by field, everything else as one value.
    pub fn untyped(&mut self) -> TypeId {
        self.entry(vec![5], |schema| TypeEntry::Object {
            fields: Span::default(),
            other: Some(schema.types.len() as TypeId),
            is_atomic: false,
            is_untyped: true,
        })
    }

    /// Copies a type of another schema. It must not contain itself.
    pub fn copy(&mut self, of: Type<'_>) -> TypeId {
        match of.shape() {
            Shape::Scalar(scalar) => self.scalar(scalar),
            Shape::List(item, kind) => {
                let item = self.copy(item);
                match kind {
                    ListKind::Atomic => self.list(item, NewList::Atomic),
                    ListKind::Set => self.list(item, NewList::Set),
                    ListKind::Map(keys) => {
                        self.list(item, NewList::Map(&keys.iter().collect::<Vec<_>>()))
                    }
                }
            }
            Shape::Map(value) => {
                let other = Some(self.copy(value));
                self.object(NewObject {
                    other,
                    is_atomic: of.is_atomic(),
                    ..NewObject::default()
                })
            }
            Shape::Struct(known) => {
                let fields = known.fields();
                let fields =
                    fields.map(|field| (field.name(), self.copy(field.value_type()), None));
                let fields = fields.collect();
                self.object(NewObject {
                    fields,
                    is_atomic: of.is_atomic(),
                    ..NewObject::default()
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::built_in;
    use crate::ownership::{
        FieldSet, Managers, Operation, Request, Versions, apply, check, update,
    };
    use serde_json::json;

    /// A kind with a field of each sort.
    struct Widgets(Schema, TypeId);

    impl Widgets {
        fn new() -> Widgets {
            let mut builder = Builder::default();
            let (string, number) = (
                builder.scalar(Scalar::String),
                builder.scalar(Scalar::Int64),
            );
            let port = builder.object(NewObject {
                fields: vec![
                    ("port", number, None),
                    ("protocol", string, Some(&json!("TCP"))),
                    ("name", string, None),
                ],
                ..NewObject::default()
            });
            let free = builder.untyped();
            let spec = NewObject {
                fields: vec![
                    (
                        "ports",
                        builder.list(port, NewList::Map(&["port", "protocol"])),
                        None,
                    ),
                    ("tags", builder.list(string, NewList::Set), None),
                    ("free", free, None),
                ],
                ..NewObject::default()
            };
            let spec = builder.object(spec);
            let metadata = builder.copy(built_in::kind("meta.k8s.io/v1", "ObjectMeta").unwrap());
            let root = builder.object(NewObject {
                fields: vec![("spec", spec, None), ("metadata", metadata, None)],
                ..NewObject::default()
            });
            Widgets(builder.finish(), root)
        }
    }

    impl Versions for Widgets {
        fn type_in(&self, _: &str) -> Option<Type<'_>> {
            Some(self.0.get(self.1))
        }

        fn convert<'v>(&self, object: &'v Value, _: &str) -> Cow<'v, Value> {
            Cow::Borrowed(object)
        }
    }

    fn request<'a>(manager: &'a str, ignored: &'a FieldSet) -> Request<'a> {
        Request {
            manager,
            api_version: "example.com/v1",
            subresource: "",
            seconds: 1,
            ignored,
        }
    }

    #[test]
    fn unknown_fields_merge_field_by_field() {
        let widgets = Widgets::new();
        let ignored = FieldSet::default();
        let apply_as = |manager: &str, live: &Value, managers: Managers, spec: Value| {
            let request = request(manager, &ignored);
            let applied = json!({"spec": spec});
            apply(&widgets, &request, live, &applied, managers, false)
        };
        let first = json!({"free": {"a": {"b": 1}, "list": [1, 2]}, "ports": [{"port": 1, "name": "x"}], "tags": ["a"]});
        let one = apply_as("one", &json!({}), Managers::default(), first).unwrap();
        let second =
            json!({"free": {"a": {"c": 2}, "text": "t"}, "ports": [{"port": 2}], "tags": ["b"]});
        let two = apply_as("two", &one.object, one.managers, second).unwrap();
        assert_eq!(
            two.object["spec"],
            json!({
                "free": {"a": {"b": 1, "c": 2}, "list": [1, 2], "text": "t"},
                "ports": [{"port": 1, "name": "x"}, {"port": 2}],
                "tags": ["a", "b"],
            })
        );
        let fields = &two
            .managers
            .0
            .iter()
            .find(|manager| manager.name == "one")
            .unwrap()
            .fields;
        assert_eq!(
            fields.to_json()["f:spec"],
            json!({
                "f:free": {"f:a": {".": {}, "f:b": {}}, "f:list": {}},
                "f:ports": {"k:{\"port\":1,\"protocol\":\"TCP\"}": {".": {}, "f:name": {}, "f:port": {}}},
                "f:tags": {"v:\"a\"": {}},
            })
        );
        let conflict = apply_as(
            "two",
            &two.object,
            two.managers.clone(),
            json!({"free": {"list": [3]}}),
        );
        assert!(conflict.is_err());
        let fewer = apply_as(
            "one",
            &two.object,
            two.managers,
            json!({"free": {"a": {"b": 1}}}),
        )
        .unwrap();
        assert_eq!(
            fewer.object["spec"]["free"],
            json!({"a": {"b": 1, "c": 2}, "text": "t"})
        );
    }

    #[test]
    fn an_object_may_replace_a_plain_value() {
        let widgets = Widgets::new();
        let ignored = FieldSet::default();
        let free = |value: Value| json!({"spec": {"free": {"a": value}}});
        for (old, new, want) in [
            (
                json!(1),
                json!({"b": 1}),
                json!({"f:a": {".": {}, "f:b": {}}}),
            ),
            (json!({"b": 1}), json!([1]), json!({"f:a": {}})),
            (json!(1), json!("x"), json!({"f:a": {}})),
        ] {
            let request = request("m", &ignored);
            let managers = update(
                &widgets,
                &request,
                &free(old),
                &free(new),
                Managers::default(),
            );
            assert_eq!(managers.0[0].operation, Operation::Update);
            assert_eq!(managers.0[0].fields.to_json()["f:spec"]["f:free"], want);
        }
    }

    #[test]
    fn unknown_fields_need_permission() {
        let widgets = Widgets::new();
        let kind = widgets.type_in("").unwrap();
        let wrong = json!({"spec": {"size": 1}});
        assert_eq!(
            check(kind, &wrong),
            Err(".spec.size: field not declared in schema".into())
        );
        assert_eq!(check(kind, &json!({"spec": {"free": [{"a": 1}]}})), Ok(()));
        assert_eq!(check(kind, &json!({"spec": {"free": "text"}})), Ok(()));
    }

    #[test]
    fn equal_types_share_an_entry() {
        let mut builder = Builder::default();
        let string = builder.scalar(Scalar::String);
        let mut make = |name| {
            let fields = vec![(name, string, None)];
            builder.object(NewObject {
                fields,
                ..NewObject::default()
            })
        };
        assert_eq!(make("a"), make("a"));
        assert_ne!(make("a"), make("b"));
        assert_eq!(builder.untyped(), builder.untyped());
    }
}
