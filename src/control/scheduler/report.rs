//! Writes the results of scheduling to the API: the `PodScheduled` condition, the nominated node, evictions and events.

use super::pod_and_node_info::{PodInfo, PodKey};
use coracle_client::recorder::{Kind, Recorder, event_name, unique_time_ns};
use coracle_client::{Client, ClientError, DeleteParams, PatchType};
use coracle_object::json_fields::FieldsMut;
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, ObjectReference, Pod};
use serde_json::{Value, json};
use std::sync::Arc;

/// Maximum length of an event message in bytes (upstream's `NoteLengthLimit`).
const MESSAGE_BYTES_MAX: usize = 1024;
/// Concurrent evictions for one pod.
const CONCURRENT_EVICTIONS_MAX: usize = 8;

/// `PodScheduled=False`, as upstream's scheduler writes it. `nominated`: the node to set, or null to clear it.
fn condition(pod: &PodInfo, message: &str, nominated: Option<Value>) -> Value {
    let mut condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message});
    if let Some(generation) = pod.generation {
        condition.set("observedGeneration", generation);
    }
    // A new message is no transition, and the patch keeps the stored time.
    if pod.reported_message.is_none() {
        condition.set("lastTransitionTime", now());
    }

    let mut patch = json!({"status": {"conditions": [condition]}});
    if let Some(node) = nominated {
        patch.set(["status", "nominatedNodeName"], node);
    }
    patch
}

/// The DisruptionTarget condition of a preempted pod.
/// <https://kubernetes.io/docs/concepts/workloads/pods/disruptions/#pod-disruption-conditions>
fn disruption_condition(now: &str) -> Value {
    json!({"status": {"conditions": [{
        "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
        "message": "default-scheduler: preempting to accommodate a higher priority pod",
        "lastTransitionTime": now
    }]}})
}

/// An event about `pod`.
pub fn event(pod: &PodInfo, kind: &str, reason: &str, message: &str, time_ns: u64) -> Value {
    let message = message.get(..message.floor_char_boundary(MESSAGE_BYTES_MAX));
    let time = Timestamp::from_nanosecond(time_ns.into()).unwrap_or_default();
    let time = whole_seconds(time);
    json!({
        "metadata": {"name": event_name(&pod.name, time_ns), "namespace": pod.namespace},
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": pod.namespace,
            "name": pod.name, "uid": pod.uid},
        "type": kind, "reason": reason, "message": message, "count": 1,
        "firstTimestamp": time, "lastTimestamp": time,
        "source": {"component": "default-scheduler"},
        "reportingComponent": "default-scheduler", "reportingInstance": ""
    })
}

async fn patch_status(client: &Client, key: &PodKey, patch: &Value) -> Result<(), ClientError> {
    let (namespace, name) = key;
    client
        .patch::<Pod>(
            Some(namespace),
            name,
            Some("status"),
            PatchType::StrategicMerge,
            patch,
        )
        .await
        .map(drop)
}

/// Reports that the pod is unschedulable. Errors are only logged.
pub async fn unschedulable(
    client: &Client,
    recorder: &Recorder,
    pod: &PodInfo,
    message: &str,
    clears_nomination: bool,
) {
    let nominated = clears_nomination.then_some(Value::Null);
    let patch = condition(pod, message, nominated);
    if let Err(error) = patch_status(client, &pod.key(), &patch).await {
        tracing::debug!(pod = %pod.name, %error, "Cannot write the PodScheduled condition");
    }

    // The message may change for as long as the pod waits, so the recorder has to combine and limit these events.
    let about = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(pod.namespace.clone()),
        name: Some(pod.name.clone()),
        uid: Some(pod.uid.clone()),
        ..ObjectReference::default()
    };
    recorder.record(about, Kind::Warning, "FailedScheduling", message.to_owned());
}

/// Evicts the victims and sets the pod's nominated node. Clears it for the `displaced` pods.
pub async fn preempt(
    client: &Client,
    pod: &PodInfo,
    node: &str,
    victims: &[Arc<PodInfo>],
    displaced: &[PodKey],
    message: &str,
) -> Result<(), ClientError> {
    let patch = condition(pod, message, Some(node.into()));
    patch_status(client, &pod.key(), &patch).await?;
    let mut evictions = Vec::new();
    for victim in victims {
        evictions.push(evict(client, victim, pod, node));
    }
    let mut evictions = futures::stream::iter(evictions).buffer_unordered(CONCURRENT_EVICTIONS_MAX);
    while let Some(result) = evictions.next().await {
        result?;
    }
    for key in displaced {
        let patch = json!({"status": {"nominatedNodeName": null}});
        if let Err(error) = patch_status(client, key, &patch).await {
            tracing::debug!(pod = %key.1, %error, "Cannot clear the pod's nominated node");
        }
    }
    create_event(
        client,
        pod,
        "Warning",
        "FailedScheduling",
        message,
        unique_time_ns(),
    )
    .await;
    Ok(())
}

/// Evicts a victim. It is fine if the pod is already gone.
async fn evict(
    client: &Client,
    victim: &PodInfo,
    pod: &PodInfo,
    node: &str,
) -> Result<(), ClientError> {
    let is_gone = |error: &ClientError| matches!(error.code(), Some(404 | 409));
    match patch_status(client, &victim.key(), &disruption_condition(&now())).await {
        Err(error) if error.code() != Some(404) => return Err(error),
        _ => {}
    }
    let params = DeleteParams {
        precondition_uid: Some(victim.uid.clone()),
        ..DeleteParams::default()
    };
    let deleted = client
        .delete::<Pod>(Some(&victim.namespace), &victim.name, &params)
        .await;
    match deleted {
        Err(error) if is_gone(&error) => return Ok(()),
        other => other?,
    }
    tracing::info!(
        victim = %format!("{}/{}", victim.namespace, victim.name),
        pod = %format!("{}/{}", pod.namespace, pod.name),
        node,
        "Preempted a pod for one with higher priority"
    );
    let message = format!("Preempted by pod {} on node {node}", pod.uid);
    create_event(
        client,
        victim,
        "Normal",
        "Preempted",
        &message,
        unique_time_ns(),
    )
    .await;
    Ok(())
}

/// Records the binding with its time, because the kubelet may record events about the pod before this one is written.
pub async fn scheduled(client: &Client, pod: &PodInfo, node: &str, time_ns: u64) {
    let message = format!(
        "Successfully assigned {}/{} to {node}",
        pod.namespace, pod.name
    );
    create_event(client, pod, "Normal", "Scheduled", &message, time_ns).await;
}

async fn create_event(
    client: &Client,
    pod: &PodInfo,
    kind: &str,
    reason: &str,
    message: &str,
    time_ns: u64,
) {
    let event = event(pod, kind, reason, message, time_ns);
    let posted = match coracle_client::codecs::from_value::<Event>(&event) {
        Ok(event) => client.create(Some(&pod.namespace), &event).await.map(drop),
        Err(error) => {
            tracing::debug!(%error, "Cannot build the event");
            return;
        }
    };
    if let Err(error) = posted {
        tracing::debug!(pod = %pod.name, %error, "Cannot write the event");
    }
}

fn now() -> String {
    whole_seconds(coracle_object::clock::now())
}

/// In the format of `metav1.Time`, truncated to whole seconds.
fn whole_seconds(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_have_their_time() {
        let pod = PodInfo {
            name: "web".into(),
            ..PodInfo::default()
        };
        let event = event(&pod, "Normal", "Scheduled", "m", 1_799_999_999_900_000_000);
        assert_eq!(event["metadata"]["name"], "web.18fae2768dbe1f00");
        assert_eq!(event["lastTimestamp"], "2027-01-15T07:59:59Z");
    }

    #[test]
    fn only_the_first_message_is_a_transition() {
        let has_time = [None, Some("old".to_owned())].map(|reported_message| {
            let pod = PodInfo {
                reported_message,
                ..PodInfo::default()
            };
            condition(&pod, "new", None)["status"]["conditions"][0]["lastTransitionTime"]
                .is_string()
        });
        assert_eq!(has_time, [true, false]);
    }
}
