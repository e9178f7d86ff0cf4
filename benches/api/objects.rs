//! The objects that the bench writes.

use crate::connection::Endpoint;
use http::Method;

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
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
