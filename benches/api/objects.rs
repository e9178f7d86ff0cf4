//! The objects that the bench writes.

use crate::connection::Endpoint;
use http::Method;
use serde_json::{Map, json};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// Clients that fill a server.
const WRITERS: usize = 16;

/// A ConfigMap with 1 KiB of data, which differs for each `version`.
pub fn config_map(name: &str, version: usize) -> String {
    let value = format!("{version:032}").repeat(32);
    format!(
        r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}","labels":{{"app":"bench"}}}},"data":{{"value":"{value}"}}}}"#
    )
}

/// A Deployment of the usual size. It is paused and has no replicas, so that controllers create nothing for it.
pub fn deployment(name: &str) -> String {
    format!(
        r#"{{"apiVersion":"apps/v1","kind":"Deployment","metadata":{{"name":"{name}","labels":{{"app":"{name}"}}}},
        "spec":{{"paused":true,"replicas":0,"selector":{{"matchLabels":{{"app":"{name}"}}}},"template":{{"metadata":{{"labels":{{"app":"{name}"}}}},
        "spec":{{"containers":[{{"name":"main","image":"registry.example/app:1","ports":[{{"name":"web","containerPort":80}}],
        "env":[{{"name":"MODE","value":"fast"}},{{"name":"LOG","value":"info"}}],"resources":{{"requests":{{"cpu":"50m","memory":"32Mi"}}}},
        "readinessProbe":{{"httpGet":{{"path":"/ready","port":"web"}}}}}}]}}}}}}}}"#
    )
}

/// A definition with 400 fields and 85 KB. Most of it is descriptions, as in those of operators.
pub fn definition(number: usize) -> String {
    let fields = |count: usize, schema: &dyn Fn(usize) -> serde_json::Value| {
        let named = (0..count).map(|field| (format!("field{field}"), schema(field)));
        json!({"type": "object", "properties": named.collect::<Map<_, _>>()})
    };
    let spec = fields(40, &|group| {
        fields(9, &|field| {
            let text = format!("Field {field} of group {group} of kind {number}. ").repeat(6);
            json!({"type": "string", "description": text})
        })
    });
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("kind{number}s.bench.example")},
        "spec": {"group": "bench.example", "scope": "Namespaced",
            "names": {"plural": format!("kind{number}s"), "kind": format!("Kind{number}")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}})
    .to_string()
}

/// Creates the objects `object(0)` to `object(count - 1)` in `collection`.
pub async fn create(
    endpoint: &Endpoint,
    collection: &str,
    count: usize,
    object: impl Fn(usize) -> String,
) {
    let writers = (0..WRITERS).map(async |first| {
        let mut connection = endpoint.connect().await;
        for number in (first..count).step_by(WRITERS) {
            connection
                .send(Method::POST, collection, object(number))
                .await;
        }
    });
    futures::future::join_all(writers).await;
}

/// Creates the ConfigMaps `map-0` and so on.
pub async fn create_config_maps(endpoint: &Endpoint, count: usize) {
    let object = |number| config_map(&format!("map-{number}"), 0);
    create(endpoint, CONFIG_MAPS, count, object).await;
}
