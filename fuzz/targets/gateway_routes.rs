//! The rules of an HTTPRoute and a GRPCRoute, as JSON. An unknown filter leaves none of them open.

use coracle_ingress_rules::gateway::{CONTROLLER, Cluster, Kind, Resource, resolve};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn run(bytes: &[u8]) {
    let Ok(Value::Array(rules)) = serde_json::from_slice(bytes) else {
        return;
    };
    let is_extension = |filter: &Value| filter["type"] == "ExtensionRef";
    let filters = rules.iter().filter_map(|rule| rule["filters"].as_array());
    let must_close = filters.flatten().any(is_extension);

    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP"});
    let route = json!({"parentRefs": [{"name": "a"}], "rules": rules});
    let resources = [
        (Kind::GatewayClass, json!({"controllerName": CONTROLLER})),
        (
            Kind::Gateway,
            json!({"gatewayClassName": "a", "listeners": [listener]}),
        ),
        (Kind::HttpRoute, route.clone()),
        (Kind::GrpcRoute, route),
    ];
    let parse =
        |(kind, spec)| Resource::parse(kind, &json!({"metadata": {"name": "a"}, "spec": spec}));
    let resolution = resolve(&Cluster {
        resources: resources.map(parse).map(Arc::new).to_vec(),
        ..Cluster::default()
    });

    let candidates = resolution
        .listeners
        .iter()
        .flat_map(|listener| &listener.candidates);
    for route in candidates.flat_map(|candidate| &candidate.routes) {
        assert!(route.policy.is_closed || !must_close);
    }
    for status in resolution.statuses.values() {
        let written = status.patch(&Value::Null, "then").unwrap_or_default();
        assert_eq!(status.patch(&written, "now"), None);
    }
}
