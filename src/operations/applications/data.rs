//! Deletes a removed project's volumes, and its claim and namespace if nothing else is in them.

use crate::helper_pod::{MOUNT_PATH, pod_spec};
use crate::project::{Project, if_allowed, label, name_of};
use anyhow::{Context, ensure};
use coracle_client::discovery::discover;
use coracle_client::object_path;
use coracle_compose::names::relative_source;
use coracle_diagnosis::gather::{fetch, items};
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_orders::progress::Progress;
use coracle_records::claim_helper::down::{DELETE_VOLUMES, ONLY_BESIDE_DATA, Remainder};
use coracle_records::compose::{self, DELETION_APP};
use coracle_restores::objects::{CLAIM, JOB, NAMESPACE, NODE, POD, POLL, VOLUME, is_terminating};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A node that returns after its absence must not delete newer data.
const JOB_DEADLINE_SECONDS: u32 = 600;
/// For the Job's start, and for each deletion.
const STEP_TIMEOUT: Duration = Duration::from_mins(1);
const OTHER_DATA: &str = "other data";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Deletion {
    /// The claim's UID, so that a later claim of its name is safe. `None`: the project has no claim.
    pub claim: Option<String>,
    pub extent: Extent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Extent {
    /// Only these paths in the claim, which belonged to these Deployments.
    Paths {
        paths: Vec<String>,
        deployments: Vec<String>,
    },
    /// The whole claim, or only these paths if it has other data. Unchanged copies of `sources` are no data.
    Volumes {
        paths: Vec<String>,
        sources: BTreeSet<String>,
    },
    /// With `binds`, the person wants all data gone.
    Claim { binds: bool },
}

/// One attempt at a [`Deletion`].
struct Deleting<'a> {
    deletion: &'a Deletion,
    project: &'a Project,
    job: String,
}

fn job_name(run: &str) -> String {
    format!("{DELETION_APP}-{run}")
}

impl Deletion {
    /// `run` tells its Job from those of other operations.
    pub async fn run(
        &self,
        project: &Project,
        progress: &Progress,
        run: &str,
    ) -> Result<(), anyhow::Error> {
        let deleting = Deleting {
            deletion: self,
            project,
            job: job_name(run),
        };
        let wants_all_gone = match &self.extent {
            Extent::Paths { paths, .. } => return deleting.run_job(None, paths).await.map(drop),
            Extent::Claim { binds } => *binds,
            Extent::Volumes { paths, sources } => {
                let other_data = if let Some(known) = progress.recall(OTHER_DATA)? {
                    known
                } else {
                    let found = deleting.delete_volumes(paths, sources).await?;
                    progress.remember(OTHER_DATA, &found).await;
                    found
                };
                if let Some(file) = other_data {
                    progress.say(format!(
                        "Deleted the volumes for good. Other data, such as {file:?}, stays in claim {}/{} for the next `up`.",
                        project.namespace_name,
                        compose::CLAIM
                    ));
                    return name_kept_volumes(project, progress, false).await;
                }
                false
            }
        };

        if self.claim.is_some() {
            deleting.ensure_unused().await?;
            delete_claim(project, progress).await?;
            name_kept_volumes(project, progress, wants_all_gone).await?;
        }
        deleting.ensure_unused().await?;
        delete_namespace(project, progress).await
    }
}

impl Deleting<'_> {
    /// The order may be old, and not everybody who can start a service can see it.
    async fn ensure_unused(&self) -> Result<(), anyhow::Error> {
        let Deleting {
            deletion, project, ..
        } = self;
        let found = project.objects().find(CLAIM, compose::CLAIM).await?;
        let uid = found.as_ref().map(|claim| text(claim, "/metadata/uid"));
        ensure!(
            deletion.claim.is_none() || uid.is_none() || uid == deletion.claim.as_deref(),
            "the project has got a new claim meanwhile, so its data stays"
        );

        let is_used = if let Extent::Paths { deployments, .. } = &deletion.extent {
            !project.named(deployments).await?.is_empty()
        } else {
            let pods = project.claim_users().await?;
            let is_other = |pod| !is_terminating(pod) && label(pod, "app") != DELETION_APP;
            pods.iter().any(is_other) || !project.workloads().await?.is_empty()
        };
        ensure!(
            !is_used,
            "somebody has started the project meanwhile, so its data stays"
        );
        Ok(())
    }

    /// Returns a file that may exist only in the claim. Without one, the volumes stay, because they go with the claim.
    async fn delete_volumes(
        &self,
        paths: &[String],
        sources: &BTreeSet<String>,
    ) -> Result<Option<String>, anyhow::Error> {
        let path = match self.run_job(Some(ONLY_BESIDE_DATA), paths).await? {
            Remainder::Data(path) => Some(path),
            Remainder::Copies(copies) => {
                let last_copy = copies.into_iter().find(|path| !sources.contains(path));
                if last_copy.is_some() {
                    self.run_job(None, paths).await?;
                }
                last_copy
            }
        };
        Ok(path.map(|path| relative_source(&path).unwrap_or(path)))
    }

    async fn run_job(
        &self,
        option: Option<&str>,
        paths: &[String],
    ) -> Result<Remainder, anyhow::Error> {
        let mut step = vec![DELETE_VOLUMES, MOUNT_PATH];
        step.extend(option);
        step.extend(paths.iter().map(String::as_str));
        let mut pod = pod_spec(compose::CLAIM, &step);
        pod.set("terminationGracePeriodSeconds", 1);
        pod.set("activeDeadlineSeconds", JOB_DEADLINE_SECONDS);
        let labels = json!({"app": DELETION_APP});
        let job = json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": self.job, "labels": labels},
            "spec": {
                "backoffLimit": 0,
                "activeDeadlineSeconds": JOB_DEADLINE_SECONDS,
                "template": {"metadata": {"labels": labels}, "spec": pod},
            },
        });

        let objects = self.project.objects();
        delete_job(self.project, &self.job).await?;
        self.ensure_unused().await?;
        let running = async {
            let job = objects.create(JOB, &job).await?;
            self.await_start().await?;
            let log = objects.finish(&job).await?;
            delete_job(self.project, &self.job).await?;
            Ok::<_, anyhow::Error>(serde_json::from_str(
                log.lines().last().unwrap_or_default(),
            )?)
        };
        running.await.context("cannot delete the volumes")
    }

    async fn await_start(&self) -> Result<(), anyhow::Error> {
        let (name, began) = (&self.job, Instant::now());
        let selector = format!("batch.kubernetes.io/job-name={name}");
        loop {
            let pod = self.project.objects().list(POD, &selector).await?.pop();
            if pod.is_some_and(|pod| text(&pod, "/status/phase") != "Pending") {
                return Ok(());
            }
            ensure!(
                began.elapsed() < STEP_TIMEOUT,
                "job {name} does not start: see `coracle status`"
            );
            sleep(POLL).await;
        }
    }
}

/// A Job that started later would delete the data of the next `up`.
pub async fn end_job(project: &Project, run: &str) -> Result<(), anyhow::Error> {
    delete_job(project, &job_name(run)).await
}

/// Ends the Jobs that an operation has not been able to clean up.
pub async fn end_deletion_jobs(project: &Project) -> Result<(), anyhow::Error> {
    let selector = format!("app={DELETION_APP}");
    let jobs = if_allowed(project.objects().list(JOB, &selector).await)?;
    for job in jobs.into_iter().flatten() {
        delete_job(project, name_of(&job)).await?;
    }
    Ok(())
}

async fn delete_job(project: &Project, name: &str) -> Result<(), anyhow::Error> {
    let deleting = timeout(STEP_TIMEOUT, project.objects().delete(JOB, name));
    let late = || format!("job {name} is still being deleted: see `coracle status`");
    Ok(deleting.await.ok().with_context(late)??)
}

async fn delete_claim(project: &Project, progress: &Progress) -> Result<(), anyhow::Error> {
    let (claim, namespace) = (compose::CLAIM, &project.namespace_name);
    let deleting = timeout(STEP_TIMEOUT, project.objects().delete(CLAIM, claim));
    let why = project.command(&format!("why pvc/{claim}"));
    let late = || format!("the claim is still being deleted: see `{why}`");
    deleting.await.ok().with_context(late)??;

    progress.say(format!("Deleted claim {namespace}/{claim}."));
    progress.say(format!(
        "The built-in classes keep its data for seven days by default, if the disk has room: \
         `coracle volume adopt {claim} -n {namespace}` brings it back, and `coracle volume discard {claim} -n {namespace}` removes it now."
    ));
    Ok(())
}

/// `up --replicated` and `volume restore --replace` keep the claim's earlier volumes. They also have the data of binds.
async fn name_kept_volumes(
    project: &Project,
    progress: &Progress,
    wants_all_gone: bool,
) -> Result<(), anyhow::Error> {
    let volumes = if_allowed(project.objects().list(VOLUME, "").await)?;
    for volume in volumes.into_iter().flatten() {
        if text(&volume, "/spec/claimRef/namespace") == project.namespace_name
            && text(&volume, "/spec/claimRef/name") == compose::CLAIM
            && text(&volume, "/spec/persistentVolumeReclaimPolicy") == "Retain"
        {
            let name = name_of(&volume);
            progress.say(format!(
                "The retained volume {name} still has earlier data of the project."
            ));
            if wants_all_gone {
                let removal = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
                progress.say(format!(
                    "To delete it: coracle patch pv {name} -p '{removal}'"
                ));
            }
        }
    }
    Ok(())
}

async fn delete_namespace(project: &Project, progress: &Progress) -> Result<(), anyhow::Error> {
    let name = &project.namespace_name;
    if let Some(node) = project.pinned_node()? {
        progress.say(format!(
            "The host paths on node {node} stay. So does namespace {name}, which remembers that node."
        ));
        return Ok(());
    }
    if if_allowed(project.objects().list(NODE, "").await)?.is_none() {
        progress.say(format!(
            "Namespace {name} stays, because only an administrator of the cluster can create it again."
        ));
        return Ok(());
    }
    if let Some(reason) = reason_to_keep_namespace(project).await? {
        progress.say(format!("Namespace {name} stays, because {reason}."));
        return Ok(());
    }

    let deleting = timeout(STEP_TIMEOUT, project.objects().delete(NAMESPACE, name));
    let late =
        || format!("the namespace is still being deleted: see `coracle why namespace/{name}`");
    Ok(deleting.await.ok().with_context(late)??)
}

/// Somebody may have added an object to it, such as a claim or the password of the backups.
async fn reason_to_keep_namespace(project: &Project) -> Result<Option<String>, anyhow::Error> {
    let discovery = discover(&project.client).await?;
    if let Some(group) = discovery.failures.keys().next() {
        return Ok(Some(format!("its objects of {group} cannot be listed")));
    }

    let namespace = Some(project.namespace_name.as_str());
    for resource in discovery.resources {
        let plural = resource.plural.as_str();
        if !resource.namespaced || plural == "events" {
            continue;
        }
        let path = object_path(
            &resource.group,
            &resource.version,
            plural,
            namespace,
            None,
            None,
        );
        for object in items(fetch(&project.client, &path, &[]).await?) {
            let is_foreign = match (plural, name_of(&object)) {
                ("serviceaccounts", "default") | ("configmaps", "kube-root-ca.crt") => false,
                ("persistentvolumeclaims", _) => true,
                _ => {
                    !project.owns(&object) && list(&object, "/metadata/ownerReferences").is_empty()
                }
            };
            if is_foreign {
                let name = name_of(&object);
                return Ok(Some(format!("{plural}/{name} is not part of the project")));
            }
        }
    }
    Ok(None)
}
