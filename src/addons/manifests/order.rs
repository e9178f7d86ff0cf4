//! The order in which objects are applied. They are removed in the reverse order.

use crate::manifest::ObjectId;
use serde_json::Value;

const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// The Deployments of Compose projects follow the other objects, each after its dependencies.
pub fn sort_objects(objects: Vec<Value>) -> Vec<Value> {
    routes_last(coracle_compose::plan::sort(
        coracle_kustomize::sort_objects(objects),
    ))
}

/// A route gets its guards from its Gateway and from policies, so these must exist for as long as it does. By their
/// names, some of them would follow it.
pub fn routes_last(mut objects: Vec<Value>) -> Vec<Value> {
    objects.sort_by_cached_key(|object| {
        let id = ObjectId::of(object);
        (
            is_route(&id),
            id.group() == GATEWAY_GROUP && id.kind == "Gateway",
        )
    });
    objects
}

/// Whether it is one of Gateway API's routes, for any protocol.
pub fn is_route(id: &ObjectId) -> bool {
    id.group() == GATEWAY_GROUP && id.kind.ends_with("Route")
}

/// Whether routes inherit the guards in its annotations.
pub fn gives_guards(id: &ObjectId) -> bool {
    id.group() == GATEWAY_GROUP && matches!(id.kind.as_str(), "Gateway" | "GatewayClass")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn routes_follow_all_that_may_guard_them() {
        let expected = [
            ("v1", "Secret"),
            ("gateway.networking.k8s.io/v1beta1", "ReferenceGrant"),
            ("kuadrant.io/v1", "AuthPolicy"),
            ("route.openshift.io/v1", "Route"),
            ("traefik.io/v1alpha1", "Middleware"),
            ("gateway.networking.k8s.io/v1", "Gateway"),
            ("gateway.networking.k8s.io/v1", "GRPCRoute"),
            ("gateway.networking.k8s.io/v1", "HTTPRoute"),
        ]
        .map(|(version, kind)| json!({"apiVersion": version, "kind": kind}));

        let reversed = expected.iter().rev().cloned().collect();
        assert_eq!(sort_objects(reversed), expected);
    }
}
