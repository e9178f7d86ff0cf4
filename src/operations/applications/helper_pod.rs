//! The pod in which steps of the volume helper run on a claim. It has the built-in image.

use coracle_records::claim_helper::{BUILT_IN_IMAGE, HELPER_VERB};
use serde_json::{Value, json};

pub const CONTAINER: &str = "transfer";
pub const MOUNT_PATH: &str = "/data";
const PROGRAM: &str = "/coracle";

pub fn command(step: &[&str]) -> Vec<String> {
    let words = [PROGRAM, HELPER_VERB].iter().chain(step);
    words.map(|word| (*word).to_owned()).collect()
}

/// The `spec` of a pod whose main process is this step. It meets the Pod Security level `baseline`.
pub fn pod_spec(claim: &str, step: &[&str]) -> Value {
    json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        "containers": [{
            "name": CONTAINER,
            "image": BUILT_IN_IMAGE,
            "imagePullPolicy": "Never",
            "command": command(step),
            "volumeMounts": [{"name": "data", "mountPath": MOUNT_PATH}],
        }],
    })
}
