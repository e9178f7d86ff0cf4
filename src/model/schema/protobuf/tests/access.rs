//! Kinds with a special encoding.

use super::{entry, envelope, field, int, message};
use crate::protobuf::decode;
use serde_json::json;

#[test]
fn scale() {
    let raw = message(&[
        field(1, field(1, "web")),
        field(2, int(1, 3)),
        field(3, int(1, 0)),
    ]);
    assert_eq!(
        decode(&envelope("autoscaling/v1", "Scale", &raw)),
        Ok(json!({
            "apiVersion": "autoscaling/v1",
            "kind": "Scale",
            "metadata": {"name": "web"},
            "spec": {"replicas": 3},
            "status": {"replicas": 0},
        }))
    );
}

#[test]
fn extra_values() {
    let values = message(&[field(1, "a"), field(1, "b")]);
    let spec = message(&[field(3, "jo"), field(5, entry("scopes", values))]);
    let raw = field(2, spec);
    let object = decode(&envelope(
        "authorization.k8s.io/v1",
        "SubjectAccessReview",
        &raw,
    ));
    assert_eq!(
        object.unwrap()["spec"],
        json!({"user": "jo", "extra": {"scopes": ["a", "b"]}})
    );
}
