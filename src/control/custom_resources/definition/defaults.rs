//! Prepares a definition for its checks: defaults, and the status that a create or update begins with.

use super::nested_schemas::normalize_nested;
use crate::path::Path;
use coracle_object::json_fields::Fields;
use serde_json::{Map, Value, json};

/// The port of a webhook's service.
const WEBHOOK_PORT: i32 = 443;

/// Fills in what a new or changed definition leaves out: `names.singular`, `names.listKind`, `conversion`, and the port
/// of a webhook.
pub fn default_definition(object: &mut Value) {
    let Some(Value::Object(spec)) = object.get_mut("spec") else {
        return;
    };
    if let Some(Value::Object(names)) = spec.get_mut("names") {
        let kind = names
            .get("kind")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let kind = kind.to_owned();
        set_absent(names, "singular", || kind.to_lowercase().into());
        if !kind.is_empty() {
            set_absent(names, "listKind", || format!("{kind}List").into());
        }
    }
    set_absent(spec, "conversion", || json!({"strategy": "None"}));
    let versions = spec.get_mut("versions").and_then(Value::as_array_mut);
    for version in versions.into_iter().flatten() {
        if let Some(schema) = version.pointer_mut("/schema/openAPIV3Schema") {
            // The checks of the definition report what is wrong.
            let _ = normalize_nested(schema, &Path::ROOT);
        }
    }
    let service = object.pointer_mut("/spec/conversion/webhook/clientConfig/service");
    if let Some(Value::Object(service)) = service {
        set_absent(service, "port", || WEBHOOK_PORT.into());
    }
}

/// Sets a field that is absent, null or empty.
fn set_absent(object: &mut Map<String, Value>, name: &str, value: impl FnOnce() -> Value) {
    let is_absent = |found: &Value| found.is_null() || found == "";
    if object.get(name).is_none_or(is_absent) {
        object.insert(name.to_owned(), value());
    }
}

/// Sets the fields that the server manages: a new definition has an empty status, a changed one keeps that of `old`.
/// The version that is stored from now on is added to `status.storedVersions`.
pub fn prepare_definition(object: &mut Value, old: Option<&Value>) {
    let mut status = match old {
        Some(old) => old["status"].clone(),
        None => json!({"conditions": null, "acceptedNames": {"plural": "", "kind": ""}}),
    };
    let versions = object.field(["spec", "versions"]).as_array();
    let stored = versions
        .into_iter()
        .flatten()
        .find(|version| version["storage"] == true)
        .map(|version| version["name"].clone());
    if let (Some(stored), Some(status)) = (stored, status.as_object_mut()) {
        let known = status.entry("storedVersions").or_insert(Value::Null);
        if known.is_null() {
            *known = json!([]);
        }
        if let Value::Array(known) = known
            && !known.contains(&stored)
        {
            known.push(stored);
        }
    }
    if let Value::Object(fields) = object {
        fields.insert("status".to_owned(), status);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_conversion_have_defaults() {
        let mut object = json!({"spec": {"names": {"kind": "Widget", "plural": "widgets"}, "versions": [{"name": "v1", "storage": true}]}});
        default_definition(&mut object);
        let names = json!({"kind": "Widget", "plural": "widgets", "singular": "widget", "listKind": "WidgetList"});
        assert_eq!(object["spec"]["names"], names);
        assert_eq!(object["spec"]["conversion"], json!({"strategy": "None"}));
        for odd in [
            json!(null),
            json!({}),
            json!({"spec": 1}),
            json!({"spec": {"names": []}}),
        ] {
            default_definition(&mut odd.clone());
            prepare_definition(&mut odd.clone(), None);
        }
    }

    #[test]
    fn stored_versions_are_remembered() {
        let versions = |stored: &str| {
            let version = |name: &str| json!({"name": name, "storage": name == stored});
            json!({"spec": {"versions": [version("v1"), version("v2")]}, "status": {"storedVersions": ["x"]}})
        };
        let mut first = versions("v1");
        prepare_definition(&mut first, None);
        assert_eq!(first["status"]["storedVersions"], json!(["v1"]));
        let mut second = versions("v2");
        prepare_definition(&mut second, Some(&first));
        assert_eq!(second["status"]["storedVersions"], json!(["v1", "v2"]));
        let mut third = versions("v1");
        prepare_definition(&mut third, Some(&second));
        assert_eq!(third["status"], second["status"]);
    }
}
