//! `coracle volume backup` and `backups`. The Jobs are in `controllers/backups/`, and their steps in `backups`.

use super::job::{CLAIM, IMAGE, JOB, Objects, SECRET, owned_by};
use super::rest_server;
use super::schedule::{self, schedule_of};
use super::search::{self, Extent, Miss, ReadyNodes};
use crate::admin::compose::backups::{print_coverage, project_of};
use anyhow::{Context, bail, ensure};
use base64::Engine;
use coracle_backups::chain::Backup;
use coracle_client::ClientError;
use coracle_controllers::backups::{self, Settings, current_job_spec, set_variable};
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::claim_backup::{
    BACKUP_WAITS, PAUSE_SECONDS_DEFAULT, PAUSE_SECONDS_MAX, Wait, schedule_name,
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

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
/// The last, daily, weekly and monthly backups that are kept.
const KEEP_DEFAULT: [u32; 4] = [3, 7, 4, 6];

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
    #[arg(long, default_value = Settings::SCHEDULE_DEFAULT, requires = "repository")]
    schedule: String,
    /// How many of the newest backups are kept.
    #[arg(long, default_value_t = KEEP_DEFAULT[0], requires = "repository", value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: u32,
    /// For how many days one is kept.
    #[arg(long, default_value_t = KEEP_DEFAULT[1], requires = "repository")]
    keep_daily: u32,
    /// For how many weeks one is kept.
    #[arg(long, default_value_t = KEEP_DEFAULT[2], requires = "repository")]
    keep_weekly: u32,
    /// For how many months one is kept.
    #[arg(long, default_value_t = KEEP_DEFAULT[3], requires = "repository")]
    keep_monthly: u32,
    /// A backup fails rather than pause the claim's pods for longer.
    #[arg(long, default_value_t = PAUSE_SECONDS_DEFAULT, requires = "repository", value_parser = clap::value_parser!(u64).range(1..=PAUSE_SECONDS_MAX))]
    pause_seconds: u64,
    /// How much of the repository each backup reads back and verifies: a size such as 500M, a share such as 5%, or 0.
    #[arg(long, default_value = Settings::READ_BACK_DEFAULT, value_name = "AMOUNT", requires = "repository", value_parser = parse_read_back)]
    read_back: String,
    /// Go on with the claim's volume, although it is empty, or the earlier backups come from another volume or cluster. Those are kept.
    #[arg(long)]
    accept_volume: bool,
}

impl BackupArgs {
    fn settings(&self) -> Settings {
        Settings {
            schedule: self.schedule.clone(),
            time_zone: None,
            keep: keep_rules([
                self.keep_last,
                self.keep_daily,
                self.keep_weekly,
                self.keep_monthly,
            ]),
            pause_seconds: self.pause_seconds,
            read_back: self.read_back.clone(),
        }
    }
}

pub fn default_settings() -> Settings {
    Settings {
        schedule: Settings::SCHEDULE_DEFAULT.to_owned(),
        time_zone: None,
        keep: keep_rules(KEEP_DEFAULT),
        pause_seconds: PAUSE_SECONDS_DEFAULT,
        read_back: Settings::READ_BACK_DEFAULT.to_owned(),
    }
}

fn keep_rules(counts: [u32; 4]) -> Vec<String> {
    let periods = ["last", "daily", "weekly", "monthly"].into_iter();
    periods
        .zip(counts)
        .map(|(period, count)| format!("{period}={count}"))
        .collect()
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

        Repository::of_schedule(objects, claim).await
    }

    async fn of_schedule(objects: Objects<'_>, claim: &str) -> Result<Repository, anyhow::Error> {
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
        schedule::set(objects, name, &args.settings(), &repository, &nodes).await?;
    }

    if let Some(project) = project_of(objects, &claim).await? {
        print_coverage(&project, &claim).await?;
    }

    // Just after a snapshot was restored, the leader may update the schedule late, and then deletes the outdated Job.
    let mut result = run_backup(objects, args, &claim, &nodes).await;
    if let Err(error) = &result
        && error
            .downcast_ref::<ClientError>()
            .is_some_and(ClientError::is_not_found)
    {
        let claim = objects.get(CLAIM, name).await?;
        result = run_backup(objects, args, &claim, &nodes).await;
    }
    let miss = match result {
        Err(error) if error.is::<Miss>() => error,
        result => return result,
    };

    // The disk or the claim has moved. A claim that no pod uses can be read on any node with a copy.
    let repository = Repository::of_schedule(objects, name).await?;
    let found = repository
        .search(objects, name, &nodes.all(), Extent::FirstNode)
        .await?;
    let Some(node) = found.nodes.first() else {
        return Err(miss);
    };
    let result = if schedule::prefer_node(objects, name, node).await? {
        run_backup(objects, args, &claim, &nodes).await
    } else {
        Err(miss)
    };
    match result {
        Err(error) if error.is::<Miss>() => bail!(
            "{error}\nThe repository is on node {node}, but a backup runs where the claim is in use. Move the claim's pods or the disk, or use a repository that all nodes reach."
        ),
        result => result,
    }
}

async fn run_backup(
    objects: Objects<'_>,
    args: &BackupArgs,
    claim: &Value,
    nodes: &ReadyNodes,
) -> Result<(), anyhow::Error> {
    let name = &args.claim;
    let schedule = schedule::when_current(objects, claim).await?;
    let wait = schedule.field(["metadata", "annotations", BACKUP_WAITS]);
    ensure!(
        args.accept_volume || wait != Wait::Inherited.name(),
        "another cluster may still write to the repository of claim {name}; if none does, take it over with --accept-volume"
    );

    let metadata = json!({"generateName": format!("{}-", schedule_name(name)), "ownerReferences": owned_by(&schedule)});
    let mut spec = current_job_spec(
        &coracle_client::codecs::from_value(&schedule)?,
        &coracle_client::codecs::from_value(claim)?,
        nodes.run_steps(),
    );
    spec.set("backoffLimit", 0);
    spec.set("activeDeadlineSeconds", Value::Null);
    set_variable(&mut spec, "LOCK_TRIES", LOCK_TRIES);
    if args.accept_volume {
        set_variable(&mut spec, "ACCEPT_VOLUME", "yes");
    }

    let job = json!({"metadata": metadata, "spec": spec});
    let job = objects.create(JOB, &job).await?;
    let (output, lacks_bind) = tokio::select! {
        output = search::finish(objects, &job) => (output, false),
        message = search::await_missing_bind(objects, &job) => {
            (Err(anyhow::anyhow!("a direct bind is missing; is its disk mounted? {}", message?)), true)
        }
    };
    let miss = output.as_ref().err().and_then(anyhow::Error::downcast_ref);
    if lacks_bind || matches!(miss, Some(Miss::NoDirectory { .. })) {
        // It would wait for the directory and hold the schedule. As a failed Job, it shows in `coracle status`.
        let deadline = json!({"spec": {"activeDeadlineSeconds": 1}});
        objects
            .patch(JOB, text(&job, "/metadata/name"), &deadline)
            .await?;
    }
    print!("{}", output?);
    Ok(())
}

pub async fn list_backups(
    objects: Objects<'_>,
    source: &SourceArgs,
    output: OutputArgs,
) -> Result<(), anyhow::Error> {
    let repository = Repository::of(objects, source).await?;
    let claim = objects.find(CLAIM, &source.claim).await?;
    let nodes = ReadyNodes::of(objects, &claim.unwrap_or_default()).await?;

    let found = repository
        .search(objects, &source.claim, &nodes.all(), Extent::FirstNode)
        .await?;
    if let Some(node) = found.nodes.first() {
        eprintln!("The repository is on node {node}.");
    }
    if let Some(head) = found.chain.foreign_head() {
        eprintln!(
            "A restored cluster that nobody has confirmed has made the newer backup {}.",
            head.short_id()
        );
    }

    let backups = found.chain.backups();
    if output.is_json() {
        let items: Vec<Value> = backups.iter().map(as_json).collect();
        print_json(&json!({"items": items}));
    } else {
        print!("{}", coracle_backups::table::table(backups));
    }
    Ok(())
}

fn as_json(backup: &Backup) -> Value {
    json!({
        "id": backup.short_id(),
        "number": backup.number,
        "time": format!("{:.0}", backup.time),
        "kind": backup.kind_name(),
        "bytes": backup.summary.map(|summary| summary.bytes),
        "volume": backup.volume,
        "cluster": backup.cluster,
        "isOnBranch": backup.is_on_branch,
    })
}
