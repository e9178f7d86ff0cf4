//! Fills in defaults, and removes nulls that a schema does not allow.

use super::{Additional, Schema};
use coracle_object::json_fields::memory_bytes;
use serde_json::{Map, Value};

/// The memory that the defaults of one object may take, about 100,000 fields. A default for the items of a long list could
/// take all memory.
pub const DEFAULTS_BYTES_MAX: usize = 16 << 20;
/// The memory of a field besides its name and value.
const FIELD_BYTES: usize = 96;

/// Fills in absent fields that have a default, and those that are null without being nullable. Returns false if it has
/// stopped at the limit.
pub fn apply_defaults(schema: Schema<'_>, value: &mut Value) -> bool {
    let mut defaults = Defaults {
        bytes_left: DEFAULTS_BYTES_MAX,
    };
    defaults.value(schema, value);
    defaults.bytes_left > 0
}

struct Defaults {
    bytes_left: usize,
}

impl Defaults {
    /// A copy of a default for a field; the name is empty for an item.
    fn get(&mut self, name: &str, default: &Value) -> Value {
        let bytes = FIELD_BYTES + name.len() + memory_bytes(default);
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        default.clone()
    }

    fn value(&mut self, schema: Schema<'_>, value: &mut Value) {
        if self.bytes_left == 0 {
            return;
        }
        match value {
            Value::Object(fields) => {
                for (name, property) in schema.properties_with_default() {
                    let is_set = fields
                        .get(name)
                        .is_some_and(|value| !value.is_null() || property.is_nullable());
                    if let (false, Some(default)) = (is_set, property.default()) {
                        fields.insert(name.to_owned(), self.get(name, default));
                    }
                }
                for (name, value) in fields.iter_mut() {
                    if let Some(of) = schema.property(name) {
                        self.value(of, value);
                    } else if let Additional::Schema(of) = schema.additional() {
                        self.member(of, value);
                    }
                }
            }
            Value::Array(items) => {
                if let Some(of) = schema.items() {
                    for item in items {
                        self.member(of, item);
                    }
                }
            }
            _ => {}
        }
    }

    /// An item of a list, or a value of a map. These only have a default instead of a null.
    fn member(&mut self, schema: Schema<'_>, value: &mut Value) {
        if value.is_null()
            && self.bytes_left > 0
            && !schema.is_nullable()
            && let Some(default) = schema.default()
        {
            *value = self.get("", default);
        }
        self.value(schema, value);
    }
}

/// Removes fields that are null, unless they are nullable or have a default. Nulls in lists stay, and are refused later.
pub fn remove_nulls(schema: Schema<'_>, value: &mut Value) {
    match value {
        Value::Object(fields) => remove_null_fields(schema, fields),
        Value::Array(items) => {
            if let Some(of) = schema.items() {
                for item in items {
                    remove_nulls(of, item);
                }
            }
        }
        _ => {}
    }
}

fn remove_null_fields(schema: Schema<'_>, fields: &mut Map<String, Value>) {
    fields.retain(|name, value| {
        let Some(of) = schema.field(name) else {
            return true;
        };
        if value.is_null() && !of.is_nullable() && of.default().is_none() {
            return false;
        }
        remove_nulls(of, value);
        true
    });
}

#[cfg(test)]
mod tests {
    use crate::testing::{compiled, widget};
    use serde_json::json;

    #[test]
    fn defaults_fill_gaps_and_replace_nulls() {
        let of_items =
            json!({"type": "object", "properties": {"d": {"type": "boolean", "default": true}}});
        let definition = compiled(&json!({"type": "object", "properties": {
            "size": {"type": "integer", "default": 3},
            "free": {"type": "string", "nullable": true, "default": "x"},
            "inner": {
                "type": "object",
                "default": {},
                "properties": {"b": {"type": "string", "default": "c"}},
            },
            "list": {"type": "array", "items": of_items},
        }}))
        .unwrap();
        for (given, want) in [
            (
                json!({}),
                json!({"size": 3, "free": "x", "inner": {"b": "c"}}),
            ),
            (
                json!({"size": null, "free": null, "inner": null}),
                json!({"size": 3, "free": null, "inner": {"b": "c"}}),
            ),
            (
                json!({"size": 0, "free": "", "inner": {"b": ""}, "list": [{}, {"d": false}]}),
                json!({"size": 0, "free": "", "inner": {"b": ""}, "list": [{"d": true}, {"d": false}]}),
            ),
        ] {
            let mut object = widget(given);
            definition.versions[0].default(&mut object);
            assert_eq!(object["spec"], want);
        }
    }

    /// Every item has many defaults, so a small list would need gigabytes.
    #[test]
    fn defaults_cannot_fill_the_memory() {
        let properties: serde_json::Map<_, _> = (0..1000)
            .map(|i| {
                (
                    format!("p{i}"),
                    json!({"type": "string", "default": "x".repeat(100)}),
                )
            })
            .collect();
        let definition = compiled(&json!({
            "type": "array",
            "items": {"type": "object", "properties": properties},
        }))
        .unwrap();
        let mut object = widget(vec![json!({}); 10_000].into());
        definition.versions[0].default(&mut object);
        assert!(object.to_string().len() < 16 << 20);
    }
}
