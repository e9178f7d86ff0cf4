//! Keeps charts working at an offline site that has imported only the image of an earlier release.

use crate::job::{EARLIER_IMAGE, IMAGE};
use coracle_client::{Client, ClientError, PatchType, object_path};
use coracle_object::json_fields::{list, text};
use http::Method;
use serde_json::{Value, json};

/// Gives the earlier image to each pod of the Job that cannot pull the current one, if its node has it.
pub async fn use_where_pull_fails(client: &Client, job: &Value) -> Result<(), ClientError> {
    let namespace = Some(text(job, "/metadata/namespace"));
    let pods = object_path("", "v1", "pods", namespace, None, None);
    let uid = text(job, "/metadata/uid");
    let own = format!("{pods}?labelSelector=batch.kubernetes.io/controller-uid%3D{uid}");
    let own = client.send_value(Method::GET, &own, None).await?;

    for pod in list(&own, "/items").iter().filter(|pod| cannot_pull(pod)) {
        let node = object_path(
            "",
            "v1",
            "nodes",
            None,
            Some(text(pod, "/spec/nodeName")),
            None,
        );
        if !has_earlier_image(&client.send_value(Method::GET, &node, None).await?) {
            continue;
        }

        let name = text(pod, "/metadata/name");
        tracing::warn!(
            pod = name,
            "cannot pull {IMAGE}, so Helm runs from {EARLIER_IMAGE}"
        );
        let patch =
            json!([{"op": "replace", "path": "/spec/containers/0/image", "value": EARLIER_IMAGE}]);
        let content = Some((PatchType::Json.content_type(), &patch));
        client
            .send_value(Method::PATCH, &format!("{pods}/{name}"), content)
            .await?;
    }
    Ok(())
}

fn cannot_pull(pod: &Value) -> bool {
    let reason = text(pod, "/status/containerStatuses/0/state/waiting/reason");
    text(pod, "/spec/containers/0/image") == IMAGE
        && matches!(reason, "ErrImagePull" | "ImagePullBackOff")
}

fn has_earlier_image(node: &Value) -> bool {
    let names = list(node, "/status/images")
        .iter()
        .flat_map(|image| list(image, "/names"));
    names
        .filter_map(Value::as_str)
        .any(|name| name.trim_start_matches("docker.io/") == EARLIER_IMAGE)
}
