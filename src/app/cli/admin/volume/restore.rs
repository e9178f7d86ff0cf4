//! `coracle volume restore`, of one claim or of all that have a schedule of backups.

use super::backup::{Place, Repository, SourceArgs};
use super::job::{CLAIM, CRON_JOB, JOB, Objects, VOLUME};
use super::progress::{Operations, Outcome, watch};
use super::replace::{NewClaim, Order, Start, await_end, start};
use super::schedule::{self, JOB_SPEC};
use super::search::{self, Extent, Found, ReadyNodes};
use crate::admin::compose::backups::recorded;
use crate::admin::compose::restore::{Restore, binds_with_files};
use crate::admin::confirm;
use anyhow::{Context, bail, ensure};
use coracle_backups::chain::{Chain, Summary};
use coracle_backups::forks;
use coracle_client::object_path;
use coracle_controllers::backups::{
    CLUSTER, current_job_spec, inspection_job, nodes_with_data, set_variable, variable,
};
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::connect::Session;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::claim_backup::{BACKUP_OF, object_name, schedule_name};
use coracle_records::compose_binds::DIRECT_BINDS;
use coracle_records::replacement::{Phase, temporary_name};
use futures::StreamExt;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

const LATEST: &str = "latest";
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
    /// --replace, also the intact ones, and those whose node is only switched off.
    #[arg(long, conflicts_with_all = ["claim", "repository", "password_file", "ca_file", "proxy", "image", "of", "snapshot", "size"])]
    all: bool,
    #[command(flatten)]
    place: Place,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "CLAIM")]
    of: Option<String>,
    /// An ID from `coracle volume backups`.
    #[arg(long, default_value = LATEST)]
    snapshot: String,
    /// Replace the claim if it exists. Its workloads are stopped for a moment, and its old volume is kept.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    new: NewClaim,
}

/// Where a claim's backups are.
struct Origin {
    repository: Repository,
    /// `None`: the backups cannot be listed, and the user has named one.
    found: Option<Found>,
    snapshot: String,
    /// That of the claim that was backed up.
    class: Option<String>,
    /// The claim has lost its schedule, and these are its own backups.
    resumes_schedule: bool,
}

impl RestoreArgs {
    async fn origin(&self, objects: Objects<'_>, claim: &str) -> Result<Origin, anyhow::Error> {
        let source = SourceArgs {
            claim: claim.to_owned(),
            place: self.place.clone(),
            of: self.of.clone(),
        };
        let repository = Repository::of(objects, &source).await?;

        let own_prefix = format!("{}/", objects.0.namespace);
        let of = self.of.as_deref().unwrap_or(claim);
        let is_own = of.strip_prefix(&own_prefix).unwrap_or(of) == claim;
        let schedule = objects.find(CRON_JOB, &schedule_name(claim)).await?;
        let resumes_schedule = is_own && schedule.is_none();

        let old = objects.find(CLAIM, claim).await?.unwrap_or_default();
        let nodes = ReadyNodes::of(objects, &old).await?.all();
        let needs_search = resumes_schedule || repository.location.directory.is_some();
        let named = Some(self.snapshot.as_str()).filter(|snapshot| *snapshot != LATEST);
        let found = match repository
            .search(objects, claim, &nodes, Extent::AllNodes)
            .await
        {
            Err(_) if !needs_search && self.snapshot != LATEST => None,
            found => Some(found?.choose(named)?),
        };

        let snapshot = match found.as_ref().filter(|_| self.snapshot == LATEST) {
            Some(found) => latest(objects, &found.chain, schedule.as_ref()).await?,
            None => self.snapshot.clone(),
        };

        let newest = found
            .as_ref()
            .and_then(|found| found.chain.newest_numbered());
        let mut class = newest.and_then(|backup| backup.class.clone());
        // Earlier releases have not recorded it.
        let (namespace, name) = of.split_once('/').unwrap_or((&objects.0.namespace, of));
        if class.is_none() && namespace == objects.0.namespace {
            let original = objects.find(CLAIM, name).await?.unwrap_or_default();
            let own = text(&original, "/spec/storageClassName");
            class = (!own.is_empty()).then(|| own.to_owned());
        }
        Ok(Origin {
            repository,
            found,
            snapshot,
            class,
            resumes_schedule,
        })
    }

    fn order<'a>(&'a self, claim: &'a str, origin: &'a Origin) -> Order<'a> {
        let name = temporary_name(claim);
        let mut job = origin
            .repository
            .restore_job(&name, &origin.snapshot, &name);
        set_variable(&mut job, "RESTIC_PROGRESS_FPS", "0.1");
        let backup = origin
            .found
            .as_ref()
            .and_then(|found| found.chain.find(&origin.snapshot));
        if let Some(summary) = backup.and_then(|backup| backup.summary) {
            set_variable(&mut job, "NEEDED_SIZE", &needed_size(summary));
        }

        Order {
            claim,
            new: &self.new,
            former_class: origin.class.as_deref(),
            job,
            repository: Some(&origin.repository),
            nodes: origin
                .found
                .as_ref()
                .map(|found| found.nodes.clone())
                .unwrap_or_default(),
            content: format!(
                "{} of {}",
                self.snapshot,
                self.of.as_deref().unwrap_or(claim)
            ),
            may_replace: self.replace || self.all,
        }
    }
}

async fn latest(
    objects: Objects<'_>,
    chain: &Chain,
    schedule: Option<&Value>,
) -> Result<String, anyhow::Error> {
    let scheduled = schedule.and_then(|schedule| variable(schedule.field(JOB_SPEC), CLUSTER));
    let cluster = match scheduled {
        Some(tag) => Some(tag.to_owned()),
        None => schedule::cluster_tag(objects).await?,
    };

    let backup = forks::latest(chain, cluster.as_deref(), scheduled.is_some())?;
    if chain.newest() != Some(backup) {
        println!("The newest backup is empty, so an earlier one is restored.");
    }
    Ok(backup.short_id().to_owned())
}

/// restic fills a part of each hole in a sparse file, so only the files' full length is sure to fit. ext4 needs some more.
fn needed_size(Summary { files, bytes }: Summary) -> String {
    let needed = bytes
        .saturating_add(bytes / 8)
        .saturating_add(files.saturating_mul(16 * 1024));
    format!("{}Mi", (needed >> 20) + 16)
}

pub async fn restore(
    objects: Objects<'_>,
    args: &RestoreArgs,
    data_dir: &Path,
) -> Result<(), anyhow::Error> {
    let Some(claim) = args.claim.as_ref().filter(|_| !args.all) else {
        return restore_all(objects.0, args, data_dir).await;
    };

    let is_id =
        !args.snapshot.is_empty() && args.snapshot.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(
        is_id || args.snapshot == LATEST,
        "--snapshot must be an ID from `coracle volume backups`"
    );
    let origin = args.origin(objects, claim).await?;
    let project = if args.replace {
        Restore::begin(objects, claim, data_dir).await?
    } else {
        None
    };
    let restored = restore_claim(objects, args, claim, &origin).await;
    match project {
        Some(project) => restored.and(project.end(data_dir).await),
        None => restored,
    }
}

async fn restore_claim(
    objects: Objects<'_>,
    args: &RestoreArgs,
    claim: &str,
    origin: &Origin,
) -> Result<(), anyhow::Error> {
    let started = start(objects, &args.order(claim, origin)).await?;

    // The schedule comes before the wait, in which this command may be cut off.
    let resumed = match origin.found.as_ref().filter(|_| origin.resumes_schedule) {
        Some(found) => schedule::resume(objects, claim, &origin.repository, found).await,
        None => Ok(()),
    };
    await_end(objects, claim, started).await?;
    resumed.context("the claim is restored, but its schedule of backups is not")?;

    let restored = objects.get(CLAIM, claim).await?;
    println!("{}", schedule::describe(objects, &restored).await?);
    Ok(())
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
    /// It is not the volume that was backed up, but has files.
    Unknown,
    /// An earlier command has ordered its new volume.
    Attach,
}

/// What is left to do for a claim that was judged.
enum Step {
    Skip(Start),
    Restore {
        origin: Box<Origin>,
        reason: &'static str,
        has_files: bool,
    },
}

async fn restore_all(
    session: &Session,
    args: &RestoreArgs,
    data_dir: &Path,
) -> Result<(), anyhow::Error> {
    let scheduled = scheduled_claims(session).await?;
    ensure!(!scheduled.is_empty(), "no claim has a schedule of backups");
    eprintln!("Looking at the volumes of {} claims.", scheduled.len());

    // All are judged first, so that a workload with several claims stays stopped until it has them all.
    let steps: Vec<_> = futures::stream::iter(&scheduled)
        .map(|one| one.plan(args))
        .buffered(INSPECTIONS_MAX)
        .collect()
        .await;

    let mut running = Vec::new();
    let mut failures = Vec::new();
    let mut kept = 0;
    let mut projects = Vec::new();
    for (one, mut step) in scheduled.iter().zip(steps) {
        if let Ok(Step::Restore {
            reason, has_files, ..
        }) = step
        {
            match one.ask_for_consent(args, has_files, data_dir).await {
                Ok(()) => println!("{}: Restoring, because {reason}.", one.name()),
                Err(error) => step = Err(error),
            }
        }
        if matches!(step, Ok(Step::Restore { .. } | Step::Skip(Start::Running))) {
            match Restore::begin(one.objects(), &one.claim, data_dir).await {
                Ok(project) => projects.extend(project.map(|project| (one, project))),
                Err(error) => step = Err(error),
            }
        }
        match one.begin(step, args).await {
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

    for (one, project) in projects {
        failures.extend(project.end(data_dir).await.err().map(|error| (one, error)));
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

    async fn plan(&self, args: &RestoreArgs) -> Result<Step, anyhow::Error> {
        let (reason, has_files) = match self.judge(args.replace).await? {
            Verdict::Attach => return Ok(Step::Skip(Start::Running)),
            Verdict::Keep(reason) => {
                println!("{}: Left as it is, because {reason}.", self.name());
                return Ok(Step::Skip(Start::Done));
            }
            Verdict::Restore(reason) => (reason, false),
            Verdict::Unknown => ("its volume is not the one that was backed up", true),
        };
        Ok(Step::Restore {
            origin: Box::new(args.origin(self.objects(), &self.claim).await?),
            reason,
            has_files,
        })
    }

    /// It restores this claim alone, whereas `--all --replace` would also replace the intact ones.
    fn command(&self) -> String {
        format!(
            "`coracle volume restore {} -n {} --replace`",
            self.claim, self.session.namespace
        )
    }

    /// Files that are there may be newer than the backup.
    async fn ask_for_consent(
        &self,
        args: &RestoreArgs,
        has_files: bool,
        data_dir: &Path,
    ) -> Result<(), anyhow::Error> {
        if args.replace {
            return Ok(());
        }

        let binds = binds_with_files(self.objects(), &self.claim, data_dir).await?;
        let places = if !binds.is_empty() {
            binds.join(", ")
        } else if has_files {
            "its present volume".to_owned()
        } else {
            return Ok(());
        };
        let warning = format!(
            "Claim {} has lost the volume that was backed up, but the files in {places} may be newer than the backup that would replace them.",
            self.name()
        );
        confirm::ask(&warning, &self.command())
    }

    async fn begin(
        &self,
        step: Result<Step, anyhow::Error>,
        args: &RestoreArgs,
    ) -> Result<Start, anyhow::Error> {
        match step? {
            Step::Skip(state) => Ok(state),
            Step::Restore { origin, .. } => {
                start(self.objects(), &args.order(&self.claim, &origin)).await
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
                verdict.context("no pod could read it").flatten().with_context(|| {
                    format!("it is not known whether its data is intact; {} restores it anyway", self.command())
                })
            }
        };
        self.objects().discard(JOB, &name).await?;
        verdict
    }

    /// What the cluster's objects tell. Fails if the data may only be out of reach.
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
        let Some(holders) = nodes_with_data(&coracle_client::codecs::from_value(&volume)?) else {
            return Ok(None);
        };

        let nodes = fetch(&self.session.client, "/api/v1/nodes", &[]).await?;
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
        if word != "lost-volume" && !recorded(claim)?.binds.is_empty() {
            word = self.run_inspection(name, claim).await?;
        }

        match word.as_str() {
            "intact" => Ok(Verdict::Keep("its volume is intact")),
            "fork" => Ok(Verdict::Keep(
                "its volume is intact, but its backups have forked: the newest comes from another volume or cluster",
            )),
            "no-backup" => Ok(Verdict::Keep("it has no backup with files")),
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
            false,
        );
        let mut spec = inspection_job(&backup);
        // In case this command is cut off.
        spec.set("activeDeadlineSeconds", INSPECTION_TIMEOUT.as_secs() + 10);
        spec.set("ttlSecondsAfterFinished", 60);

        let objects = self.objects();
        objects.delete(JOB, name).await?;
        let job = json!({"metadata": {"name": name}, "spec": spec});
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
