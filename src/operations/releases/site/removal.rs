//! Deletes objects, and waits a limited time for their finalizers and pods.

use super::error::SiteError;
use super::observe::pods_of;
use super::store::Stored;
use coracle_channel::pod_specs::{name_of, template};
use coracle_channel::site_objects::get;
use coracle_client::{Client, ClientError, object_path};
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::{ObjectError, Objects};
use coracle_object::json_fields::{list, present, text};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A rollback cannot bring back an object that is being deleted, so failing the release for it would not help.
const FINALIZER_TIME: Duration = Duration::from_secs(20);
const DEFAULT_GRACE_SECONDS: u64 = 30;
const GRACE_SECONDS_MAX: u64 = 600;
const INTERVAL: Duration = Duration::from_millis(500);

/// Names the finalizers that keep an object from being deleted.
pub fn finalizers(live: &Value) -> Option<String> {
    let names: Vec<&str> = list(live, "/metadata/finalizers")
        .iter()
        .filter_map(Value::as_str)
        .collect();
    (present(live, "/metadata/deletionTimestamp") && !names.is_empty()).then(|| {
        format!(
            "is being deleted, and waits for the finalizer {}",
            names.join(", ")
        )
    })
}

/// Deletes `ids` in an order that lets operators finish, and waits for the pods of `workloads`.
pub async fn in_order(
    client: &Client,
    stored: &Stored,
    ids: &[ObjectId],
    workloads: &[&Value],
) -> Result<(), SiteError> {
    let mut api = Objects::new(client, RELEASE);
    let began = Instant::now();
    stored.confirm().await?;
    while let Some((_, error)) = api.remove(ids.to_vec(), &[]).await.first() {
        if began.elapsed() > FINALIZER_TIME {
            tracing::warn!("{}; going on without waiting", error.message);
            // The caller repeats this, and reports the errors.
            at_once(&mut api, ids).await;
            break;
        }
        sleep(INTERVAL).await;
        stored.confirm().await?;
    }

    let began = Instant::now();
    for workload in workloads {
        let grace = template(workload)
            .and_then(|pod| pod.pointer("/spec/terminationGracePeriodSeconds")?.as_u64());
        let grace = Duration::from_secs(
            grace
                .unwrap_or(DEFAULT_GRACE_SECONDS)
                .min(GRACE_SECONDS_MAX),
        );
        while began.elapsed() < grace + FINALIZER_TIME && has_pods(client, workload).await? {
            sleep(INTERVAL).await;
        }
    }
    Ok(())
}

async fn has_pods(client: &Client, workload: &Value) -> Result<bool, ClientError> {
    let own = name_of(&ObjectId::of(workload));
    if own.kind == "Pod" {
        let path = object_path(
            "",
            "v1",
            "pods",
            Some(&own.namespace),
            Some(&own.name),
            None,
        );
        return Ok(get(client, &path).await?.is_some());
    }

    let pods = pods_of(client, &own.kind, workload).await?;
    Ok(pods
        .iter()
        .any(|pod| !coracle_object::pod::is_finished(text(pod, "/status/phase"))))
}

/// Deletes each object regardless of the others. Returns those whose deletion has not begun, and why.
pub async fn at_once(api: &mut Objects<'_>, ids: &[ObjectId]) -> Vec<(ObjectId, ObjectError)> {
    let mut errors = Vec::new();
    for id in ids {
        if let Some((_, error)) = api.remove(vec![id.clone()], &[]).await.pop()
            && !api.get(id).await.is_ok_and(|live| {
                live.is_none_or(|live| present(&live, "/metadata/deletionTimestamp"))
            })
        {
            errors.push((id.clone(), error));
        }
    }
    errors
}
