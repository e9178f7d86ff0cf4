//! The schemas that OpenAPI publishes.
//!
//! They are made from the stored definition when somebody reads them: compiled versions have no descriptions.

use crate::structural::Builder;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_schema::openapi::{Definitions, META, Version, description, group_version_kind};
use serde_json::{Map, Value, json};

/// The features that version 2 cannot express.
const JUNCTORS: [&str; 4] = ["allOf", "anyOf", "oneOf", "not"];

const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// Where the names of a version's schemas begin: `com.example.v1`.
pub fn open_api_prefix(group: &str, version: &str) -> String {
    let parts = group.split('.').rev().chain([version]);
    parts.collect::<Vec<_>>().join(".")
}

/// The schemas of a version, by name: those of the kind (`com.example.v1.Widget`) and of its list. They refer to the
/// types `ObjectMeta` and `ListMeta` of [`META`].
pub fn open_api(definition: &Value, version: &str, format: Version) -> Vec<(String, Value)> {
    let spec = &definition["spec"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let versions = spec["versions"].as_array();
    let Some(found) = versions
        .into_iter()
        .flatten()
        .find(|found| found["name"] == version)
    else {
        return Vec::new();
    };
    let (group, names) = (text(&spec["group"]), &spec["names"]);
    let (kind, list_kind) = (text(&names["kind"]), text(&names["listKind"]));
    let api_version = format!("{group}/{version}");
    let prefix = open_api_prefix(&group, version);
    let name = |kind: &str| format!("{prefix}.{kind}");

    let publisher = Publisher::new(format);
    let fields = found["selectableFields"].as_array().into_iter().flatten();
    let fields = fields.filter_map(|field| field["jsonPath"].as_str()?.strip_prefix('.'));
    let fields: Vec<Value> = fields.map(|path| json!({"fieldPath": path})).collect();
    let extend = |schema: &mut Value, kind: &str| {
        schema.set(
            "x-kubernetes-group-version-kind",
            json!([group_version_kind(&api_version, kind)]),
        );
        if !fields.is_empty() {
            schema.set("x-kubernetes-selectable-fields", fields.clone());
        }
    };
    let mut object = publisher.object(found.field(["schema", "openAPIV3Schema"]));
    extend(&mut object, &kind);
    let mut list = json!({
        "type": "object",
        "description": format!("{list_kind} is a list of {kind}"),
        "required": ["items"],
        "properties": {
            "apiVersion": {"type": "string"},
            "items": {
                "type": "array",
                "description": format!("List of {}. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md", text(&names["plural"])),
                "items": publisher.reference_to(&name(&kind)),
            },
            "kind": {"type": "string"},
            "metadata": publisher.reference("ListMeta"),
        },
    });
    extend(&mut list, &list_kind);
    vec![(name(&kind), object), (name(&list_kind), list)]
}

struct Publisher {
    format: Version,
}

impl Publisher {
    fn new(format: Version) -> Publisher {
        Publisher { format }
    }

    fn reference(&self, name: &str) -> Value {
        Definitions::new(self.format).reference(META, name)
    }

    fn reference_to(&self, name: &str) -> Value {
        let section = match self.format {
            Version::V2 => "#/definitions/",
            Version::V3 => "#/components/schemas/",
        };
        json!({"$ref": format!("{section}{name}")})
    }

    /// The schema of an object. Without fields, kubectl accepts any; with `apiVersion` alone, it would refuse the others.
    fn object(&self, schema: &Value) -> Value {
        let keeps_unknown = self.format == Version::V2 && schema[PRESERVE] == true;
        if !schema.is_object() || keeps_unknown || Builder::default().add(schema).is_err() {
            return json!({"type": "object"});
        }
        let mut published = self.schema(schema.clone());
        self.add_header(&mut published);
        published
    }

    /// Adds the fields that every object has, with the definition's own descriptions if it has any.
    fn add_header(&self, schema: &mut Value) {
        let given = schema.field_mut("properties").take();
        let mut properties = match given {
            Value::Object(properties) => properties,
            _ => Map::new(),
        };
        for name in ["apiVersion", "kind", "metadata"] {
            let given = properties.get(name);
            let text = given.and_then(|given| given.get("description")).cloned();
            let text = text.or_else(|| description(name).map(Value::from));
            let mut property = if name == "metadata" {
                self.reference("ObjectMeta")
            } else {
                json!({"type": "string"})
            };
            if let Some(text) = text {
                // A reference with siblings is only valid inside `allOf`.
                if self.format == Version::V3 && name == "metadata" {
                    property = json!({"allOf": [property]});
                }
                property.set("description", text);
            }
            properties.insert(name.to_owned(), property);
        }
        schema.set("properties", properties);
    }

    fn schema(&self, mut published: Value) -> Value {
        let is_true = |name: &str| *published.field(name) == true;
        let (is_int_or_string, is_embedded) = (is_true(INT_OR_STRING), is_true(EMBEDDED));
        // In version 2, kubectl would refuse unknown fields next to known ones.
        let keeps_unknown = is_true(PRESERVE) && self.format == Version::V2;
        let Value::Object(fields) = &mut published else {
            return published;
        };
        if self.format == Version::V2 {
            simplify(fields);
        } else if is_int_or_string {
            add_int_or_string(fields);
        }
        for name in ["items", "additionalProperties"] {
            if let Some(inner) = fields.get_mut(name).filter(|inner| inner.is_object()) {
                *inner = self.schema(inner.take());
            }
        }
        for inner in fields
            .get_mut("properties")
            .and_then(Value::as_object_mut)
            .into_iter()
            .flat_map(|properties| properties.values_mut())
        {
            *inner = self.schema(inner.take());
        }
        if is_embedded && !keeps_unknown {
            self.add_header(&mut published);
            let required = published.field_mut("required").take();
            let mut required = required.as_array().cloned().unwrap_or_default();
            for name in ["kind", "apiVersion"] {
                if !required.iter().any(|known| known == name) {
                    required.push(name.into());
                }
            }
            published.set("required", required);
        }
        published
    }
}

/// Says that a value is an integer or a string, unless the schema does so itself.
fn add_int_or_string(schema: &mut Map<String, Value>) {
    let both = json!([{"type": "integer"}, {"type": "string"}]);
    let first = schema.get("allOf").and_then(|all| all.get(0)?.get("anyOf"));
    if schema.get("anyOf") == Some(&both) || first == Some(&both) {
        return;
    }
    if schema.contains_key("anyOf") {
        let all = schema.entry("allOf").or_insert_with(|| json!([]));
        if let Value::Array(all) = all {
            all.insert(0, json!({"anyOf": both}));
        }
    } else {
        schema.insert("anyOf".to_owned(), both);
    }
}

/// Removes what version 2 cannot express, and what old releases of kubectl cannot read.
fn simplify(schema: &mut Map<String, Value>) {
    let is_true = |schema: &Map<String, Value>, name: &str| {
        schema.get(name).and_then(Value::as_bool) == Some(true)
    };
    for name in JUNCTORS.into_iter().chain(["default"]) {
        schema.shift_remove(name);
    }
    let is_nullable = is_true(schema, "nullable");
    let keeps_unknown = is_true(schema, PRESERVE);
    if is_nullable || keeps_unknown {
        schema.shift_remove("items");
        schema.shift_remove("properties");
    }
    let has_type = |name: &str| schema.get("type").is_some_and(|given| given == name);
    if is_nullable
        || has_type("array") && !schema.contains_key("items")
        || has_type("object") && keeps_unknown
    {
        schema.shift_remove("type");
        schema.shift_remove("nullable");
    }
    let nullable = |schema: &Value| schema["nullable"] == true;
    if schema.get("additionalProperties").is_some_and(nullable) {
        schema.shift_remove("required");
    }
    let properties = schema.get("properties").cloned().unwrap_or_default();
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.retain(|name| {
            !name
                .as_str()
                .is_some_and(|name| nullable(properties.field(name)))
        });
        if required.is_empty() {
            schema.shift_remove("required");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(schema: &Value) -> Value {
        json!({"spec": {
            "group": "a.example.com",
            "names": {"plural": "widgets", "kind": "Widget", "listKind": "WidgetList"},
            "versions": [{"name": "v1", "schema": {"openAPIV3Schema": schema}, "selectableFields": [{"jsonPath": ".spec.size"}]}],
        }})
    }

    #[test]
    fn version_3_has_everything() {
        let schema = json!({"type": "object", "description": "d", "properties": {
            "metadata": {"type": "object"},
            "spec": {"type": "object", "properties": {
                "port": {"x-kubernetes-int-or-string": true, "anyOf": [{"minimum": 1}]},
                "template": {"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true},
            }},
        }});
        let published = open_api(&definition(&schema), "v1", Version::V3);
        assert_eq!(published[0].0, "com.example.a.v1.Widget");
        let metadata =
            json!({"$ref": "#/components/schemas/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"});
        let metadata = json!({"allOf": [metadata], "description": description("metadata")});
        let [version, kind] = ["apiVersion", "kind"]
            .map(|name| json!({"type": "string", "description": description(name)}));
        let want = json!({
            "type": "object",
            "description": "d",
            "properties": {
                "apiVersion": version,
                "kind": kind,
                "metadata": metadata,
                "spec": {"type": "object", "properties": {
                    "port": {
                        "x-kubernetes-int-or-string": true,
                        "anyOf": [{"minimum": 1}],
                        "allOf": [{"anyOf": [{"type": "integer"}, {"type": "string"}]}],
                    },
                    "template": {
                        "type": "object",
                        "x-kubernetes-embedded-resource": true,
                        "x-kubernetes-preserve-unknown-fields": true,
                        "properties": {"apiVersion": version, "kind": kind, "metadata": metadata},
                        "required": ["kind", "apiVersion"],
                    },
                }},
            },
            "x-kubernetes-group-version-kind": [{"group": "a.example.com", "version": "v1", "kind": "Widget"}],
            "x-kubernetes-selectable-fields": [{"fieldPath": "spec.size"}],
        });
        assert_eq!(published[0].1, want);
        assert_eq!(published[1].0, "com.example.a.v1.WidgetList");
        let items = &published[1].1["properties"]["items"]["items"];
        assert_eq!(
            *items,
            json!({"$ref": "#/components/schemas/com.example.a.v1.Widget"})
        );
    }

    #[test]
    fn version_2_is_simpler() {
        let schema = json!({"type": "object", "properties": {
            "a": {"type": "string", "nullable": true},
            "b": {"type": "array", "nullable": true, "items": {"type": "string"}},
            "c": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"x": {"type": "string"}}},
            "d": {"type": "object", "required": ["x", "y"], "anyOf": [{"required": ["x"]}], "properties": {
                "x": {"type": "string", "nullable": true},
                "y": {"type": "string"},
            }},
        }});
        let published = open_api(&definition(&schema), "v1", Version::V2);
        let properties = &published[0].1["properties"];
        assert_eq!(properties["a"], json!({}));
        assert_eq!(properties["b"], json!({}));
        assert_eq!(
            properties["c"],
            json!({"x-kubernetes-preserve-unknown-fields": true})
        );
        let want = json!({"type": "object", "required": ["y"], "properties": {"x": {}, "y": {"type": "string"}}});
        assert_eq!(properties["d"], want);
        let free = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let published = open_api(&definition(&free), "v1", Version::V2);
        assert_eq!(published[0].1["properties"], json!(null));
        assert!(open_api(&definition(&free), "v2", Version::V2).is_empty());
    }
}
