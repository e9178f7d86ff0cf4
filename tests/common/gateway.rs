//! The definitions of Gateway API.

use super::TestNode;

/// Without their schemas.
pub fn define_kinds(node: &TestNode) {
    for (kind, plural, scope) in [
        ("GatewayClass", "gatewayclasses", "Cluster"),
        ("HTTPRoute", "httproutes", "Namespaced"),
        ("GRPCRoute", "grpcroutes", "Namespaced"),
        ("Gateway", "gateways", "Namespaced"),
    ] {
        let name = format!("{plural}.gateway.networking.k8s.io");
        let schema =
            serde_json::json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let definition = serde_json::json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {"group": "gateway.networking.k8s.io", "scope": scope, "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                    "schema": {"openAPIV3Schema": schema}}]},
        });
        node.apply(&definition.to_string());
        node.kubectl(&[
            "wait",
            "--for=condition=Established",
            &format!("crd/{name}"),
        ])
        .must();
    }
}
