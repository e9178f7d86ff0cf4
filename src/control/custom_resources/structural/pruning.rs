//! Removes the fields that a schema does not have.

use super::metadata::META_FIELDS;
use super::{Additional, Schema};
use crate::path::Path;
use serde_json::{Map, Value};

/// Maximum number of unknown fields reported, to keep the message readable.
const UNKNOWN_MAX: usize = 64;

/// The paths of removed fields.
#[derive(Debug, Default)]
pub struct UnknownFields(Vec<String>);

impl UnknownFields {
    pub fn add(&mut self, path: &Path<'_>) {
        if self.0.len() < UNKNOWN_MAX {
            self.0.push(path.to_string());
        }
    }

    pub fn sorted(mut self) -> Vec<String> {
        self.0.sort_unstable();
        self.0
    }
}

/// Removes unknown fields, unless `x-kubernetes-preserve-unknown-fields` keeps them. The metadata of embedded resources
/// stays, and that of the object itself if `is_object`.
pub fn prune(schema: Schema<'_>, value: &mut Value, is_object: bool) -> UnknownFields {
    let mut unknown = UnknownFields::default();
    match value {
        Value::Object(fields) if is_object => {
            let keeps_unknown = schema.preserves_unknown();
            unknown.fields(Some(schema), fields, &Path::ROOT, true, keeps_unknown);
        }
        _ => unknown.value(Some(schema), value, &Path::ROOT, false),
    }
    unknown
}

impl UnknownFields {
    /// `keeps_unknown`: the value is an item of a list that preserves unknown fields.
    fn value(
        &mut self,
        schema: Option<Schema<'_>>,
        value: &mut Value,
        at: &Path<'_>,
        keeps_unknown: bool,
    ) {
        let keeps_unknown = keeps_unknown || schema.is_some_and(Schema::preserves_unknown);
        match value {
            Value::Object(fields) => {
                let has_metadata = schema.is_some_and(Schema::is_embedded);
                self.fields(schema, fields, at, has_metadata, keeps_unknown);
            }
            Value::Array(items) => {
                let of_items = schema.and_then(Schema::items);
                if of_items.is_none() && keeps_unknown {
                    return;
                }
                for (index, item) in items.iter_mut().enumerate() {
                    self.value(of_items, item, &at.index(index), keeps_unknown);
                }
            }
            _ => {}
        }
    }

    fn fields(
        &mut self,
        schema: Option<Schema<'_>>,
        fields: &mut Map<String, Value>,
        at: &Path<'_>,
        has_metadata: bool,
        keeps_unknown: bool,
    ) {
        fields.retain(|name, value| {
            if has_metadata && META_FIELDS.contains(&name.as_str()) {
                return true;
            }
            let here = at.field(name);
            let property = schema.and_then(|schema| schema.property(name));
            let of = match (property, schema.map(Schema::additional)) {
                (None, None | Some(Additional::Undefined)) if keeps_unknown => return true,
                (None, None | Some(Additional::Undefined)) => {
                    self.add(&here);
                    return false;
                }
                (None, Some(Additional::Schema(of))) => Some(of),
                // Nothing is known of the values in a map of any values, so objects in it lose all fields.
                (None, Some(Additional::Allowed(_))) => None,
                (property, _) => property,
            };
            self.value(of, value, &here, false);
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{compiled, widget};
    use serde_json::json;

    #[test]
    fn unknown_fields_are_removed_unless_preserved() {
        let inner = json!({"type": "object", "properties": {"b": {"type": "integer"}}});
        let free = json!({"type": "object", "properties": {"inner": inner}, "x-kubernetes-preserve-unknown-fields": true});
        let definition = compiled(&json!({
            "type": "object",
            "properties": {"a": {"type": "integer"}, "free": free},
        }))
        .unwrap();
        let mut object =
            widget(json!({"z": 2, "free": {"z": {"y": 4}, "inner": {"z": 6, "b": 5}}, "a": 1}));
        object["other"] = json!({"a": 1});
        object["metadata"]["colour"] = "red".into();
        let problems = definition.versions[0].prune(&mut object);
        let unknown = ["metadata.colour", "other", "spec.free.inner.z", "spec.z"];
        assert_eq!(problems.unknown, unknown);
        assert_eq!(problems.wrong_type, None);
        // Other fields keep their order.
        let want = widget(json!({"free": {"z": {"y": 4}, "inner": {"b": 5}}, "a": 1}));
        assert_eq!(object.to_string(), want.to_string());
    }
}
