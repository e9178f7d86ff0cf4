//! Judges whether a claim with a schedule of backups has lost its data.

use crate::objects::{CLAIM, CRON_JOB, JOB, NAMESPACE, NODE, Objects, VOLUME, annotation};
use crate::operations::Operations;
use crate::projects::recorded;
use crate::repository::Repository;
use crate::schedule::{cluster_schedule, own_schedule};
use crate::search;
use anyhow::{Context, bail};
use coracle_backup_jobs::jobs::{inspection_job, set_variable};
use coracle_backup_jobs::schedule::{current_job_spec, nodes_with_data};
use coracle_client::object_path;
use coracle_diagnosis::gather::{fetch, items};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{FieldsMut, list, present, text};
use coracle_object::storage::claim_namespace_of;
use coracle_records::claim_backup::BACKUP_OF;
use coracle_records::cluster_restore::KeepReason;
use coracle_records::compose_binds::DIRECT_BINDS;
use coracle_records::replacement::Phase;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// For a pod to pull the image, mount the claim and read the repository.
const INSPECTION_TIMEOUT: Duration = Duration::from_mins(5);
const NODE_POLL: Duration = Duration::from_secs(2);
/// Each runs restic, and boards have little memory.
pub const INSPECTIONS_MAX: usize = 3;

pub enum Verdict {
    Keep(KeepReason),
    /// No backup has files.
    NoBackup,
    Restore(&'static str),
    /// It is not what was backed up, but has files.
    Unknown,
    /// An earlier command has ordered its new volume.
    Attach,
}

/// The namespaces and names of the claims that have a schedule: everywhere, or in the namespace of `objects`.
pub async fn scheduled_claims(
    objects: Objects<'_>,
    is_everywhere: bool,
) -> Result<BTreeSet<(String, String)>, anyhow::Error> {
    let cron_jobs = if is_everywhere {
        let path = object_path("batch", "v1", "cronjobs", None, None, None);
        items(fetch(objects.client, &path, &[]).await?)
    } else {
        let of_cluster = objects.system().list(CRON_JOB, "").await;
        let of_cluster = of_cluster.context("a restore needs rights in kube-system")?;
        [of_cluster, objects.list(CRON_JOB, "").await?].concat()
    };

    let claims = cron_jobs.iter().filter_map(|cron_job| {
        let namespace = claim_namespace_of(cron_job);
        let claim = annotation(cron_job, BACKUP_OF)?;
        (is_everywhere || namespace == objects.namespace)
            .then(|| (namespace.to_owned(), claim.to_owned()))
    });
    Ok(claims.collect())
}

/// It restores this claim alone, whereas `--all --replace` would also replace the intact ones.
pub fn restore_command(namespace: &str, claim: &str) -> String {
    format!("coracle volume restore {claim} -n {namespace} --replace")
}

/// A claim with a schedule of backups: its own, or else the cluster's.
pub struct Scheduled<'a> {
    objects: Objects<'a>,
    claim: &'a str,
    cron_job: Value,
    pub repository: Repository,
}

impl<'a> Scheduled<'a> {
    pub async fn find(
        objects: Objects<'a>,
        claim: &'a str,
    ) -> Result<Option<Scheduled<'a>>, anyhow::Error> {
        let cron_job = match own_schedule(objects, claim).await? {
            None => cluster_schedule(objects, claim).await?,
            own => own,
        };
        let Some(cron_job) = cron_job else {
            return Ok(None);
        };

        Ok(Some(Scheduled {
            objects,
            claim,
            repository: Repository::of_cron_job(objects, &cron_job).await?,
            cron_job,
        }))
    }

    /// Whether the error only says that the cluster's first backup of the claim, which creates its repository, is still to come.
    pub fn means_no_backup(&self, error: &anyhow::Error) -> bool {
        self.repository.is_of_cluster
            && !present(&self.cron_job, "/status/lastSuccessfulTime")
            && search::is_missing(error)
    }

    pub async fn judge(&self, replaces_all: bool) -> Result<Verdict, anyhow::Error> {
        let operations = Operations::of(self.objects, self.claim);
        if let Some(known) = operations.find().await? {
            let operation = known.operation;
            let is_on_track = !known.is_cancelled && operation.progress.failure.is_none();
            match operation.progress.phase {
                Phase::Ended if is_on_track => {
                    operations.remove().await?;
                    if replaces_all {
                        return Ok(Verdict::Keep(KeepReason::Replaced));
                    }
                }
                _ if is_on_track && operation.request.job_uid.is_some() => {
                    return Ok(Verdict::Attach);
                }
                _ => {}
            }
        }

        let claim = self.objects.find(CLAIM, self.claim).await?;
        let claim = claim.context(
            "it does not exist; restore it alone with --size, or delete the CronJob of its backups",
        )?;
        if replaces_all {
            return Ok(Verdict::Restore("--replace asks for it"));
        }
        if let Some(reason) = self.why_lost(&claim).await? {
            return Ok(Verdict::Restore(reason));
        }

        // Just after the restore of a snapshot, the nodes that are gone still count as ready.
        let lost = async {
            loop {
                tokio::time::sleep(NODE_POLL).await;
                if let Some(reason) = self.why_lost(&claim).await? {
                    return Ok(Verdict::Restore(reason));
                }
            }
        };
        let name = self
            .repository
            .job_name("inspect-volume", self.objects.namespace, self.claim);
        let verdict = tokio::select! {
            verdict = lost => verdict,
            verdict = tokio::time::timeout(INSPECTION_TIMEOUT, self.inspect(&name, &claim)) => {
                verdict.context("no pod could read it").flatten().with_context(|| {
                    format!("it is not known whether its data is intact; `{}` restores it anyway", restore_command(self.objects.namespace, self.claim))
                })
            }
        };
        self.repository
            .jobs(self.objects)
            .discard(JOB, &name)
            .await?;
        verdict
    }

    /// What the cluster's objects tell. Fails if the data may only be out of reach.
    pub(crate) async fn why_lost(
        &self,
        claim: &Value,
    ) -> Result<Option<&'static str>, anyhow::Error> {
        let volume = match text(claim, "/status/phase") {
            "Bound" => {
                self.objects
                    .find(VOLUME, text(claim, "/spec/volumeName"))
                    .await?
            }
            _ => None,
        };
        let Some(volume) = volume else {
            return Ok(Some("it has no volume"));
        };
        let Some(holders) = nodes_with_data(&coracle_client::codecs::from_value(&volume)?) else {
            return Ok(None);
        };

        let nodes = fetch(self.objects.client, "/api/v1/nodes", &[]).await?;
        match reach(&holders, list(&nodes, "/items")) {
            Reach::Answers => Ok(None),
            Reach::Removed => Ok(Some("the nodes with its data have left the cluster")),
            Reach::Silent(names) => bail!(
                "its data is on {names}, which may only be switched off. If that board is lost, remove it with \
                 `coracle node remove NAME --destroy-volumes`, and repeat this command"
            ),
        }
    }

    /// Only a pod can tell whether a board with the old name has the old data.
    async fn inspect(&self, name: &str, claim: &Value) -> Result<Verdict, anyhow::Error> {
        // The claim alone comes first, because a new card lacks the direct binds too.
        let mut alone = claim.clone();
        alone.set(["metadata", "annotations", DIRECT_BINDS], "{}");
        let mut word = self.run_inspection(name, &alone).await?;
        let is_project = annotation(claim, DIRECT_BINDS).is_some();
        let record = if self.repository.is_in_system {
            // An editor can change the claim, and must not choose what a pod in `kube-system` mounts.
            recorded(&self.objects.get(NAMESPACE, self.objects.namespace).await?)?
        } else {
            recorded(claim)?
        };
        if word != "lost-volume" && is_project && !record.binds.is_empty() {
            if self.objects.find(NODE, &record.node).await?.is_none() {
                return Ok(match word.as_str() {
                    "no-backup" => Verdict::NoBackup,
                    "empty-volume" => {
                        Verdict::Restore("the node with its direct binds has left the cluster")
                    }
                    _ => Verdict::Unknown,
                });
            }
            let mut with_binds = alone;
            let binds = serde_json::to_string(&record)?;
            with_binds.set(["metadata", "annotations", DIRECT_BINDS], binds);
            word = self.run_inspection(name, &with_binds).await?;
        }

        match word.as_str() {
            "intact" => Ok(Verdict::Keep(KeepReason::Intact)),
            "fork" => Ok(Verdict::Keep(KeepReason::Forked)),
            "no-backup" => Ok(Verdict::NoBackup),
            "new-volume" => Ok(Verdict::Unknown),
            "lost-volume" => Ok(Verdict::Restore(
                "its volume is not the one that was backed up",
            )),
            "empty-volume" => Ok(Verdict::Restore("it has no files any more")),
            other => bail!("job {name} says: {other}"),
        }
    }

    /// Returns the Job's last line.
    async fn run_inspection(&self, name: &str, claim: &Value) -> Result<String, anyhow::Error> {
        let backup = current_job_spec(
            &coracle_client::codecs::from_value(&self.cron_job)?,
            &coracle_client::codecs::from_value(claim)?,
        );
        let mut spec = inspection_job(&backup);
        // In case this command is cut off.
        spec.set("activeDeadlineSeconds", INSPECTION_TIMEOUT.as_secs() + 10);
        spec.set("ttlSecondsAfterFinished", 60);

        // A restore writes nothing to the repository.
        set_variable(&mut spec, "MAY_CREATE", "");

        let objects = self.repository.jobs(self.objects);
        objects.delete(JOB, name).await?;
        let job = self.repository.job(self.objects.namespace, name, spec);
        let output = search::finish(objects, &objects.create(JOB, &job).await?).await?;
        Ok(output.lines().last().unwrap_or_default().to_owned())
    }
}

/// What the nodes say about a volume whose data is on the `holders`.
#[derive(Debug, PartialEq, Eq)]
enum Reach {
    /// A node that answers, but is not ready, still has its card.
    Answers,
    /// These are still members, and may only be switched off.
    Silent(String),
    Removed,
}

fn reach(holders: &[String], nodes: &[Value]) -> Reach {
    let mut silent = Vec::new();
    for node in nodes {
        let name = text(node, "/metadata/name");
        if holders.iter().any(|holder| holder == name) {
            if text(condition(node, "Ready"), "/status") != "Unknown" {
                return Reach::Answers;
            }
            silent.push(name);
        }
    }
    if silent.is_empty() {
        return Reach::Removed;
    }
    Reach::Silent(silent.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_removal_of_its_nodes_gives_a_volume_up() {
        let nodes = [("on", "True"), ("unwell", "False"), ("off", "Unknown")].map(|(name, status)| {
            json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": status}]}})
        });
        for (holders, expected) in [
            ("off on", Reach::Answers),
            ("unwell", Reach::Answers),
            ("off gone", Reach::Silent("off".to_owned())),
            ("gone", Reach::Removed),
        ] {
            let holders: Vec<String> = holders.split(' ').map(str::to_owned).collect();
            assert_eq!(reach(&holders, &nodes), expected);
        }
    }
}
