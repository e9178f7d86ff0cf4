//! Custom resource definitions: a schema with any rules is refused or can check any object, and what it has defaulted
//! and pruned once stays the same.

use coracle_custom_resources::{
    Definition, check_definition, default_definition, prepare_definition,
};
use serde_json::{Value, json};

/// Two JSON documents: a schema for `spec`, and an object.
fn read(bytes: &[u8]) -> Option<(Value, Value)> {
    let mut documents = serde_json::Deserializer::from_slice(bytes).into_iter();
    Some((documents.next()?.ok()?, documents.next()?.ok()?))
}

/// Takes the steps of a create. `None`: the definition is refused.
pub fn compile(mut definition: Value) -> Option<Definition> {
    default_definition(&mut definition);
    prepare_definition(&mut definition, None);
    let is_valid = check_definition(&definition, None).is_empty();
    is_valid.then(|| Definition::compile(&definition).expect("a definition without errors"))
}

pub fn run(bytes: &[u8]) {
    let Some((schema, object)) = read(bytes) else {
        return;
    };
    let schema = json!({"type": "object", "properties": {"spec": schema}});
    let definition = json!({
        "metadata": {"name": "sites.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "sites", "kind": "Site"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    });
    let Some(compiled) = compile(definition) else {
        return;
    };
    let version = compiled.version("v1").expect("its only version");
    let mut object = json!({"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "spec": object});
    if version.prune(&mut object).wrong_type.is_some() {
        return;
    }
    version.default(&mut object);
    let mut again = object.clone();
    let _ = version.prune(&mut again);
    version.default(&mut again);
    assert_eq!(again, object);
    let _ = version.validate(&object, None);
    let _ = version.validate(&object, Some(&object));
}
