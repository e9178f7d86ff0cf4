//! `coracle volume backup` and `backups`. The Jobs themselves are in `controllers/backups/`.

use super::job::{CLAIM, CRON_JOB, IMAGE, JOB, Objects, POD, SECRET, VOLUME, owned_by};
use super::rest_server;
use anyhow::{Context, bail, ensure};
use base64::Engine;
use coracle_client::{ClientError, ListParams};
use coracle_controllers::backups::{self, current_job_spec, nodes_with_data, set_variable};
use coracle_diagnosis::gather::events;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::claim_backup::{
    BACKUP_OF, PAUSE_SECONDS_DEFAULT, PAUSE_SECONDS_MAX, object_name, schedule_name,
};
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Passed on from the environment of the command.
const CREDENTIALS: [&str; 5] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_DEFAULT_REGION",
    "RESTIC_REST_USERNAME",
    "RESTIC_REST_PASSWORD",
];
/// How often a backup that a person waits for tries for half a minute to get another host's lock.
const LOCK_TRIES: &str = "2";
const MOUNT_POLL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, clap::Args)]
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
    /// The proxy through which the pod reaches the repository's server, such as http://proxy:3128.
    #[arg(long, value_name = "URL", requires = "repository")]
    proxy: Option<String>,
    /// An image with sh, timeout, sync and restic 0.17 or later.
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
    /// How much of the repository each backup reads back and verifies: a size such as 500M, a share such as 5%, or 0.
    #[arg(long, default_value = "32M", value_name = "AMOUNT", requires = "repository", value_parser = parse_read_back)]
    read_back: String,
    /// Go on with the claim's volume, although it is empty or not the one of the earlier backups. Those are kept.
    #[arg(long)]
    accept_volume: bool,
}

fn parse_read_back(amount: &str) -> Result<String, &'static str> {
    let is_within = |number: &str, max: u32| number.parse().is_ok_and(|n: u32| n > 0 && n <= max);
    let share = amount.strip_suffix('%');
    let size = amount.strip_suffix(['K', 'M', 'G', 'T']);

    let is_valid = amount == "0"
        || share.is_some_and(|share| is_within(share, 100))
        || size.is_some_and(|size| is_within(size, 1_000_000));
    is_valid
        .then(|| amount.to_owned())
        .ok_or("expected a size such as 500M, a share such as 5%, or 0")
}

#[derive(Debug, clap::Args)]
pub struct SourceArgs {
    pub(super) claim: String,
    #[command(flatten)]
    pub(super) place: Place,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "CLAIM")]
    pub(super) of: Option<String>,
}

/// What a pod needs to open the repository of one claim.
pub struct Repository {
    pub(super) location: backups::Repository,
    /// restic's variables, as the `data` of a Secret.
    pub(super) secret: Value,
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
        ensure!(
            !is_directory || place.proxy.is_none(),
            "--proxy is for a repository on a server"
        );

        let mut variables = vec![("RESTIC_PASSWORD", read_password(password_file)?)];
        if is_directory {
            let location = format!("/repository/{namespace}/{claim}");
            variables.push(("RESTIC_REPOSITORY", location));
        } else {
            variables.extend(server_variables(base, namespace, claim));
        }
        if let Some(proxy) = &place.proxy {
            variables.extend(["HTTP_PROXY", "HTTPS_PROXY"].map(|name| (name, proxy.clone())));
        }
        if let Some(path) = &place.ca_file {
            variables.push(("CERTIFICATES", read_text(path)?));
            variables.push(("RESTIC_CACERT", "/cache/ca.pem".to_owned()));
        }

        let encode = |value| base64::engine::general_purpose::STANDARD.encode(value);
        Ok(Some(Repository {
            location: backups::Repository {
                image: place.image.clone(),
                directory: is_directory.then(|| base.clone()),
            },
            secret: variables
                .into_iter()
                .map(|(name, value)| (name, encode(value)))
                .collect(),
        }))
    }

    pub(super) async fn of(
        objects: Objects<'_>,
        source: &SourceArgs,
    ) -> Result<Repository, anyhow::Error> {
        let own = &*objects.0.namespace;
        let of = source.of.as_ref().unwrap_or(&source.claim);
        let (namespace, claim) = of.split_once('/').unwrap_or((own, of));
        if let Some(repository) = Repository::at(&source.place, namespace, claim)? {
            return Ok(repository);
        }
        ensure!(
            namespace == own,
            "a claim of another namespace needs --repository and --password-file"
        );

        let schedule = schedule_of(objects, claim).await?;
        let secret = objects.get(SECRET, &schedule_name(claim)).await?;
        Ok(Repository {
            location: backups::Repository::of_job(schedule.field(["spec", "jobTemplate", "spec"])),
            secret: secret.field("data").clone(),
        })
    }

    pub(super) fn restore_job(&self, secret: &str, snapshot: &str, claim: &str) -> Value {
        self.location.restore_job(secret, snapshot, claim)
    }

    /// Runs a Job that needs no claim on the first of the nodes that has the repository's directory, or without any on some node.
    async fn run(
        &self,
        objects: Objects<'_>,
        name: &str,
        mut spec: Value,
        nodes: &[String],
    ) -> Result<String, anyhow::Error> {
        // In case this command is cut off.
        spec.set("ttlSecondsAfterFinished", 60);
        let directory = self.location.directory.as_ref();
        let Some(directory) = directory.filter(|_| !nodes.is_empty()) else {
            let output = self.run_once(objects, name, &spec).await?;
            return output.context("the pod's node does not have the repository's directory");
        };

        for node in nodes {
            spec.set(["template", "spec", "nodeName"], node.as_str());
            if let Some(output) = self.run_once(objects, name, &spec).await? {
                return Ok(output);
            }
        }
        bail!("there is no directory {directory} on {}", nodes.join(", "))
    }

    /// Returns the Job's output, or `None` if its pod cannot mount the directory. Its Secret has its name.
    async fn run_once(
        &self,
        objects: Objects<'_>,
        name: &str,
        spec: &Value,
    ) -> Result<Option<String>, anyhow::Error> {
        objects.delete(JOB, name).await?;
        let job = json!({"metadata": {"name": name}, "spec": spec});
        let job = objects.create(JOB, &job).await?;
        self.store(objects, &job).await?;

        let output = tokio::select! {
            output = objects.finish(&job) => output.map(Some),
            failed = await_failed_mount(objects, &job) => failed.map(|()| None),
        };
        objects.delete(JOB, name).await?;
        output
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

fn read_text(path: &Path) -> Result<String, anyhow::Error> {
    let text = std::fs::read(path)
        .map_err(anyhow::Error::from)
        .and_then(|bytes| Ok(coracle_object::text::decode(bytes)?));
    text.with_context(|| format!("cannot read {}", path.display()))
}

fn read_password(path: &Path) -> Result<String, anyhow::Error> {
    let text = read_text(path)?;
    let password = text.lines().next().unwrap_or_default().trim();
    ensure!(
        !password.is_empty(),
        "the first line of {} is empty",
        path.display()
    );
    Ok(password.to_owned())
}

fn server_variables(base: &str, namespace: &str, claim: &str) -> Vec<(&'static str, String)> {
    let base = base.trim_end_matches('/');
    let nested = format!("{base}/{namespace}/{claim}");
    let mut variables = match rest_server::flat_location(base, namespace, claim) {
        // Other servers of that protocol accept any path, so an earlier release may have made the repository there.
        Some(flat) => vec![("RESTIC_REPOSITORY", flat), ("FORMER_REPOSITORY", nested)],
        None => vec![("RESTIC_REPOSITORY", nested)],
    };

    let credentials = CREDENTIALS.into_iter();
    variables.extend(credentials.filter_map(|name| Some((name, std::env::var(name).ok()?))));
    variables
}

async fn schedule_of(objects: Objects<'_>, claim: &str) -> Result<Value, anyhow::Error> {
    let found = objects.find(CRON_JOB, &schedule_name(claim)).await?;
    let found =
        found.filter(|cron_job| cron_job.field(["metadata", "annotations", BACKUP_OF]) == claim);
    found.with_context(|| {
        format!("claim {claim} has no schedule of backups; give --repository and --password-file")
    })
}

async fn await_failed_mount(objects: Objects<'_>, job: &Value) -> Result<(), anyhow::Error> {
    let uid = text(job, "/metadata/uid");
    let labels = format!("batch.kubernetes.io/controller-uid={uid}");
    loop {
        tokio::time::sleep(MOUNT_POLL).await;
        for pod in objects.list(POD, &labels).await? {
            let uid = text(&pod, "/metadata/uid");
            let selector = format!("involvedObject.uid={uid},reason=FailedMount");
            let failures = events(&objects.0.client, &objects.0.namespace, &selector).await;
            if !failures.is_empty() {
                return Ok(());
            }
        }
    }
}

/// The ready nodes. Both lists are empty for a user who may not read nodes and volumes.
#[derive(Default)]
struct ReadyNodes {
    with_data: Vec<String>,
    others: Vec<String>,
    /// The claim's data is tied to nodes, and none of them is ready.
    is_data_away: bool,
}

impl ReadyNodes {
    async fn of(objects: Objects<'_>, claim: &Value) -> Result<ReadyNodes, anyhow::Error> {
        let reading = async {
            let everything = ListParams::default();
            let (nodes, _) = objects.0.client.list::<Node>(None, &everything).await?;
            let volume = match text(claim, "/spec/volumeName") {
                "" => None,
                name => objects.find(VOLUME, name).await?,
            };
            Ok::<_, ClientError>((nodes, volume))
        };
        let (nodes, volume) = match reading.await {
            Err(error) if error.code() == Some(403) => return Ok(ReadyNodes::default()),
            read => read?,
        };

        let is_ready = |node: &Node| text(condition(&json!(node), "Ready"), "/status") == "True";
        let ready = nodes.into_iter().filter(is_ready);
        let mut others: Vec<String> = ready.filter_map(|node| node.metadata.name).collect();
        let holders = match volume {
            Some(volume) => nodes_with_data(&serde_json::from_value(volume)?),
            None => Some(Vec::new()),
        };

        let is_tied = holders.is_some();
        let mut with_data = holders.unwrap_or_default();
        with_data.retain(|node| others.contains(node));
        others.retain(|node| !with_data.contains(node));
        Ok(ReadyNodes {
            is_data_away: is_tied && with_data.is_empty(),
            with_data,
            others,
        })
    }
}

/// Sets the schedule if a repository is given, and makes a backup now.
pub async fn back_up(objects: Objects<'_>, args: &BackupArgs) -> Result<(), anyhow::Error> {
    let name = &args.claim;
    let claim = objects.get(CLAIM, name).await?;
    ensure!(
        text(&claim, "/status/phase") == "Bound",
        "claim {name} has no volume"
    );
    ensure!(
        text(&claim, "/spec/accessModes/0") != "ReadWriteOncePod",
        "claim {name} is ReadWriteOncePod, so a backup's pod cannot read it"
    );
    let nodes = ReadyNodes::of(objects, &claim).await?;
    ensure!(
        !nodes.is_data_away,
        "no ready node has the data of claim {name}; `coracle status` says why"
    );

    if let Some(repository) = Repository::at(&args.place, &objects.0.namespace, name)? {
        // The backup runs on the first node, so that one must have the directory.
        let first = nodes.with_data.get(..1).unwrap_or(&nodes.others);
        set_schedule(objects, args, &repository, first).await?;
    }

    let schedule = schedule_of(objects, name).await?;
    let metadata = json!({"generateName": format!("{}-", schedule_name(name)), "ownerReferences": owned_by(&schedule)});
    let mut spec = current_job_spec(
        &serde_json::from_value(schedule)?,
        &serde_json::from_value(claim)?,
    );
    spec.set("backoffLimit", 0);
    spec.set("activeDeadlineSeconds", Value::Null);
    set_variable(&mut spec, "LOCK_TRIES", LOCK_TRIES);
    if args.accept_volume {
        set_variable(&mut spec, "ACCEPT_VOLUME", "yes");
    }

    let job = json!({"metadata": metadata, "spec": spec});
    let job = objects.create(JOB, &job).await?;
    print!("{}", objects.finish(&job).await?);
    Ok(())
}

/// Changes nothing unless the repository opens: the schedule's Secret may be the only record of the right password.
async fn set_schedule(
    objects: Objects<'_>,
    args: &BackupArgs,
    repository: &Repository,
    nodes: &[String],
) -> Result<(), anyhow::Error> {
    let name = schedule_name(&args.claim);
    let old = objects.find(CRON_JOB, &name).await?;
    let old_secret = objects.find(SECRET, &name).await?;
    let is_taken = old.as_ref().is_some_and(|old| {
        old.field(["metadata", "annotations", BACKUP_OF]) != args.claim.as_str()
    }) || old_secret
        .is_some_and(|old| text(&old, "/metadata/ownerReferences/0/name") != name);
    ensure!(
        !is_taken,
        "a CronJob or a Secret named {name} serves something else"
    );

    let trial = object_name("open-backups", &args.claim);
    let spec = repository.location.create_job(&trial);
    let opened = repository.run(objects, &trial, spec, nodes).await;
    opened.context("the schedule was not changed")?;

    // Running Jobs would mix two repositories, and failed ones tell of the earlier settings.
    if let Some(old) = old {
        for job in objects.list(JOB, "").await? {
            if text(&job, "/metadata/ownerReferences/0/uid") == text(&old, "/metadata/uid")
                && text(condition(&job, "Complete"), "/status") != "True"
            {
                objects.delete(JOB, text(&job, "/metadata/name")).await?;
            }
        }
    }

    let schedule = objects.put(CRON_JOB, &cron_job(args, repository)).await?;
    repository.store(objects, &schedule).await?;
    println!(
        "CronJob {name} makes backups at \"{}\". One is made now.",
        args.schedule
    );
    Ok(())
}

fn cron_job(args: &BackupArgs, repository: &Repository) -> Value {
    let keep = [
        ("last", args.keep_last),
        ("daily", args.keep_daily),
        ("weekly", args.keep_weekly),
        ("monthly", args.keep_monthly),
    ];
    let keep = keep.map(|(period, count)| format!("--keep-{period}={count}"));
    let location = &repository.location;
    let mut spec = location.backup_job(&args.claim, &keep, args.pause_seconds);
    set_variable(&mut spec, "READ_BACK", &args.read_back);

    json!({
        "metadata": {"name": schedule_name(&args.claim), "annotations": {BACKUP_OF: args.claim}},
        "spec": {"schedule": args.schedule, "concurrencyPolicy": "Forbid", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": spec}},
    })
}

pub async fn list_backups(objects: Objects<'_>, source: &SourceArgs) -> Result<(), anyhow::Error> {
    let repository = Repository::of(objects, source).await?;
    let claim = objects.find(CLAIM, &source.claim).await?;
    // Mounting the claim would also find a node with the directory, but hangs if the volume is lost.
    let nodes = ReadyNodes::of(objects, &claim.unwrap_or_default()).await?;
    let nodes = [nodes.with_data, nodes.others].concat();

    let name = object_name("list-backups", &source.claim);
    let spec = repository.location.list_job(&name);
    print!("{}", repository.run(objects, &name, spec, &nodes).await?);
    Ok(())
}
