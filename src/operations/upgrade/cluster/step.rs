//! The step on one node: a privileged pod there runs `coracle upgrade-step`, which upgrades the host's node.
//!
//! The program of the step is the node's own binary, from the built-in image.

use super::archive::BINARY_PATH;
use crate::binary::SignedDigest;
use coracle_object::json_fields::at;
use coracle_records::claim_helper::BUILT_IN_IMAGE;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The internal verb. Its only argument is a [`StepRequest`] in JSON.
pub const STEP_VERB: &str = "upgrade-step";
/// It marks the pod and grants nothing.
/// - On: Upgrade pod (label)
/// - Set by: Administrator
/// - Section: Names that Coracle sets
pub const LABEL: &str = "coracle.dev/upgrade";
pub const NAMESPACE: &str = "kube-system";
const CONTAINER: &str = "upgrade";
/// Where the image with the new binary is mounted in a container of the node's own image.
const MOUNT: &str = "/new";
/// Exit codes of containers that were killed, or whose node was switched off.
const INTERRUPTED: [i64; 3] = [137, 143, 255];

/// Sent to other versions, so fields may only be added.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StepRequest {
    /// The new binary, in the container.
    pub binary: String,
    pub signed: SignedDigest,
    /// Time for the node to become Ready.
    pub timeout_seconds: u64,
}

/// The step's termination message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StepReport {
    pub outcome: StepOutcome,
    pub message: String,
}

impl StepReport {
    pub fn upgraded() -> StepReport {
        StepReport {
            outcome: StepOutcome::Upgraded,
            message: "the node is ready with the new binary".to_owned(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StepOutcome {
    Upgraded,
    /// The node ran this binary already.
    Unchanged,
    Failed,
}

pub fn pod_name(node: &str) -> String {
    format!("coracle-upgrade-{node}")
}

/// The pod for the step. Nothing that keeps ordinary pods away keeps this one away, and it disappears with its node.
pub fn pod(
    (node, uid): (&str, &str),
    image: &str,
    signed: &SignedDigest,
    timeout_seconds: u64,
) -> Value {
    let request = StepRequest {
        binary: format!("{MOUNT}/{BINARY_PATH}"),
        signed: signed.clone(),
        timeout_seconds,
    };
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": pod_name(node), "namespace": NAMESPACE, "labels": {LABEL: "step"},
            "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": node, "uid": uid}],
        },
        "spec": {
            "nodeName": node, "hostPID": true, "hostNetwork": true, "restartPolicy": "Never",
            "priorityClassName": "system-node-critical", "tolerations": [{"operator": "Exists"}],
            "automountServiceAccountToken": false, "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": CONTAINER, "image": BUILT_IN_IMAGE, "imagePullPolicy": "Never",
                "command": [format!("/{BINARY_PATH}"), STEP_VERB, json!(request).to_string()],
                "securityContext": {"privileged": true},
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "volumeMounts": [{"name": "new", "mountPath": MOUNT}],
            }],
            "volumes": [{"name": "new", "image": {"reference": image, "pullPolicy": "Never"}}],
        },
    })
}

/// Whether the pod is a step for the binary with this digest.
pub fn installs(pod: &Value, digest: &str) -> bool {
    let command = coracle_object::json_fields::list(pod, "/spec/containers/0/command");
    let request = command.last().and_then(Value::as_str).unwrap_or_default();
    serde_json::from_str::<StepRequest>(request)
        .is_ok_and(|request| request.signed.digest == digest)
}

/// The pod's outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum PodResult {
    /// Not finished; with the reason why the container does not start, if there is one.
    Running(Option<String>),
    Reported(StepReport),
    /// The step was killed, or the node switched off.
    Interrupted,
    Broken(String),
}

pub fn pod_result(pod: &Value) -> PodResult {
    let status = &pod["status"];
    let text = |value: &Value| value.as_str().unwrap_or_default().trim().to_owned();
    let state = at(status, "/containerStatuses/0/state").unwrap_or(&Value::Null);
    let ended = &state["terminated"];
    if ended.is_null() {
        if status["phase"] == "Failed" {
            return PodResult::Broken(format!(
                "its pod failed: {}: {}",
                text(&status["reason"]),
                text(&status["message"])
            ));
        }
        let waiting = &state["waiting"];
        let reason = text(&waiting["reason"]);
        let starting = reason.is_empty() || reason == "ContainerCreating";
        return PodResult::Running(
            (!starting).then(|| format!("{reason}: {}", text(&waiting["message"]))),
        );
    }
    let message = text(&ended["message"]);
    if let Ok(report) = serde_json::from_str(&message) {
        return PodResult::Reported(report);
    }
    match ended["exitCode"].as_i64() {
        // A full disk can lose the report.
        Some(0) => PodResult::Reported(StepReport::upgraded()),
        Some(code) if !INTERRUPTED.contains(&code) => {
            // A panic or a usage error goes on for several lines.
            let message = message.lines().next().unwrap_or_default();
            PodResult::Broken(format!("the binary ended with code {code}: {message}"))
        }
        _ => PodResult::Interrupted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_pods() {
        let ended = |code: i64, message: &str| {
            let state = json!({"terminated": {"exitCode": code, "message": message}});
            json!({"status": {"containerStatuses": [{"state": state}]}})
        };
        let report = StepReport {
            outcome: StepOutcome::Failed,
            message: "no".to_owned(),
        };
        let waiting = |reason: &str| {
            let state = json!({"waiting": {"reason": reason, "message": "x"}});
            json!({"status": {"phase": "Pending", "containerStatuses": [{"state": state}]}})
        };
        let broken = |text: &str| PodResult::Broken(text.to_owned());
        for (pod, expected) in [
            (json!({}), PodResult::Running(None)),
            (waiting("ContainerCreating"), PodResult::Running(None)),
            (
                waiting("CreateContainerError"),
                PodResult::Running(Some("CreateContainerError: x".to_owned())),
            ),
            (
                json!({"status": {"phase": "Failed", "reason": "OutOfpods", "message": "full"}}),
                broken("its pod failed: OutOfpods: full"),
            ),
            (
                ended(1, r#"{"outcome":"failed","message":"no"}"#),
                PodResult::Reported(report),
            ),
            (ended(2, "x\ny"), broken("the binary ended with code 2: x")),
            (ended(139, ""), broken("the binary ended with code 139: ")),
            (ended(0, ""), PodResult::Reported(StepReport::upgraded())),
            (ended(137, ""), PodResult::Interrupted),
        ] {
            assert_eq!(pod_result(&pod), expected, "{pod}");
        }
    }
}
