//! Reports a rollout's progress with kubectl's messages.

use coracle_object::json_fields::{integer, text};
use coracle_object_status::rollout::{self, Shortfall};
use serde_json::Value;

/// A message, and whether the rollout is complete.
#[derive(Debug, PartialEq, Eq)]
pub struct Status {
    pub text: String,
    pub done: bool,
}

fn waiting(text: String) -> Status {
    Status { text, done: false }
}

fn done(text: String) -> Status {
    Status { text, done: true }
}

/// # Errors
/// The rollout failed, has another revision, or uses a strategy without rollout status.
pub fn of(kind: &str, object: &Value, revision: i64) -> Result<Status, anyhow::Error> {
    match kind {
        "Deployment" => deployment(object, revision),
        "DaemonSet" => daemon_set(object),
        _ => stateful_set(object),
    }
}

fn deployment(object: &Value, revision: i64) -> Result<Status, anyhow::Error> {
    let name = text(object, "/metadata/name");
    if revision > 0 {
        let running = coracle_client::revisions::revision_of(object).unwrap_or_default();
        anyhow::ensure!(
            running == revision,
            "desired revision ({revision}) is different from the running revision ({running})"
        );
    }

    let shortfall = rollout::deployment(object);
    let is_late = shortfall != Some(Shortfall::Unobserved) && rollout::is_past_deadline(object);
    anyhow::ensure!(
        !is_late,
        "deployment {name:?} exceeded its progress deadline"
    );
    Ok(progress("deployment", name, "replicas", shortfall))
}

/// `pods`: kubectl's word for the pods of this kind.
fn progress(kind: &str, name: &str, pods: &str, shortfall: Option<Shortfall>) -> Status {
    let detail = match shortfall {
        None => return done(format!("{kind} {name:?} successfully rolled out")),
        Some(Shortfall::Unobserved) => {
            return waiting(format!("Waiting for {kind} spec update to be observed..."));
        }
        Some(Shortfall::NotUpdated { updated, wanted }) => {
            format!("{updated} out of {wanted} new {pods} have been updated")
        }
        Some(Shortfall::OldPods { count }) => format!("{count} old {pods} are pending termination"),
        Some(Shortfall::Unavailable { available, wanted }) => {
            format!("{available} of {wanted} updated {pods} are available")
        }
    };
    waiting(format!(
        "Waiting for {kind} {name:?} rollout to finish: {detail}..."
    ))
}

/// Only rolling updates have a rollout status.
fn rolling(object: &Value) -> Result<(), anyhow::Error> {
    anyhow::ensure!(
        matches!(
            text(object, "/spec/updateStrategy/type"),
            "RollingUpdate" | ""
        ),
        "rollout status is only available for RollingUpdate strategy type"
    );
    Ok(())
}

fn daemon_set(object: &Value) -> Result<Status, anyhow::Error> {
    rolling(object)?;
    Ok(progress(
        "daemon set",
        text(object, "/metadata/name"),
        "pods",
        rollout::daemon_set(object),
    ))
}

fn stateful_set(object: &Value) -> Result<Status, anyhow::Error> {
    rolling(object)?;
    let is_partitioned = rollout::partition(object).is_some();
    let updated = integer(object, "/status/updatedReplicas");
    let current = integer(object, "/status/currentReplicas");
    let revision = text(object, "/status/updateRevision");

    Ok(match rollout::stateful_set(object) {
        Some(Shortfall::Unobserved) => {
            waiting("Waiting for statefulset spec update to be observed...".to_owned())
        }
        Some(Shortfall::Unavailable { available, wanted }) => waiting(format!(
            "Waiting for {} pods to be ready...",
            wanted - available
        )),
        Some(Shortfall::NotUpdated { wanted, .. }) if is_partitioned => waiting(format!(
            "Waiting for partitioned roll out to finish: {updated} out of {wanted} new pods have been updated..."
        )),
        Some(_) => waiting(format!(
            "waiting for statefulset rolling update to complete {updated} pods at revision {revision}..."
        )),
        None if is_partitioned => done(format!(
            "partitioned roll out complete: {updated} new pods have been updated..."
        )),
        None => done(format!(
            "statefulset rolling update complete {current} pods at revision {revision}..."
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn deployments() {
        let object = |status: Value| json!({"metadata": {"name": "web", "generation": 2}, "spec": {"replicas": 2}, "status": status});
        for (status, expected) in [
            (json!({}), "observed..."),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 1}),
                "1 out of 2 new replicas",
            ),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 2, "replicas": 3}),
                "1 old replicas",
            ),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 2, "replicas": 2}),
                "0 of 2 updated",
            ),
            (
                json!({"observedGeneration": 2, "updatedReplicas": 2, "replicas": 2, "availableReplicas": 2}),
                "deployment \"web\" successfully rolled out",
            ),
            (
                json!({"observedGeneration": 2, "conditions": [{"type": "Progressing", "reason": "ProgressDeadlineExceeded"}]}),
                "deployment \"web\" exceeded its progress deadline",
            ),
        ] {
            let message = of("Deployment", &object(status), 0)
                .map_or_else(|error| error.to_string(), |status| status.text);
            assert!(message.contains(expected), "{message}");
        }
        assert!(of("Deployment", &object(json!({})), 5).is_err());
    }

    #[test]
    fn sets() {
        let daemon = json!({"metadata": {"name": "d"}, "status": {"desiredNumberScheduled": 1, "updatedNumberScheduled": 1}});
        let message = of("DaemonSet", &daemon, 0).map_or_default(|status| status.text);
        assert!(
            message.contains("0 of 1 updated pods are available"),
            "{message}"
        );
        let stateful = json!({"spec": {"replicas": 1}, "status": {"observedGeneration": 1, "readyReplicas": 1, "currentReplicas": 1}});
        assert!(of("StatefulSet", &stateful, 0).is_ok_and(|status| status.done));
        assert!(
            of(
                "StatefulSet",
                &json!({"spec": {"updateStrategy": {"type": "OnDelete"}}}),
                0
            )
            .is_err()
        );
    }
}
