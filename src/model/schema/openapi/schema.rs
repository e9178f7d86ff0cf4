//! The schema of one definition, by the rules of upstream's generator.
//! <https://github.com/kubernetes/kube-openapi/blob/master/pkg/generators/openapi.go>

use super::descriptions::Descriptions;
use super::{Definition, META, Version, scalar_definition};
use crate::model::{Field, ListKind, Merge, Scalar, Shape, Type};
use coracle_object::json_fields::FieldsMut;
use serde_json::{Map, Value, json};

pub(super) fn of(version: Version, name: &str, definition: &Definition) -> Value {
    match definition {
        Definition::Struct(found) => object(version, *found),
        Definition::Plain => plain(version, name),
        Definition::List { api_version, kind } => json!({
            "type": "object",
            "required": ["items"],
            "properties": {
                "apiVersion": {"type": "string"},
                "kind": {"type": "string"},
                "metadata": metadata(version, "ListMeta"),
                "items": {"type": "array", "items": version.reference(api_version, kind)},
            },
            GROUP_VERSION_KIND: [group_version_kind(api_version, &format!("{kind}List"))],
        }),
        Definition::Unknown { api_version, kind } => json!({
            "type": "object",
            "properties": {
                "apiVersion": {"type": "string"},
                "kind": {"type": "string"},
                "metadata": metadata(version, "ObjectMeta"),
            },
            "x-kubernetes-preserve-unknown-fields": true,
            GROUP_VERSION_KIND: [group_version_kind(api_version, kind)],
        }),
    }
}

const GROUP_VERSION_KIND: &str = "x-kubernetes-group-version-kind";

/// The value of `x-kubernetes-group-version-kind`.
pub fn group_version_kind(api_version: &str, kind: &str) -> Value {
    let (group, version) = match api_version.split_once('/') {
        // Shared types belong to the core group.
        _ if api_version == META => ("", "v1"),
        Some(parts) => parts,
        None => ("", api_version),
    };
    json!({"group": group, "version": version, "kind": kind})
}

fn metadata(version: Version, name: &str) -> Value {
    let reference = version.reference(META, name);
    match version {
        Version::V2 => reference,
        Version::V3 => json!({"allOf": [reference], "default": {}}),
    }
}

fn plain(version: Version, name: &str) -> Value {
    match (name.rsplit('.').next().unwrap_or(name), version) {
        ("Time" | "MicroTime", _) => json!({"type": "string", "format": "date-time"}),
        ("Quantity", Version::V2) => json!({"type": "string"}),
        ("Quantity", Version::V3) => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
        ("IntOrString", Version::V2) => json!({"type": "string", "format": "int-or-string"}),
        ("IntOrString", Version::V3) => {
            json!({"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]})
        }
        _ => json!({"type": "object"}),
    }
}

/// Whether the objects of a type have `apiVersion` and `kind`. Templates have metadata without these.
fn is_kind(of: Type<'_>) -> bool {
    let Shape::Struct(fields) = of.shape() else {
        return false;
    };
    let has_metadata = fields.field("metadata").is_some();
    let is_template = of.name().ends_with("TemplateSpec") || of.name().ends_with("ClaimTemplate");
    has_metadata && !is_template || of.name() == "DeleteOptions"
}

fn object(version: Version, of: Type<'static>) -> Value {
    let mut schema = json!({"type": "object"});
    let mut properties = Map::new();
    if is_kind(of) {
        for name in ["apiVersion", "kind"] {
            properties.insert(name.to_owned(), json!({"type": "string"}));
        }
        schema.set(
            GROUP_VERSION_KIND,
            json!([group_version_kind(of.api_version(), of.name())]),
        );
    }
    if of.is_atomic() {
        schema.set("x-kubernetes-map-type", "atomic");
    }
    let (mut required, descriptions) = (Vec::new(), Descriptions::of(of.name()));
    if let Shape::Struct(fields) = of.shape() {
        for field in fields.fields() {
            if field.is_required() {
                required.push(field.name());
            }
            let mut property = property(version, of.name(), field);
            if let Some(text) = descriptions.get(field.name()) {
                property.insert("description".to_owned(), text.into());
            }
            properties.insert(field.name().to_owned(), property.into());
        }
    }
    if !required.is_empty() {
        schema.set("required", required);
    }
    if !properties.is_empty() {
        schema.set("properties", properties);
    }
    schema
}

fn property(version: Version, owner: &str, field: Field<'_>) -> Map<String, Value> {
    let value = field.value_type();
    let mut schema = value_schema(version, value, field.name());
    if version == Version::V3 {
        // A reference with siblings is only valid inside `allOf`.
        if schema.contains_key("$ref") {
            schema = Map::from_iter([("allOf".to_owned(), json!([schema]))]);
        }
        if let Some(default) = default(owner, field) {
            schema.insert("default".to_owned(), default);
        }
    }
    let mut extend =
        |name: &str, value: Value| schema.insert(format!("x-kubernetes-{name}"), value);
    match value.shape() {
        Shape::List(_, kind) => {
            let (name, keys) = match kind {
                ListKind::Atomic => ("atomic", None),
                ListKind::Set => ("set", None),
                ListKind::Map(keys) => ("map", Some(keys)),
            };
            extend("list-type", name.into());
            if let Some(keys) = keys {
                extend("list-map-keys", keys.iter().collect());
            }
        }
        Shape::Map(_) if value.is_atomic() => {
            extend("map-type", "atomic".into());
        }
        _ => {}
    }
    let strategy = match field.merge() {
        Merge::Items(key) => {
            extend("patch-merge-key", key.into());
            "merge"
        }
        Merge::Set => "merge",
        Merge::Replace => "replace",
        Merge::Default => "",
    };
    let strategy = match (strategy, field.retains_keys()) {
        ("", true) => "retainKeys",
        ("merge", true) => "merge,retainKeys",
        _ => strategy,
    };
    if !strategy.is_empty() {
        extend("patch-strategy", strategy.into());
    }
    schema
}

/// The default of a field: its own, or the zero value that Go always writes.
fn default(owner: &str, field: Field<'_>) -> Option<Value> {
    let shape = field.value_type().shape();
    let is_written = !field.is_pointer() && !field.omits_empty();
    let is_zero = is_written || ZERO_DEFAULTS.contains(&(owner, field.name()));
    match (field.default(), shape) {
        ("", Shape::Struct(_)) => (!field.is_pointer()).then(|| json!({})),
        ("", _) if !is_zero => None,
        ("", Shape::Scalar(Scalar::Bool)) => Some(false.into()),
        ("", Shape::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Float64)) => Some(0.into()),
        ("", Shape::Scalar(Scalar::String)) => Some("".into()),
        ("", _) => None,
        (text, Shape::Scalar(Scalar::String)) => Some(text.into()),
        (text, _) => serde_json::from_str(text).ok(),
    }
}

/// Fields that Go leaves out if they are empty, but whose default is the zero value.
const ZERO_DEFAULTS: &[(&str, &str)] = &[
    ("AzureDiskVolumeSource", "readOnly"),
    ("ConfigMapEnvSource", "name"),
    ("ConfigMapKeySelector", "name"),
    ("ConfigMapProjection", "name"),
    ("ConfigMapVolumeSource", "name"),
    ("FileKeySelector", "optional"),
    ("GRPCAction", "service"),
    ("LocalObjectReference", "name"),
    ("ReplicationControllerSpec", "minReadySeconds"),
    ("ScaleSpec", "replicas"),
    ("SecretEnvSource", "name"),
    ("SecretKeySelector", "name"),
    ("SecretProjection", "name"),
];

/// The schema of a field's value, or of an item in it.
fn value_schema(version: Version, of: Type<'_>, field: &str) -> Map<String, Value> {
    let schema = match of.shape() {
        Shape::Struct(_) => version.reference(of.api_version(), of.name()),
        Shape::List(item, _) => {
            json!({"type": "array", "items": value_schema(version, item, field)})
        }
        Shape::Map(item) => {
            json!({"type": "object", "additionalProperties": value_schema(version, item, field)})
        }
        Shape::Scalar(scalar) => match scalar_definition(scalar, field) {
            Some(name) => version.reference_to(name),
            None => scalar_schema(scalar, of),
        },
    };
    match schema {
        Value::Object(schema) => schema,
        _ => Map::new(),
    }
}

fn scalar_schema(scalar: Scalar, of: Type<'_>) -> Value {
    match scalar {
        Scalar::Bool => json!({"type": "boolean"}),
        Scalar::Int32 => json!({"type": "integer", "format": "int32"}),
        Scalar::Int64 => json!({"type": "integer", "format": "int64"}),
        Scalar::Float64 => json!({"type": "number", "format": "double"}),
        Scalar::Bytes => json!({"type": "string", "format": "byte"}),
        Scalar::Strings => json!({"type": "array", "items": {"type": "string"}}),
        _ => {
            let values = enum_values(of);
            if values.is_empty() {
                return json!({"type": "string"});
            }
            json!({"type": "string", "enum": values})
        }
    }
}

/// The values of an enumeration, sorted. Some are empty or contain spaces, which `types/*.txt` cannot express.
fn enum_values(of: Type<'_>) -> Vec<&str> {
    let mut values = of.enum_values();
    match values.first() {
        // HostPathType and IPFamily
        Some(&("DirectoryOrCreate" | "IPv4")) => values.push(""),
        Some(&"signing") => values = KEY_USAGES.to_vec(),
        _ => {}
    }
    values.sort_unstable();
    values
}

/// The key usages that a certificate can be requested for.
pub const KEY_USAGES: &[&str] = &[
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];
