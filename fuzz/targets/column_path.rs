//! The JSONPath of a custom kind's column: any text is refused, or gives a cell.

use super::definition::compile;
use serde_json::json;

pub fn run(bytes: &[u8]) {
    let Ok(path) = std::str::from_utf8(bytes) else {
        return;
    };
    let definition = json!({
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
    let Some(compiled) = compile(definition) else {
        // Otherwise a mistake in the definition above would let every input pass.
        assert_ne!(path, ".a", "the plainest path is refused");
        return;
    };
    let object = json!({"a": {"b.c": "é", "d": [{"e": "x", "f": 1.5}, {"e": "y", "f": [[null]]}]}});
    for column in &compiled.version("v1").expect("its only version").columns {
        column.cell(&object, 0);
    }
}
