//! The pod through which `coracle compose cp` reaches the files of a container that runs no commands.
//!
//! It has the container's image and mounts. A node hands a stopped pod's own files to the next pod with the same owner. So this
//! pod gets the service's ReplicaSet as its owner, takes those files, and keeps them after its own stop for the service's next start.
//! If the command is killed, the node gives them back when the service starts or this pod is deleted.

use super::deployed::{Deployed, annotation, label, name_of};
use super::node_images::declared_volumes;
use super::one_off::remove;
use super::{orders, wait};
use crate::volume::job::{POD, POLL, is_terminating, owned_by};
use anyhow::{Context as _, bail, ensure};
use coracle_applications::workload::{Container, State, Workload, is_finished, stop_of};
use coracle_client::revisions;
use coracle_compose::files::clean;
use coracle_compose::translate::CHECKSUM;
use coracle_object::json_fields::{Fields, FieldsMut, list, present, text};
use coracle_orders::application::Verb;
use coracle_records::compose::{POD_OPTIONS, Restart, SERVICE, STOPPED_REPLICAS};
use coracle_records::compose_control::{ONE_OFF, Stop};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The pod gives `coracle compose cp` the files of the Compose service's container with this name.
/// - On: Pod (label)
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
const COPIES_FOR: &str = "coracle.dev/compose-copies-for";

/// For a step of the leader or the node.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);
/// The pod also ends if its command was killed.
const LIFETIME_SECONDS: u32 = 24 * 3600;

pub fn is_copy_pod(pod: &Value) -> bool {
    !label(pod, COPIES_FOR).is_empty()
}

/// Call it when these Deployments get new containers, which must not have the old ones' files.
pub async fn discard_all(deployed: &Deployed, deployments: &[&str]) -> Result<(), anyhow::Error> {
    for pod in deployed.objects().list(POD, COPIES_FOR).await? {
        if deployments.contains(&label(&pod, ONE_OFF)) {
            deployed.objects().discard(POD, name_of(&pod)).await?;
        }
    }
    Ok(())
}

pub struct CopyPod {
    name: String,
    /// `None`: it has only the container's mounts, and not its own files.
    stop: Option<Stop>,
    /// Earlier pods of this kind, whose files it takes.
    predecessors: Vec<Value>,
    /// It has taken them.
    has_started: bool,
}

impl CopyPod {
    /// `path` is in the container.
    pub async fn create(
        deployed: &Deployed,
        container: &Container,
        path: &str,
    ) -> Result<CopyPod, anyhow::Error> {
        let workload = stopped_workload(deployed, container).await?;
        let name = format!("{:.36}-cp-{:08x}", container.name, rand::random::<u32>());
        let mut pod = pod(&workload, container, &name);
        let mut copy_pod = CopyPod {
            name,
            stop: None,
            predecessors: Vec::new(),
            has_started: false,
        };

        let has_replicas = annotation(&workload.deployment, STOPPED_REPLICAS)
            .is_some_and(|count| !matches!(count, "0" | "1"));
        if workload.replicas() > 0 || has_replicas {
            ensure_mounted(deployed, container, path).await?;
        } else {
            let selector = format!("{COPIES_FOR}={}", container.name);
            copy_pod.predecessors = deployed.objects().list(POD, &selector).await?;
            if let Some(other) =
                (copy_pod.predecessors.iter()).find(|pod| !is_finished(pod) && !is_terminating(pod))
            {
                let command = deployed.command(&format!("delete pod {}", name_of(other)));
                bail!(
                    "another `cp` has the files of {}: wait for it, or run `{command}` if it was killed",
                    container.title()
                );
            }

            let mut owners = owned_by(&current_replica_set(deployed, &workload).await?);
            // The ReplicaSet would release a pod that it controls, because the labels do not match.
            for owner in owners.as_array_mut().into_iter().flatten() {
                owner.set("controller", false);
            }
            pod.set(["metadata", "ownerReferences"], owners);
            copy_pod.stop = Some(
                workload
                    .stopped
                    .last()
                    .and_then(stop_of)
                    .unwrap_or_default(),
            );
        }

        let with_files = copy_pod.predecessors.iter().chain([&container.pod]);
        if let Some(node) = with_files
            .map(|pod| text(pod, "/spec/nodeName"))
            .find(|node| !node.is_empty())
        {
            pod.set(["spec", "nodeSelector", "kubernetes.io/hostname"], node);
        }
        deployed.objects().create(POD, &pod).await?;
        Ok(copy_pod)
    }

    pub async fn await_start(&mut self, deployed: &Deployed) -> Result<Container, anyhow::Error> {
        let started = wait::until_one_off_starts(deployed, &self.name).await;
        let container =
            started.context("cannot start the pod for the copy, whose image must have `tar`")?;
        self.has_started = true;
        Ok(container)
    }

    /// Returns when the service's next start would get the files.
    pub async fn end(self, deployed: &Deployed) -> Result<(), anyhow::Error> {
        let objects = deployed.objects();
        let is_scheduled = present(&objects.get(POD, &self.name).await?, "/spec/nodeName");
        let Some(stop) = self.stop.filter(|_| is_scheduled) else {
            return Ok(objects.delete(POD, &self.name).await?);
        };

        // With the number of the service's last stop, its next pod waits until this one has put the files down.
        let stop = Stop {
            number: stop.number,
            generation: None,
            grace_seconds: Some(0),
        };
        objects.patch(POD, &self.name, &stop.patch()).await?;

        let began = Instant::now();
        while !is_finished(&objects.get(POD, &self.name).await?) {
            ensure!(
                began.elapsed() < STEP_TIMEOUT,
                "pod {} does not stop: see `coracle status`",
                self.name
            );
            tokio::time::sleep(POLL).await;
        }

        // Not earlier, because the files return to one of them if this pod is deleted.
        for pod in self.predecessors.iter().filter(|_| self.has_started) {
            objects.discard(POD, name_of(pod)).await?;
        }
        Ok(())
    }
}

/// A container that has exited keeps its files in a pod that still runs, so that pod is stopped first.
async fn stopped_workload(
    deployed: &Deployed,
    container: &Container,
) -> Result<Workload, anyhow::Error> {
    let service = std::slice::from_ref(&container.service);
    let mut workloads = deployed.select(service).await?;
    let has_exited = |workload: &Workload| matches!(workload.containers.as_slice(), [only] if matches!(only.state, State::Exited(_)));

    if workloads.iter().all(has_exited)
        && deployed.ensure_changeable().await.is_ok()
        && let Some(order) = orders::for_workloads(deployed, Verb::Stop, &workloads)
    {
        orders::carry_out(deployed, order).await?;
        workloads = deployed.select(service).await?;
    }
    workloads.pop().context("the service was removed meanwhile")
}

/// A Deployment that `create` has just made may not have it yet.
async fn current_replica_set(
    deployed: &Deployed,
    workload: &Workload,
) -> Result<Value, anyhow::Error> {
    let template = revisions::without_hash(workload.deployment.field(["spec", "template"]));
    let began = Instant::now();
    loop {
        let all = revisions::fetch(&deployed.client, "Deployment", &workload.deployment).await?;
        if let Some(current) = all
            .into_iter()
            .rfind(|revision| revisions::without_hash(&revision.template) == template)
        {
            return Ok(current.object);
        }
        ensure!(
            began.elapsed() < STEP_TIMEOUT,
            "the cluster does not update service {}: see `coracle status`",
            workload.title()
        );
        tokio::time::sleep(POLL).await;
    }
}

async fn ensure_mounted(
    deployed: &Deployed,
    container: &Container,
    path: &str,
) -> Result<(), anyhow::Error> {
    let is_private = |mount: &&Value| {
        let mut volumes = list(&container.pod, "/spec/volumes").iter();
        volumes.any(|volume| {
            volume.field("name") == mount.field("name") && present(volume, "/emptyDir")
        })
    };
    let mounts = list(&container.spec, "/volumeMounts")
        .iter()
        .filter(|mount| !is_private(mount));
    let mut shared: Vec<PathBuf> = mounts
        .map(|mount| text(mount, "/mountPath").into())
        .collect();
    shared.extend(
        declared_volumes(deployed, container)
            .await
            .unwrap_or_default(),
    );

    let path = clean(Path::new(path));
    ensure!(
        shared.iter().any(|mount| path.starts_with(mount)),
        "{} is in no volume or bind of {}. Such files can be copied while the container runs, or while its service is stopped and has only one container",
        path.display(),
        container.title()
    );
    Ok(())
}

/// Its program is `tar`, which the copy needs anyway. That waits for input until it is killed.
fn pod(workload: &Workload, container: &Container, name: &str) -> Value {
    let mut spec = container.spec.clone();
    for key in [
        "args",
        "ports",
        "readinessProbe",
        "startupProbe",
        "lifecycle",
        "restartPolicy",
        "tty",
    ] {
        remove(&mut spec, "", key);
    }
    spec.set("command", json!(["tar", "-tf", "-"]));
    spec.set("stdin", true);

    let mut options = workload.options.clone();
    options.depends_on.clear();
    // It must neither wait for a VPN nor take the service's address.
    options.shared_network = None;
    options.subnet_addresses.clear();
    options.containers.retain(|name, _| *name == container.name);
    for own in options.containers.values_mut() {
        own.image_health_check = None;
        (own.restart, own.restarts_max) = (Restart::No, None);
    }

    let mut pod = workload.deployment.field(["spec", "template"]).clone();
    remove(&mut pod, "/metadata/annotations", CHECKSUM);
    remove(&mut pod, "/spec", "initContainers");
    pod.set("apiVersion", "v1");
    pod.set("kind", "Pod");
    pod.set(["metadata", "name"], name);
    pod.set(["metadata", "labels", SERVICE], name);
    pod.set(["metadata", "labels", ONE_OFF], workload.name());
    pod.set(["metadata", "labels", COPIES_FOR], container.name.as_str());
    pod.set(
        ["metadata", "annotations", POD_OPTIONS],
        json!(options).to_string(),
    );
    pod.set(["spec", "containers"], json!([spec]));
    pod.set(["spec", "restartPolicy"], "Never");
    pod.set(["spec", "activeDeadlineSeconds"], LIFETIME_SECONDS);
    pod.set(["spec", "terminationGracePeriodSeconds"], 1);
    pod
}
