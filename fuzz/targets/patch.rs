//! Patches of all three types on a pod: each is applied or refused, and the result is still an object.

use coracle_schema::patch::{CONTENT_TYPES, apply};
use serde_json::json;

pub fn run(bytes: &[u8]) {
    let object = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web", "labels": {"app": "web", "a/b": "c"}, "finalizers": ["x", "y"]},
        "spec": {
            "containers": [
                {"name": "a", "image": "i", "ports": [{"containerPort": 80, "protocol": "TCP"}], "env": [{"name": "E", "value": "1"}]},
                {"name": "b", "image": "j"},
            ],
            "tolerations": [{"key": "k", "operator": "Exists"}],
            "volumes": [{"name": "v", "emptyDir": {}}],
        },
    });
    for content_type in CONTENT_TYPES {
        if let Ok(patched) = apply(content_type, &object, bytes) {
            assert!(
                patched.is_object() || content_type.contains("json-patch"),
                "{patched}"
            );
        }
    }
}
