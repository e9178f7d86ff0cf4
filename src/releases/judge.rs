//! Whether a release has become ready. Only time that the API answers counts.

use crate::channel::Release;
use coracle_client::{Client, ClientError, object_path};
use coracle_manifests::manifest::{COLLECTION, Manifest};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{integer, list, text};
use http::Method;
use serde_json::Value;
use std::time::Duration;
use tokio::time::sleep;

/// The file with a release's objects, and its Manifest.
pub const ENTRY: &str = "coracle-release.json";
const INTERVAL_SECONDS: u64 = 1;
const WORKLOADS: [(&str, &str); 5] = [
    ("apps", "Deployment"),
    ("apps", "StatefulSet"),
    ("apps", "DaemonSet"),
    ("batch", "Job"),
    ("", "Pod"),
];

async fn get(client: &Client, path: &str) -> Result<Value, ClientError> {
    client.send_value(Method::GET, path, None).await
}

/// `checksum` is that of the release's objects. The error says what was not ready.
pub async fn judge(client: &Client, release: &Release, checksum: &str) -> Result<(), String> {
    let (mut waited, mut stable) = (0, 0);
    loop {
        sleep(Duration::from_secs(INTERVAL_SECONDS)).await;
        match obstacle(client, checksum).await {
            Ok(None) if stable >= release.stable_for_seconds => return Ok(()),
            Ok(None) => stable += INTERVAL_SECONDS,
            Ok(Some(why)) if waited >= release.ready_within_seconds => return Err(why),
            Ok(Some(_)) => stable = 0,
            Err(_) => continue,
        }
        waited += INTERVAL_SECONDS;
    }
}

async fn obstacle(client: &Client, checksum: &str) -> Result<Option<String>, ClientError> {
    let manifest = match get(client, &format!("{COLLECTION}/{ENTRY}")).await {
        Err(error) if error.is_not_found() => Manifest::default(),
        found => serde_json::from_value(found?).unwrap_or_default(),
    };
    if manifest.status.checksum != checksum || !manifest.status.is_applied() {
        return Ok(Some(
            manifest
                .status
                .errors
                .first()
                .map_or("its objects were not applied", String::as_str)
                .to_owned(),
        ));
    }
    let nodes = get(client, "/api/v1/nodes").await?;
    let absent = list(&nodes, "/items")
        .iter()
        .filter(|node| !has_condition(node, "Ready"))
        .count() as i64;
    for id in manifest
        .status
        .objects
        .iter()
        .filter(|id| WORKLOADS.contains(&(id.group(), &id.kind)))
    {
        let path = object_path(
            id.group(),
            "v1",
            &format!("{}s", id.kind.to_lowercase()),
            Some(&id.namespace),
            Some(&id.name),
            None,
        );
        let workload = match get(client, &path).await {
            // It has a time to live.
            Err(error) if error.is_not_found() && id.kind == "Job" => continue,
            Err(error) if error.is_not_found() => Value::Null,
            found => found?,
        };
        if !is_ready(&workload, absent) {
            if id.kind == "StatefulSet" {
                replace_stuck_pods(client, &workload).await?;
            }
            return Ok(Some(format!(
                "{} {}/{} is not ready",
                id.kind, id.namespace, id.name
            )));
        }
    }
    Ok(None)
}

/// A board that is off must not fail every DaemonSet.
fn is_ready(workload: &Value, absent_nodes: i64) -> bool {
    let status = |field: &str| integer(workload, &format!("/status/{field}"));
    let (wanted, is_observed) = (
        integer(workload, "/spec/replicas"),
        status("observedGeneration") >= integer(workload, "/metadata/generation"),
    );
    let is_manual = text(workload, "/spec/updateStrategy/type") == "OnDelete";
    let updated = |count: i64| {
        if is_manual {
            0
        } else {
            count - integer(workload, "/spec/updateStrategy/rollingUpdate/partition")
        }
    };
    match text(workload, "/kind") {
        "Deployment" => {
            is_observed
                && ["replicas", "updatedReplicas", "availableReplicas"]
                    .into_iter()
                    .all(|field| status(field) == wanted)
        }
        "StatefulSet" => {
            is_observed
                && status("availableReplicas") >= wanted
                && status("updatedReplicas") >= updated(wanted)
        }
        "DaemonSet" => {
            let wanted = (status("desiredNumberScheduled") - absent_nodes)
                .max(status("desiredNumberScheduled").min(1));
            is_observed
                && status("numberAvailable") >= wanted
                && status("updatedNumberScheduled") >= updated(wanted)
        }
        "Job" => has_condition(workload, "Complete"),
        _ => has_condition(workload, "Ready") || text(workload, "/status/phase") == "Succeeded",
    }
}

/// A StatefulSet waits for ever for a pod of a broken revision, also after its template was mended.
async fn replace_stuck_pods(client: &Client, set: &Value) -> Result<(), ClientError> {
    let path = |name| {
        object_path(
            "",
            "v1",
            "pods",
            Some(text(set, "/metadata/namespace")),
            name,
            None,
        )
    };
    let pods = get(
        client,
        &format!("{}?labelSelector=controller-revision-hash", path(None)),
    )
    .await?;
    // A broken revision becomes the current one if its pods were ready for a moment.
    let keeps_old_pods = integer(set, "/spec/updateStrategy/rollingUpdate/partition") > 0
        || text(set, "/spec/updateStrategy/type") == "OnDelete";
    let mut revisions = vec![text(set, "/status/updateRevision")];
    revisions.extend(keeps_old_pods.then(|| text(set, "/status/currentRevision")));
    for pod in list(&pods, "/items")
        .iter()
        .filter(|pod| text(pod, "/metadata/ownerReferences/0/uid") == text(set, "/metadata/uid"))
    {
        if !has_condition(pod, "Ready")
            && !revisions.contains(&text(pod, "/metadata/labels/controller-revision-hash"))
        {
            client
                .send_value(
                    Method::DELETE,
                    &path(Some(text(pod, "/metadata/name"))),
                    None,
                )
                .await?;
        }
    }
    Ok(())
}
