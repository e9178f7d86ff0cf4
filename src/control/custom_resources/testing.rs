//! A definition and its objects, for tests.

use crate::{Definition, default_definition, prepare_definition};
use coracle_schema::FieldError;
use serde_json::{Value, json};

/// The definition of widgets, with one version and a schema for `spec`.
pub fn definition(spec: &Value) -> Value {
    let properties = json!({"spec": spec, "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
    let mut definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    });
    default_definition(&mut definition);
    prepare_definition(&mut definition, None);
    definition
}

/// Compiles the definition of widgets.
pub fn compiled(spec: &Value) -> Result<Definition, String> {
    Definition::compile(&definition(spec))
}

pub fn widget(spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}, "spec": spec})
}

/// Each error as a line.
pub fn lines(errors: &[FieldError]) -> Vec<String> {
    let line = |error: &FieldError| format!("{}: {}", error.field, error.message);
    let lines = errors.iter().map(line);
    lines.map(|line| line.replace('\n', "\\n")).collect()
}

/// Reads a table: each case is a line of JSON values, followed by the expected errors, which are indented.
pub fn cases(table: &str) -> Vec<(Vec<Value>, Vec<&str>)> {
    let mut cases: Vec<(Vec<Value>, Vec<&str>)> = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty()) {
        if let Some(error) = line.strip_prefix("  ") {
            cases.last_mut().unwrap().1.push(error);
        } else {
            let values = serde_json::Deserializer::from_str(line).into_iter();
            let values: Result<_, _> = values.collect();
            cases.push((values.unwrap(), Vec::new()));
        }
    }
    cases
}
