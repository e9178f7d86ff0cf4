//! Reads and writes the objects in which a site keeps its state and its requests.

use coracle_client::{Client, ClientError, optional};
use http::Method;
use serde_json::Value;

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

pub async fn get(client: &Client, path: &str) -> Result<Option<Value>, ClientError> {
    optional(client.send_value(Method::GET, path, None).await)
}

pub async fn send(
    client: &Client,
    method: Method,
    path: &str,
    object: &Value,
) -> Result<Value, ClientError> {
    client
        .send_value(method, path, Some(("application/json", object)))
        .await
}
