//! Backups of claims by restic in a Job. Each claim has a repository of its own, so no backup waits for another one's lock.

use super::job::{
    CLAIM, CRON_JOB, IMAGE, JOB, Objects, SECRET, claim_volume, container, job_spec, owned_by,
};
use super::replace::{Filling, NewClaim, replace};
use anyhow::{Context, ensure};
use base64::Engine;
use coracle_object::backup::{
    BACKUP_OF, PAUSE_SECONDS, PAUSE_SECONDS_DEFAULT, PAUSE_SECONDS_MAX, PAUSING_CONTAINER,
    object_name, schedule_name,
};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use serde_json::{Value, json};
use std::path::PathBuf;

/// The first pass sends most of the data while the claim's pods run. Only a person creates a repository: later, one that is
/// missing is a fault. restic would wait a quarter of an hour for a server that is away. Its code 3 means that files
/// have vanished meanwhile.
const DRAFT: &str = r#"[ -z "$MAY_CREATE" ] || timeout 120 restic init || true
timeout 120 restic cat config > /dev/null
restic unlock
restic backup --host coracle --tag draft --no-scan /data || [ $? = 3 ]"#;
const SAVE: &str = "exec restic backup --host coracle --tag consistent --no-scan /data";
const PRUNE: &str = r#"restic forget --quiet --retry-lock 10m --tag draft --unsafe-allow-remove-all
restic forget --quiet --retry-lock 10m --tag consistent --prune "$@"
restic snapshots --compact --latest 1"#;
const LIST: &str = "exec restic snapshots --compact --no-lock --tag consistent";
const RESTORE: &str = r#"restic restore "$1" --no-lock --tag consistent --target / --sparse --verify
sync -f /data"#;

/// Passed on from the environment of the command.
const CREDENTIALS: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_DEFAULT_REGION",
    "RESTIC_REST_USERNAME",
    "RESTIC_REST_PASSWORD",
];
/// A scheduled backup that hangs fails before the next day's.
const DEADLINE_SECONDS: u32 = 23 * 3600;

#[derive(Debug, clap::Args)]
pub struct Place {
    /// Where the backups are: s3:https://HOST/BUCKET/FOLDER (with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the
    /// environment), rest:URL, or a directory of the node. Without it: where the claim's schedule puts them.
    #[arg(long, requires = "password_file")]
    repository: Option<String>,
    /// Its first line encrypts the backups. Keep it outside the cluster too.
    #[arg(long, value_name = "FILE", requires = "repository")]
    password_file: Option<PathBuf>,
    /// Certificates to trust for the repository's server.
    #[arg(long, value_name = "FILE", requires = "repository")]
    ca_file: Option<PathBuf>,
    /// An image with sh and restic 0.17 or later.
    #[arg(long, default_value = IMAGE, requires = "repository")]
    image: String,
}

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    claim: String,
    #[command(flatten)]
    place: Place,
    /// When, as in a CronJob.
    #[arg(long, default_value = "0 3 * * *", requires = "repository")]
    schedule: String,
    /// How many of the newest backups are kept.
    #[arg(long, default_value_t = 3, requires = "repository", value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: u32,
    /// For how many days one is kept.
    #[arg(long, default_value_t = 7, requires = "repository")]
    keep_daily: u32,
    /// For how many weeks one is kept.
    #[arg(long, default_value_t = 4, requires = "repository")]
    keep_weekly: u32,
    /// For how many months one is kept.
    #[arg(long, default_value_t = 6, requires = "repository")]
    keep_monthly: u32,
    /// A backup fails rather than pause the claim's pods for longer.
    #[arg(long, default_value_t = PAUSE_SECONDS_DEFAULT, requires = "repository", value_parser = clap::value_parser!(u64).range(1..=PAUSE_SECONDS_MAX))]
    pause_seconds: u64,
}

#[derive(Debug, clap::Args)]
pub struct SourceArgs {
    claim: String,
    #[command(flatten)]
    place: Place,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "CLAIM")]
    of: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// An ID from `coracle volume backups`.
    #[arg(long, default_value = "latest")]
    snapshot: String,
    /// Replace the claim if it exists. Its workloads are stopped for a moment, and its old volume is kept.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    new: NewClaim,
}

/// What a pod needs to open the repository of one claim.
pub struct Repository {
    image: String,
    /// restic's variables, as the `data` of a Secret.
    secret: Value,
    /// A volume, if it is a directory.
    directory: Option<Value>,
}

impl Repository {
    fn at(
        place: &Place,
        namespace: &str,
        claim: &str,
    ) -> Result<Option<Repository>, anyhow::Error> {
        let Some((base, password_file)) =
            place.repository.as_ref().zip(place.password_file.as_ref())
        else {
            return Ok(None);
        };
        let is_directory = base.starts_with('/');
        ensure!(
            is_directory || base.starts_with("s3:") || base.starts_with("rest:"),
            "--repository must begin with s3:, rest: or /"
        );
        let read = |path: &PathBuf| {
            let text = std::fs::read(path)
                .map_err(anyhow::Error::from)
                .and_then(|bytes| Ok(coracle_object::text::decode(bytes)?));
            text.with_context(|| format!("cannot read {}", path.display()))
        };
        let password = read(password_file)?
            .lines()
            .next()
            .unwrap_or_default()
            .trim()
            .to_owned();
        ensure!(
            !password.is_empty(),
            "the first line of {} is empty",
            password_file.display()
        );
        let location = format!(
            "{}/{namespace}/{claim}",
            if is_directory {
                "/repository"
            } else {
                base.trim_end_matches('/')
            }
        );
        let mut variables = vec![
            ("RESTIC_REPOSITORY", location),
            ("RESTIC_PASSWORD", password),
        ];
        variables.extend(
            CREDENTIALS
                .into_iter()
                .filter(|_| !is_directory)
                .filter_map(|name| Some((name, std::env::var(name).ok()?))),
        );
        if let Some(path) = &place.ca_file {
            variables.extend([
                ("CERTIFICATES", read(path)?),
                ("RESTIC_CACERT", "/cache/ca.pem".to_owned()),
            ]);
        }
        Ok(Some(Repository {
            image: place.image.clone(),
            secret: variables
                .into_iter()
                .map(|(name, value)| {
                    (
                        name,
                        base64::engine::general_purpose::STANDARD.encode(value),
                    )
                })
                .collect(),
            // It must exist: otherwise a disk that is not mounted would fill the card.
            directory: is_directory.then(
                || json!({"name": "repository", "hostPath": {"path": base, "type": "Directory"}}),
            ),
        }))
    }

    async fn of(objects: Objects<'_>, source: &SourceArgs) -> Result<Repository, anyhow::Error> {
        let (own, of) = (
            &*objects.0.namespace,
            source.of.as_ref().unwrap_or(&source.claim),
        );
        let (namespace, claim) = of.split_once('/').unwrap_or((own, of));
        if let Some(repository) = Repository::at(&source.place, namespace, claim)? {
            return Ok(repository);
        }
        ensure!(
            namespace == own,
            "a claim of another namespace needs --repository and --password-file"
        );
        let schedule = schedule_of(objects, claim).await?;
        let pod = schedule.field(["spec", "jobTemplate", "spec", "template", "spec"]);
        Ok(Repository {
            image: text(pod, "/containers/0/image").to_owned(),
            secret: objects
                .get(SECRET, &schedule_name(claim))
                .await?
                .field("data")
                .clone(),
            directory: list(pod, "/volumes")
                .iter()
                .find(|volume| text(volume, "/name") == "repository")
                .cloned(),
        })
    }

    /// The `spec` of a Job with a container for each name, script and arguments.
    fn job_spec(
        &self,
        secret: &str,
        steps: &[(&str, &str, &[String])],
        claim: Option<Value>,
    ) -> Value {
        let containers = steps.iter().map(|(name, script, arguments)| {
            let script = format!("printf %s \"$CERTIFICATES\" > /cache/ca.pem\n{script}");
            let mut container = container(name, &self.image, &script, arguments);
            container.set("envFrom", json!([{"secretRef": {"name": secret}}]));
            // Less memory, for a little more time.
            container.set("env", json!([{"name": "RESTIC_CACHE_DIR", "value": "/cache"}, {"name": "TMPDIR", "value": "/cache"}, {"name": "GOGC", "value": "20"}, {"name": "GOMAXPROCS", "value": "2"}]));
            container
        });
        let volumes: Vec<Value> = [json!({"name": "cache", "emptyDir": {}})]
            .into_iter()
            .chain(self.directory.clone())
            .chain(claim)
            .collect();
        job_spec(containers.collect(), &volumes)
    }

    /// Stores the Secret under the name of its owner.
    pub async fn store(&self, objects: Objects<'_>, owner: &Value) -> Result<(), anyhow::Error> {
        let metadata =
            json!({"name": text(owner, "/metadata/name"), "ownerReferences": owned_by(owner)});
        objects
            .put(SECRET, &json!({"metadata": metadata, "data": self.secret}))
            .await?;
        Ok(())
    }
}

async fn schedule_of(objects: Objects<'_>, claim: &str) -> Result<Value, anyhow::Error> {
    let found = objects.find(CRON_JOB, &schedule_name(claim)).await?;
    let found =
        found.filter(|cron_job| cron_job.field(["metadata", "annotations", BACKUP_OF]) == claim);
    found.with_context(|| {
        format!("claim {claim} has no schedule of backups; give --repository and --password-file")
    })
}

/// Sets the schedule if a repository is given, and makes a backup now.
pub async fn back_up(objects: Objects<'_>, args: &BackupArgs) -> Result<(), anyhow::Error> {
    let (claim, name) = (&args.claim, schedule_name(&args.claim));
    let found = objects.get(CLAIM, claim).await?;
    ensure!(
        text(&found, "/status/phase") == "Bound",
        "claim {claim} has no volume"
    );
    ensure!(
        text(&found, "/spec/accessModes/0") != "ReadWriteOncePod",
        "claim {claim} is ReadWriteOncePod, so a backup's pod cannot read it"
    );
    let repository = Repository::at(&args.place, &objects.0.namespace, claim)?;
    if let Some(repository) = &repository {
        let is_taken = objects.find(CRON_JOB, &name).await?.is_some_and(|known| {
            known.field(["metadata", "annotations", BACKUP_OF]) != claim.as_str()
        }) || objects
            .find(SECRET, &name)
            .await?
            .is_some_and(|known| text(&known, "/metadata/ownerReferences/0/name") != name);
        ensure!(
            !is_taken,
            "a CronJob or a Secret named {name} serves something else"
        );
        let schedule = objects.put(CRON_JOB, &cron_job(args, repository)).await?;
        repository.store(objects, &schedule).await?;
        println!(
            "CronJob {name} makes backups at \"{}\". One is made now.",
            args.schedule
        );
    }
    let schedule = schedule_of(objects, claim).await?;
    let mut spec = schedule.field(["spec", "jobTemplate", "spec"]).clone();
    spec.set("backoffLimit", 0);
    spec.set("activeDeadlineSeconds", Value::Null);
    if let Some(Value::Array(variables)) = spec
        .pointer_mut("/template/spec/initContainers/0/env")
        .filter(|_| repository.is_some())
    {
        variables.push(json!({"name": "MAY_CREATE", "value": "yes"}));
    }
    let metadata =
        json!({"generateName": format!("{name}-"), "ownerReferences": owned_by(&schedule)});
    print!(
        "{}",
        objects
            .finish(
                &objects
                    .create(JOB, &json!({"metadata": metadata, "spec": spec}))
                    .await?
            )
            .await?
    );
    Ok(())
}

fn cron_job(args: &BackupArgs, repository: &Repository) -> Value {
    let name = schedule_name(&args.claim);
    let keep = [
        ("last", args.keep_last),
        ("daily", args.keep_daily),
        ("weekly", args.keep_weekly),
        ("monthly", args.keep_monthly),
    ];
    let keep = keep.map(|(period, count)| format!("--keep-{period}={count}"));
    let steps: [(&str, &str, &[String]); 3] = [
        ("draft", DRAFT, &[]),
        ("save", SAVE, &[]),
        ("prune", PRUNE, &keep),
    ];
    let mut spec =
        repository.job_spec(&name, &steps, Some(claim_volume("data", &args.claim, true)));
    spec.set("backoffLimit", 2);
    spec.set("activeDeadlineSeconds", DEADLINE_SECONDS);
    spec.set(
        ["template", "metadata", "annotations"],
        json!({PAUSING_CONTAINER: "save", PAUSE_SECONDS: args.pause_seconds.to_string()}),
    );
    // It has to run where the claim is in use, also on a cordoned node.
    spec.set(
        ["template", "spec", "tolerations"],
        json!([{"operator": "Exists", "effect": "NoSchedule"}]),
    );
    json!({
        "metadata": {"name": name, "annotations": {BACKUP_OF: args.claim}},
        "spec": {"schedule": args.schedule, "concurrencyPolicy": "Forbid", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": spec}},
    })
}

pub async fn list_backups(objects: Objects<'_>, source: &SourceArgs) -> Result<(), anyhow::Error> {
    let (repository, name) = (
        Repository::of(objects, source).await?,
        object_name("list-backups", &source.claim),
    );
    // The claim takes the pod to the node that has the directory.
    let claim = objects
        .find(CLAIM, &source.claim)
        .await?
        .filter(|claim| repository.directory.is_some() && text(claim, "/status/phase") == "Bound");
    let spec = repository.job_spec(
        &name,
        &[("list", LIST, &[])],
        claim.map(|_| claim_volume("data", &source.claim, true)),
    );
    objects.delete(JOB, &name).await?;
    let job = objects
        .create(JOB, &json!({"metadata": {"name": name}, "spec": spec}))
        .await?;
    repository.store(objects, &job).await?;
    let listed = objects.finish(&job).await;
    objects.delete(JOB, &name).await?;
    print!("{}", listed?);
    Ok(())
}

pub async fn restore(objects: Objects<'_>, args: &RestoreArgs) -> Result<(), anyhow::Error> {
    let is_id =
        !args.snapshot.is_empty() && args.snapshot.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(
        is_id || args.snapshot == "latest",
        "--snapshot must be an ID from `coracle volume backups`"
    );
    let repository = Repository::of(objects, &args.source).await?;
    let job = |name: &str| {
        repository.job_spec(
            name,
            &[("restore", RESTORE, std::slice::from_ref(&args.snapshot))],
            Some(claim_volume("data", name, false)),
        )
    };
    let filling = Filling {
        job: &job,
        repository: Some(&repository),
        may_replace: args.replace,
    };
    replace(objects, &args.source.claim, &args.new, &filling).await
}
