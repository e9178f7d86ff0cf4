//! Kinds that are another version of a stored kind: the same objects under another group or version.
//!
//! Handlers work on the stored version and convert requests and responses. Conversions are pure and lossless. They only
//! change metadata to keep fields in annotations that the other version lacks.

use serde_json::{Map, Value};

/// The stored kind, and the conversions from and to it.
pub struct AlternateVersion {
    pub group: &'static str,
    pub version: &'static str,
    pub plural: &'static str,
    /// Converts from the client's version to the stored one, including `apiVersion`.
    pub to_stored: fn(Value) -> Value,
    pub from_stored: fn(Value) -> Value,
}

/// Renames fields by `names` (old, new) and sets `apiVersion`. Other fields stay unchanged.
pub fn rename_fields(object: Value, names: &[(&str, &str)], api_version: &str) -> Value {
    let Value::Object(fields) = object else {
        return object;
    };
    let mut out = Map::new();
    for (name, value) in fields {
        let name = names
            .iter()
            .find(|(from, _)| *from == name)
            .map_or(name, |(_, to)| (*to).to_owned());
        out.insert(name, value);
    }
    out.insert("apiVersion".into(), api_version.into());
    Value::Object(out)
}
