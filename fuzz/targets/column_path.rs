//! The JSONPath of a custom kind's column: any text is refused, or gives a cell.

use coracle_custom_resources::{Definition, check_definition, default_definition};
use serde_json::json;

pub fn run(bytes: &[u8]) {
    let Ok(path) = std::str::from_utf8(bytes) else {
        return;
    };
    let mut definition = json!({
        "metadata": {"name": "sites.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "sites", "kind": "Site"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object"}},
                "additionalPrinterColumns": [{"name": "A", "type": "string", "jsonPath": path}],
            }],
        },
    });
    default_definition(&mut definition);
    if !check_definition(&definition, None).is_empty() {
        return;
    }
    let compiled = Definition::compile(&definition).expect("a definition without errors");
    let object = json!({"a": {"b.c": "é", "d": [{"e": "x", "f": 1.5}, {"e": "y", "f": [[null]]}]}});
    for column in &compiled.version("v1").expect("its only version").columns {
        column.cell(&object, 0);
    }
}
