//! Asks the leader to keep pods off a claim for a transfer (`coracle_controllers::replacement`).
//!
//! The leader stops the workloads and starts the Job. It starts them again when the command removes the operation, or when the
//! Job has ended because its command is gone.

use super::job::{Transfer, exec, find_pod, until_interrupted};
use crate::volume::job::{
    CLAIM, CRON_JOB, DEPLOYMENT, JOB, Kind, Objects, POD, POLL, STATEFUL_SET, VOLUME,
    is_terminating,
};
use anyhow::{Context as _, bail, ensure};
use coracle_applications::helper_pod::{MOUNT_PATH, pod_spec};
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_kubectl::connect::Session;
use coracle_kubectl::remote::Target;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, text};
use coracle_object::storage::claims_of_pod;
use coracle_records::claim_backup::BACKUP_OF;
use coracle_records::claim_helper::whole_claim::{HOLD, SETTLE};
use coracle_records::replacement::{NEW_VOLUME_FOR, Phase, Request, Source, temporary_name};
use coracle_restores::operations::Operations;
use coracle_restores::placement::{confine, place};
use serde_json::{Value, json};
use std::time::Duration;

const DAEMON_SET: Kind = Kind("apps", "daemonsets");
/// After a power cut, the Job's next pod completes an import.
const RETRIES: u32 = 2;
/// For the pod to remove or move many files on an SD card.
const GRACE_SECONDS: u32 = 120;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

pub struct Operation<'a> {
    session: &'a Session,
    objects: Objects<'a>,
    request: Request,
    /// Names this transfer's directories in the claim.
    id: String,
    pod: Value,
}

impl<'a> Operation<'a> {
    /// Changes nothing.
    pub async fn plan(
        session: &'a Session,
        name: &str,
        source: Source,
    ) -> Result<Operation<'a>, anyhow::Error> {
        let objects = crate::volume::job::objects(session);
        let claim = objects.get(CLAIM, name).await?;
        ensure!(!is_terminating(&claim), "claim {name} is being deleted");
        ensure!(
            text(&claim, "/spec/volumeMode") != "Block",
            "claim {name} is a block device, and has no files"
        );
        ensure!(
            source == Source::Import || text(&claim, "/status/phase") == "Bound",
            "claim {name} has no volume"
        );

        let now = coracle_client::server_time::ask(&session.client).await?;
        let id = now.strftime("%Y%m%d-%H%M%S").to_string();
        let mut pod = pod_spec(name, &[HOLD, MOUNT_PATH, &id]);
        pod.set("terminationGracePeriodSeconds", GRACE_SECONDS);
        choose_nodes(objects, &claim, &mut pod).await?;

        let request = Request {
            namespace: session.namespace.clone(),
            claim: name.to_owned(),
            source,
            may_replace: true,
            options: id.clone(),
            job_uid: None,
            is_job_in_system: false,
            field_managers: Vec::new(),
        };
        Ok(Operation {
            session,
            objects,
            request,
            id,
            pod,
        })
    }

    fn operations(&self) -> Operations<'_> {
        Operations::of(self.objects, &self.request.claim)
    }

    /// Runs a step on the claim while no other pod has it. `conclude` gets the step's output.
    pub async fn run(
        &self,
        step: &str,
        arguments: &[&str],
        transfer: Transfer,
        conclude: impl FnOnce(String) -> Result<(), anyhow::Error>,
    ) -> Result<(), anyhow::Error> {
        self.remove_ended().await?;
        self.operations().create(&self.request).await?;

        let session = self.session;
        let step = [&[step, MOUNT_PATH, &self.id], arguments].concat();
        let mut stopped = Vec::new();
        let mut pod = None;
        let output = until_interrupted(async {
            self.create_job().await?;
            self.await_stop(&mut stopped).await?;
            let job = temporary_name(&self.request.claim);
            let pod = pod.insert(find_pod(session, &job, &transfer).await?);
            exec(session, pod, &step, transfer).await
        })
        .await;

        if let (Err(error), Some(pod)) = (&output, &pod)
            && !self.is_whole(pod).await
        {
            bail!(self.explain(error).await);
        }

        // The result must not depend on the next step, which needs the cluster.
        let result = output.and_then(conclude);
        let removed = self.operations().remove().await;
        for name in stopped.iter().filter(|_| removed.is_ok()) {
            println!("Starting {name}.");
        }
        result.and(removed.context("the workloads may still be stopped; see `coracle status`"))
    }

    /// The leader knows why it has ended the pod, and whether the workloads still wait.
    async fn explain(&self, error: &anyhow::Error) -> String {
        const WAIT: &str = "The workloads start when the claim is whole; see `coracle status`.";
        match self.operations().find().await {
            Ok(None) => "it was cancelled".to_owned(),
            Ok(Some(known)) => {
                let failure = known.operation.progress.failure;
                failure.unwrap_or_else(|| format!("{error:#}\n{WAIT}"))
            }
            Err(_) => format!("{error:#}\n{WAIT}"),
        }
    }

    async fn remove_ended(&self) -> Result<(), anyhow::Error> {
        let Some(known) = self.operations().find().await? else {
            return Ok(());
        };

        let Request {
            namespace, claim, ..
        } = &self.request;
        let earlier = known.operation;
        ensure!(
            known.is_cancelled || matches!(earlier.progress.phase, Phase::Finishing | Phase::Ended),
            "`volume {}` runs for claim {claim}; wait for it, or end it with `coracle volume cancel -n {namespace} {claim}`",
            earlier.request.source.verb()
        );
        self.operations().remove().await
    }

    /// It is suspended until the leader starts it.
    async fn create_job(&self) -> Result<(), anyhow::Error> {
        let claim = &self.request.claim;
        let job = json!({
            "metadata": {"name": temporary_name(claim), "annotations": {NEW_VOLUME_FOR: claim}},
            "spec": {
                "suspend": true,
                "backoffLimit": RETRIES,
                "podReplacementPolicy": "Failed",
                "template": {"spec": self.pod},
            },
        });
        let job = self.objects.create(JOB, &job).await?;

        let request = Request {
            job_uid: Some(text(&job, "/metadata/uid").to_owned()),
            ..self.request.clone()
        };
        Ok(self.operations().update(&request).await?)
    }

    /// The leader limits the time of each phase.
    async fn await_stop(&self, stopped: &mut Vec<String>) -> Result<(), anyhow::Error> {
        let mut has_named_queue = false;
        loop {
            tokio::time::sleep(POLL).await;
            let known = self.operations().find().await?;
            let progress = known.context("it was cancelled")?.operation.progress;
            for name in progress.stopped.iter().skip(stopped.len()) {
                println!("Stopping {name}.");
            }
            *stopped = progress.stopped;

            match (progress.failure, progress.phase) {
                (Some(failure), _) => bail!("{failure}"),
                (None, Phase::Filling) => return Ok(()),
                (None, Phase::Queued) if !std::mem::replace(&mut has_named_queue, true) => {
                    eprintln!("The cluster is {}.", Phase::Queued.activity());
                }
                _ => {}
            }
        }
    }

    /// Whether the workloads may start after a transfer that has failed.
    async fn is_whole(&self, pod: &Target) -> bool {
        if self.request.source == Source::Export {
            return true;
        }
        let step = [SETTLE, MOUNT_PATH, &self.id];
        let settling = exec(self.session, pod, &step, Transfer::None);
        matches!(
            tokio::time::timeout(SETTLE_TIMEOUT, settling).await,
            Ok(Ok(_))
        )
    }
}

/// Sends the pod to the claim's data, or else to a node where its workload can run, because a new volume begins there.
async fn choose_nodes(
    objects: Objects<'_>,
    claim: &Value,
    pod: &mut Value,
) -> Result<(), anyhow::Error> {
    let name = text(claim, "/metadata/name");
    let user = find_user(objects, name).await?;
    place(pod, user.as_ref().unwrap_or_default(), &[]);

    if text(claim, "/status/phase") == "Bound" {
        let volume = objects.get(VOLUME, text(claim, "/spec/volumeName")).await?;
        if let Some(nodes) = nodes_with_data(&coracle_client::codecs::from_value(&volume)?) {
            confine(pod, &nodes, true);
        }
    } else if let Some(user) = &user {
        request_devices(pod, user);
    } else {
        eprintln!("No workload uses claim {name} yet, so its volume may be made on any node.");
    }
    Ok(())
}

/// The `spec` of a pod that has the claim, from a template or else from a pod.
async fn find_user(objects: Objects<'_>, claim: &str) -> Result<Option<Value>, anyhow::Error> {
    for kind in [DEPLOYMENT, STATEFUL_SET, DAEMON_SET, CRON_JOB, POD] {
        for object in objects.list(kind, "").await? {
            let annotations = object.field(["metadata", "annotations"]);
            let workload = match kind {
                CRON_JOB if annotations.field(BACKUP_OF).is_string() => continue,
                CRON_JOB => object.field(["spec", "jobTemplate"]).clone(),
                // A pod's node is only where the scheduler has put it.
                POD if !text(&object, "/spec/nodeName").is_empty() => continue,
                POD => json!({"spec": {"template": object}}),
                _ => object,
            };
            if claims_of_pod(&workload, claim).is_some() {
                return Ok(Some(workload.field(["spec", "template", "spec"]).clone()));
            }
        }
    }
    Ok(None)
}

/// A workload with a USB stick runs only on the node that has it.
fn request_devices(pod: &mut Value, user: &Value) {
    let containers = list(user, "/containers").iter();
    let limits = containers.flat_map(|container| map(container, "/resources/limits"));
    for (name, amount) in limits.filter(|(name, _)| name.contains('/')) {
        if let Some(container) = pod.pointer_mut("/containers/0") {
            container.set(["resources", "limits", name.as_str()], amount.clone());
        }
    }
}
