//! Deletes the demo's objects and pods before the node stops.

use super::objects::{self, LABEL, NAMESPACE};
use super::{Server, pods};
use coracle_client::ClientError;
use coracle_object::json_fields::at;
use http::Method;
use serde_json::{Value, json};
use std::path::Path;

/// Grace period of the pods: they get no more requests.
const GRACE_SECONDS: u8 = 1;

/// Deletes the applied objects, then the pods, and waits until no pod is left.
pub async fn run(kubeconfig: &Path) -> Result<(), anyhow::Error> {
    let server = Server::connect(kubeconfig).await?;
    let client = &server.session.client;
    for object in objects::all() {
        let name = at(&object, "/metadata/name").and_then(Value::as_str);
        let path = server.resource(&object)?.path(Some(NAMESPACE), name);
        let options =
            json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"});
        delete(client, &path, &options).await?;
    }
    // The garbage collector would delete the pods too, but with their full grace period.
    let selector = format!("labelSelector={}%3D{}", LABEL.0, LABEL.1);
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods?{selector}");
    let options =
        json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": GRACE_SECONDS});
    delete(client, &path, &options).await?;
    pods::wait_for(client, "not all pods have ended", |pods| {
        Ok(pods.is_empty().then_some(()))
    })
    .await
}

async fn delete(
    client: &coracle_client::Client,
    path: &str,
    options: &Value,
) -> Result<(), ClientError> {
    let content = Some(("application/json", options));
    match client.send_value(Method::DELETE, path, content).await {
        Err(cause) if !cause.is_not_found() => Err(cause),
        _ => Ok(()),
    }
}
