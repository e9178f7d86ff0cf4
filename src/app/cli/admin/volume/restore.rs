//! `coracle volume restore`, of one claim or of all that have a schedule of backups.

use super::backup::{Place, Repository, SourceArgs};
use super::job::{CLAIM, JOB, Objects, VOLUME};
use super::progress::{Operations, Outcome, watch};
use super::replace::{NewClaim, Order, Start, replace, start};
use anyhow::{Context, bail, ensure};
use coracle_client::object_path;
use coracle_controllers::backups::{current_job_spec, inspection_job, nodes_with_data};
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::connect::Session;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::claim_backup::{BACKUP_OF, object_name};
use coracle_records::replacement::{Phase, temporary_name};
use futures::StreamExt;
use serde_json::{Value, json};
use std::time::Duration;

/// For a pod to pull the image, mount the claim and read the repository.
const INSPECTION_TIMEOUT: Duration = Duration::from_mins(5);
const NODE_POLL: Duration = Duration::from_secs(2);
/// Each runs restic, and boards have little memory.
const INSPECTIONS_MAX: usize = 3;

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    #[arg(required_unless_present = "all")]
    claim: Option<String>,
    /// Restore each claim that has a schedule of backups and has lost its data: in all namespaces, or in that of -n. With
    /// --replace, also the intact ones.
    #[arg(long, conflicts_with_all = ["claim", "repository", "of", "snapshot", "size"])]
    all: bool,
    #[command(flatten)]
    place: Place,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "CLAIM")]
    of: Option<String>,
    /// An ID from `coracle volume backups`.
    #[arg(long, default_value = "latest")]
    snapshot: String,
    /// Replace the claim if it exists. Its workloads are stopped for a moment, and its old volume is kept.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    new: NewClaim,
}

impl RestoreArgs {
    async fn repository(
        &self,
        objects: Objects<'_>,
        claim: &str,
    ) -> Result<Repository, anyhow::Error> {
        let source = SourceArgs {
            claim: claim.to_owned(),
            place: self.place.clone(),
            of: self.of.clone(),
        };
        Repository::of(objects, &source).await
    }

    fn order<'a>(&'a self, claim: &'a str, repository: &'a Repository) -> Order<'a> {
        let name = temporary_name(claim);
        let mut job = repository.restore_job(&name, &self.snapshot, &name);
        if let Some(Value::Array(variables)) = job.pointer_mut("/template/spec/containers/0/env") {
            variables.push(json!({"name": "RESTIC_PROGRESS_FPS", "value": "0.1"}));
        }

        Order {
            claim,
            new: &self.new,
            job,
            repository: Some(repository),
            content: format!(
                "{} of {}",
                self.snapshot,
                self.of.as_deref().unwrap_or(claim)
            ),
            may_replace: self.replace || self.all,
        }
    }
}

pub async fn restore(objects: Objects<'_>, args: &RestoreArgs) -> Result<(), anyhow::Error> {
    let Some(claim) = args.claim.as_ref().filter(|_| !args.all) else {
        return restore_all(objects.0, args).await;
    };

    let is_id =
        !args.snapshot.is_empty() && args.snapshot.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(
        is_id || args.snapshot == "latest",
        "--snapshot must be an ID from `coracle volume backups`"
    );
    let repository = args.repository(objects, claim).await?;
    replace(objects, &args.order(claim, &repository)).await
}

/// A claim with a schedule of backups.
struct Scheduled {
    /// For the claim's namespace.
    session: Session,
    claim: String,
    cron_job: Value,
}

enum Verdict {
    Keep(&'static str),
    Restore(&'static str),
    /// An earlier command has ordered its new volume.
    Attach,
}

async fn restore_all(session: &Session, args: &RestoreArgs) -> Result<(), anyhow::Error> {
    let scheduled = scheduled_claims(session).await?;
    ensure!(!scheduled.is_empty(), "no claim has a schedule of backups");
    eprintln!("Looking at the volumes of {} claims.", scheduled.len());

    // All are judged first, so that a workload with several claims stays stopped until it has them all.
    let verdicts: Vec<_> = futures::stream::iter(&scheduled)
        .map(|one| one.judge(args.replace))
        .buffered(INSPECTIONS_MAX)
        .collect()
        .await;

    let mut running = Vec::new();
    let mut failures = Vec::new();
    let mut kept = 0;
    for (one, verdict) in scheduled.iter().zip(verdicts) {
        match one.begin(verdict, args).await {
            Ok(Start::Running) => running.push(one),
            Ok(Start::Done) => kept += 1,
            Err(error) => failures.push((one, error)),
        }
    }

    let mut restored = 0;
    if !running.is_empty() {
        let claims: Vec<_> = running
            .iter()
            .map(|one| (one.objects(), one.claim.as_str()))
            .collect();
        for (one, outcome) in running.iter().zip(watch(&claims, true).await) {
            match outcome {
                Outcome::Replaced => restored += 1,
                Outcome::Failed(error) => failures.push((one, error)),
            }
        }
    }

    println!(
        "{restored} restored, {kept} left as they are, {} failed.",
        failures.len()
    );
    let lines: Vec<String> = failures
        .iter()
        .map(|(one, error)| format!("{}: {error:#}", one.name()))
        .collect();
    ensure!(
        lines.is_empty(),
        "these claims were not restored:\n{}",
        lines.join("\n")
    );
    Ok(())
}

async fn scheduled_claims(session: &Session) -> Result<Vec<Scheduled>, anyhow::Error> {
    let namespace = session.namespace_explicit.then_some(&*session.namespace);
    let path = object_path("batch", "v1", "cronjobs", namespace, None, None);
    let cron_jobs = fetch(&session.client, &path, &[]).await?;

    let scheduled = list(&cron_jobs, "/items").iter().filter_map(|cron_job| {
        let claim = cron_job.field(["metadata", "annotations", BACKUP_OF]);
        Some(Scheduled {
            claim: claim.as_str()?.to_owned(),
            session: Session {
                client: session.client.clone(),
                namespace: text(cron_job, "/metadata/namespace").to_owned(),
                namespace_explicit: true,
                certificate_authority: None,
            },
            cron_job: cron_job.clone(),
        })
    });
    Ok(scheduled.collect())
}

impl Scheduled {
    fn objects(&self) -> Objects<'_> {
        Objects(&self.session)
    }

    fn name(&self) -> String {
        format!("{}/{}", self.session.namespace, self.claim)
    }

    async fn begin(
        &self,
        verdict: Result<Verdict, anyhow::Error>,
        args: &RestoreArgs,
    ) -> Result<Start, anyhow::Error> {
        match verdict? {
            Verdict::Attach => Ok(Start::Running),
            Verdict::Keep(reason) => {
                println!("{}: Left as it is, because {reason}.", self.name());
                Ok(Start::Done)
            }
            Verdict::Restore(reason) => {
                println!("{}: Restoring, because {reason}.", self.name());
                let repository = args.repository(self.objects(), &self.claim).await?;
                start(self.objects(), &args.order(&self.claim, &repository)).await
            }
        }
    }

    async fn judge(&self, replaces_all: bool) -> Result<Verdict, anyhow::Error> {
        let operations = Operations::of(self.objects(), &self.claim);
        if let Some(known) = operations.find().await? {
            let operation = known.operation;
            let is_on_track = !known.is_cancelled && operation.progress.failure.is_none();
            match operation.progress.phase {
                Phase::Ended if is_on_track => {
                    operations.remove().await?;
                    if replaces_all {
                        return Ok(Verdict::Keep("it has got its new volume already"));
                    }
                }
                _ if is_on_track && operation.request.job_uid.is_some() => {
                    return Ok(Verdict::Attach);
                }
                _ => {}
            }
        }

        let claim = self.objects().find(CLAIM, &self.claim).await?;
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
        let name = object_name("inspect-volume", &self.claim);
        let verdict = tokio::select! {
            verdict = lost => verdict,
            verdict = tokio::time::timeout(INSPECTION_TIMEOUT, self.inspect(&name, &claim)) => {
                verdict.context("no pod could read it").flatten()
            }
        };
        self.objects().discard(JOB, &name).await?;
        verdict.context("it is not known whether its data is intact; --replace restores it anyway")
    }

    /// What the cluster's objects tell.
    async fn why_lost(&self, claim: &Value) -> Result<Option<&'static str>, anyhow::Error> {
        let volume = match text(claim, "/status/phase") {
            "Bound" => {
                self.objects()
                    .find(VOLUME, text(claim, "/spec/volumeName"))
                    .await?
            }
            _ => None,
        };
        let Some(volume) = volume else {
            return Ok(Some("it has no volume"));
        };
        let Some(holders) = nodes_with_data(&serde_json::from_value(volume)?) else {
            return Ok(None);
        };

        let nodes = fetch(&self.session.client, "/api/v1/nodes", &[]).await?;
        // A node that answers, but is not ready, still has its card.
        let is_there = list(&nodes, "/items").iter().any(|node| {
            holders
                .iter()
                .any(|name| name == text(node, "/metadata/name"))
                && text(condition(node, "Ready"), "/status") != "Unknown"
        });
        Ok((!is_there).then_some("no node that answers has its data"))
    }

    /// Only a pod can tell whether a board with the old name has the old data.
    async fn inspect(&self, name: &str, claim: &Value) -> Result<Verdict, anyhow::Error> {
        let backup = current_job_spec(
            &serde_json::from_value(self.cron_job.clone())?,
            &serde_json::from_value(claim.clone())?,
        );
        let mut spec = inspection_job(&backup);
        // In case this command is cut off.
        spec.set("activeDeadlineSeconds", INSPECTION_TIMEOUT.as_secs() + 10);
        spec.set("ttlSecondsAfterFinished", 60);

        let objects = self.objects();
        objects.delete(JOB, name).await?;
        let job = json!({"metadata": {"name": name}, "spec": spec});
        let output = objects.finish(&objects.create(JOB, &job).await?).await?;

        match output.lines().last().unwrap_or_default() {
            "intact" => Ok(Verdict::Keep("its volume is intact")),
            "no-backup" => Ok(Verdict::Keep("it has no backup with files")),
            "new-volume" => Ok(Verdict::Restore(
                "its volume is not the one that was backed up",
            )),
            "empty-volume" => Ok(Verdict::Restore("it has no files any more")),
            _ => bail!("job {name} says: {}", output.trim()),
        }
    }
}
