//! The types of custom objects for server-side apply.

use crate::structural::metadata::object_meta;
use crate::structural::{Additional, ListType, Rule, Schema, SchemaId, ValueType};
use coracle_schema::{Builder, NewList, NewObject, Scalar, TypeId};
use std::collections::HashMap;

/// Builds the types of several versions, which share what is equal.
#[derive(Debug, Default)]
pub struct MergeTypes {
    pub builder: Builder,
    known: HashMap<(SchemaId, bool), TypeId>,
}

impl MergeTypes {
    /// The type of an object.
    pub fn object(&mut self, schema: Schema<'_>) -> TypeId {
        self.resource(schema, schema.preserves_unknown())
    }

    /// `keeps_unknown`: the value or one around it preserves unknown fields.
    fn value(&mut self, schema: Schema<'_>, keeps_unknown: bool) -> TypeId {
        let keeps_unknown = keeps_unknown || schema.preserves_unknown();
        let key = (schema.id(), keeps_unknown);
        if let Some(id) = self.known.get(&key) {
            return *id;
        }
        let id = match schema.value_type() {
            ValueType::Boolean => self.builder.scalar(Scalar::Bool),
            ValueType::Integer => self.builder.scalar(Scalar::Int64),
            ValueType::Number => self.builder.scalar(Scalar::Float64),
            ValueType::String if has_format(schema) => self.builder.scalar(Scalar::IntOrString),
            ValueType::String => self.builder.scalar(Scalar::String),
            ValueType::IntOrString => self.builder.untyped(),
            ValueType::Array => self.list(schema, keeps_unknown),
            ValueType::Object | ValueType::Any if schema.is_embedded() => {
                self.resource(schema, keeps_unknown)
            }
            ValueType::Object | ValueType::Any => self.fields(schema, keeps_unknown, Vec::new()),
        };
        self.known.insert(key, id);
        id
    }

    /// An object with the fields that every resource has.
    fn resource(&mut self, schema: Schema<'_>, keeps_unknown: bool) -> TypeId {
        let text = self.builder.scalar(Scalar::String);
        let mut fields = vec![("apiVersion", text), ("kind", text)];
        if let Some(metadata) = object_meta() {
            fields.push(("metadata", self.builder.copy(metadata)));
        }
        self.fields(schema, keeps_unknown, fields)
    }

    fn fields(
        &mut self,
        schema: Schema<'_>,
        keeps_unknown: bool,
        fixed: Vec<(&str, TypeId)>,
    ) -> TypeId {
        let mut fields = Vec::new();
        for (name, property) in schema.properties() {
            let is_fixed = fixed.iter().any(|(fixed, _)| *fixed == name);
            if let Some(property) = property.filter(|_| !is_fixed) {
                fields.push((
                    name,
                    self.value(property, keeps_unknown),
                    property.default(),
                ));
            }
        }
        let has_fields = !fields.is_empty() || !fixed.is_empty();
        fields.extend(fixed.into_iter().map(|(name, id)| (name, id, None)));
        let other = match schema.additional() {
            Additional::Schema(of) => Some(self.value(of, keeps_unknown)),
            Additional::Allowed(false) => None,
            Additional::Undefined if has_fields && !keeps_unknown => None,
            Additional::Undefined | Additional::Allowed(true) => Some(self.builder.untyped()),
        };
        self.builder.object(NewObject {
            fields,
            other,
            is_atomic: schema.is_atomic_map(),
            is_untyped: schema.value_type() == ValueType::Any,
        })
    }

    fn list(&mut self, schema: Schema<'_>, keeps_unknown: bool) -> TypeId {
        let item = match schema.items() {
            Some(items) => self.value(items, keeps_unknown),
            None => self.builder.scalar(Scalar::Any),
        };
        match schema.list_type() {
            ListType::Atomic => self.builder.list(item, NewList::Atomic),
            ListType::Set => self.builder.list(item, NewList::Set),
            ListType::Map(keys) => {
                let keys: Vec<&str> = keys.iter().map(|key| &**key).collect();
                self.builder.list(item, NewList::Map(&keys))
            }
        }
    }
}

/// Strings with a format are any plain value here: the schema's own check says more about them.
fn has_format(schema: Schema<'_>) -> bool {
    let is_other = |rule: &Rule| matches!(rule, Rule::Format(format) if **format != *"byte");
    schema.rules().iter().any(is_other)
}

#[cfg(test)]
mod tests {
    use crate::Definition;
    use crate::testing::{compiled, widget};
    use coracle_schema::Type;
    use coracle_schema::ownership::{FieldSet, Managers, Request, Versions, apply};
    use serde_json::{Value, json};
    use std::borrow::Cow;

    impl Versions for Definition {
        fn type_in(&self, _: &str) -> Option<Type<'_>> {
            Some(self.versions[0].object_type())
        }

        fn convert<'v>(&self, object: &'v Value, _: &str) -> Cow<'v, Value> {
            Cow::Borrowed(object)
        }
    }

    #[test]
    fn applied_lists_merge_by_their_type() {
        let port = json!({
            "type": "object",
            "required": ["name"],
            "properties": {"name": {"type": "string"}, "port": {"type": "integer"}},
        });
        let definition = compiled(&json!({"type": "object", "properties": {
            "ports": {
                "type": "array",
                "items": port,
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["name"],
            },
            "tags": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
            "args": {"type": "array", "items": {"type": "string"}},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        }}))
        .unwrap();
        let ignored = FieldSet::default();
        let (mut object, mut managers) = (json!({}), Managers::default());
        for (manager, applied, merged, owned) in [
            (
                "one",
                json!({"ports": [{"name": "a", "port": 1}], "tags": ["x"], "args": ["1"], "free": {"a": 1, "l": [1]}}),
                json!({"ports": [{"name": "a", "port": 1}], "tags": ["x"], "args": ["1"], "free": {"a": 1, "l": [1]}}),
                r#".args .free.a .free.l .ports[name="a"] .ports[name="a"].name .ports[name="a"].port .tags[="x"]"#,
            ),
            (
                "two",
                json!({"ports": [{"name": "b"}], "tags": ["y", "x"], "free": {"b": {"c": 1}}}),
                json!({"ports": [{"name": "a", "port": 1}, {"name": "b"}], "tags": ["y", "x"], "args": ["1"], "free": {"a": 1, "l": [1], "b": {"c": 1}}}),
                r#".free.b .free.b.c .ports[name="b"] .ports[name="b"].name .tags[="x"] .tags[="y"]"#,
            ),
            (
                "two",
                json!({"args": ["1"]}),
                json!({"ports": [{"name": "a", "port": 1}], "tags": ["x"], "args": ["1"], "free": {"a": 1, "l": [1]}}),
                ".args",
            ),
        ] {
            let request = Request {
                manager,
                api_version: "example.com/v1",
                subresource: "",
                seconds: 1,
                ignored: &ignored,
            };
            let applied = widget(applied);
            let result = apply(&definition, &request, &object, &applied, managers, false).unwrap();
            (object, managers) = (result.object, result.managers);
            assert_eq!(object["spec"], merged);
            let entry = managers.0.iter().find(|entry| entry.name == manager);
            let paths = entry.unwrap().fields.paths();
            assert_eq!(paths.join(" ").replace(".spec", ""), owned);
        }
    }
}
