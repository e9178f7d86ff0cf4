//! The deletion of definitions whose objects protect the routes of Gateway API.

use super::custom_resources::DEFINITIONS;
use super::{Server, server};
use crate::server::custom_kinds::establish;
use coracle_ingress_rules::gateway::{CONTROLLER, GROUP};
use serde_json::{Value, json};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const CLASSES: &str = "/apis/gateway.networking.k8s.io/v1/gatewayclasses";
const GUARD: &str = "nginx.ingress.kubernetes.io/denylist-source-range";

/// Does the leader's work until it changes this version of the definition. Returns the event's type.
async fn next_event(server: &Server, definition: &Value) -> String {
    let [name, version] =
        ["name", "resourceVersion"].map(|field| definition["metadata"][field].as_str().unwrap());
    let path = format!(
        "{DEFINITIONS}?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={version}"
    );
    let watching = tokio::time::timeout(Duration::from_secs(20), server.watch(&path, 1));
    tokio::select! {
        events = watching => events.expect("the definition does not change").remove(0).0,
        () = establish(server.api.clone(), CancellationToken::new()) => unreachable!(),
    }
}

/// Returns the request that deletes the definition.
async fn define(server: &Server, group: &str, kind: &str, plural: &str) -> String {
    let name = format!("{plural}.{group}");
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({
        "metadata": {"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": group,
            "scope": if kind == "GatewayClass" { "Cluster" } else { "Namespaced" },
            "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    });
    let create = format!("POST {DEFINITIONS}");
    next_event(server, &server.request_ok(&create, definition).await).await;
    format!("DELETE {DEFINITIONS}/{name}")
}

async fn create(server: &Server, collection: &str, kind: &str, name: &str, spec: Value) {
    let group = collection.split('/').nth(2).unwrap();
    let object = json!({"apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": name}, "spec": spec});
    let request = format!("POST {collection}");
    server.request_ok(&request, object).await;
}

/// Defines GatewayClasses and creates ours. Returns the request that deletes their definition.
async fn own_class(server: &Server) -> String {
    let delete = define(server, GROUP, "GatewayClass", "gatewayclasses").await;
    let spec = json!({"controllerName": CONTROLLER});
    create(server, CLASSES, "GatewayClass", "coracle", spec).await;
    delete
}

async fn set_guard(server: &Server, guard: Option<&str>) {
    let patch = json!({"metadata": {"annotations": {GUARD: guard}}});
    let request = format!("PATCH {CLASSES}/coracle");
    server.request_ok(&request, patch).await;
}

#[tokio::test]
async fn the_definition_of_classes_stays_while_ours_has_guards() {
    let server = server().await;
    let delete = own_class(&server).await;
    set_guard(&server, Some("192.0.2.1")).await;

    for request in [&delete, &format!("DELETE {CLASSES}/coracle")] {
        let message = server.request_error(request, Value::Null, 403).await;
        let remedy = format!("kubectl annotate gatewayclass coracle {GUARD}-");
        assert!(message.contains(&remedy), "{message}");
    }

    set_guard(&server, None).await;
    let deleted = server.request_ok(&delete, Value::Null).await;
    assert_eq!(next_event(&server, &deleted).await, "DELETED");
    server.raft.close().await;
}

#[tokio::test]
async fn a_later_guard_does_not_hold_up_the_deleted_definition_of_classes() {
    let server = server().await;
    let delete = own_class(&server).await;
    let deleted = server.request_ok(&delete, Value::Null).await;

    set_guard(&server, Some("192.0.2.1")).await;
    assert_eq!(next_event(&server, &deleted).await, "DELETED");
    server.raft.close().await;
}

#[tokio::test]
async fn a_definition_stays_while_one_of_its_policies_closes_a_route() {
    let server = server().await;
    own_class(&server).await;
    define(&server, GROUP, "Gateway", "gateways").await;
    define(&server, GROUP, "HTTPRoute", "httproutes").await;
    let delete = define(&server, "example.com", "AuthPolicy", "authpolicies").await;

    let [gateways, routes] = ["gateways", "httproutes"]
        .map(|plural| format!("/apis/{GROUP}/v1/namespaces/default/{plural}"));
    for (name, class) in [("ours", "coracle"), ("theirs", "envoy")] {
        let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
        let gateway = json!({"gatewayClassName": class, "listeners": listeners});
        create(&server, &gateways, "Gateway", name, gateway).await;
        let route = json!({"parentRefs": [{"name": name}]});
        create(&server, &routes, "HTTPRoute", name, route).await;
    }

    // These two close nothing.
    let policies = "/apis/example.com/v1/namespaces/default/authpolicies";
    let policy = |kind: &str, name: &str, setting: &str| json!({"targetRefs": [{"kind": kind, "name": name}], setting: {}});
    for (name, setting) in [("ours", "cors"), ("theirs", "jwt")] {
        let spec = policy("HTTPRoute", name, setting);
        create(&server, policies, "AuthPolicy", name, spec).await;
    }

    for kind in ["HTTPRoute", "Gateway"] {
        let spec = policy(kind, "ours", "jwt");
        create(&server, policies, "AuthPolicy", "sign-in", spec).await;
        let message = server.request_error(&delete, Value::Null, 403).await;
        for part in ["HTTPRoute default/ours", "AuthPolicy default/sign-in"] {
            assert!(message.contains(part), "{message}");
        }

        let delete_policy = format!("DELETE {policies}/sign-in");
        server.request_ok(&delete_policy, Value::Null).await;
    }

    let deleted = server.request_ok(&delete, Value::Null).await;
    assert_eq!(next_event(&server, &deleted).await, "DELETED");
    server.raft.close().await;
}
