//! Runs steps of the volume helper on a project's claim, in a Job.

use super::deployed::{Deployed, name_of};
use crate::volume::job::JOB;
pub use crate::volume::transfer::job::Transfer;
use crate::volume::transfer::job::{exec, find_pod, until_interrupted};
use coracle_applications::helper_pod::{MOUNT_PATH, pod_spec};
use coracle_object::json_fields::FieldsMut;
use coracle_records::claim_helper::import::WAIT;
use coracle_records::compose::CLAIM;
use serde_json::{Value, json};

/// Of the Job and its label.
pub const NAME: &str = "compose-import";

/// Runs a step of the volume helper in a Job, and returns its output. A Job that has lost its client starts no step.
pub async fn run_step(
    deployed: &Deployed,
    node: Option<&str>,
    step: &[&str],
    transfer: Transfer,
) -> Result<String, anyhow::Error> {
    let objects = deployed.objects();
    let job = objects.create(JOB, &job(node)).await?;

    let sent = until_interrupted(async {
        let pod = find_pod(&deployed.session, name_of(&job), &transfer).await?;
        exec(&deployed.session, &pod, step, transfer).await
    })
    .await;

    let removed = match &sent {
        Ok(_) => objects.delete(JOB, name_of(&job)).await,
        Err(_) => objects.discard(JOB, name_of(&job)).await,
    };
    if let Err(error) = removed {
        eprintln!(
            "Warning: job {} was not removed, and will end by itself: {error}",
            name_of(&job)
        );
    }
    sent
}

fn job(node: Option<&str>) -> Value {
    let affinity = node.map(|node| {
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}})
    });
    let mut pod = pod_spec(CLAIM, &[WAIT, MOUNT_PATH]);
    pod.set("terminationGracePeriodSeconds", 1);
    pod.set("affinity", json!(affinity));

    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"generateName": format!("{NAME}-")},
        "spec": {
            "backoffLimit": 0,
            "ttlSecondsAfterFinished": 0,
            "template": {"metadata": {"labels": {"app": NAME}}, "spec": pod},
        },
    })
}
