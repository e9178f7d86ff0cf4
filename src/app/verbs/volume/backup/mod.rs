//! `coracle volume backup` and `backups`. The Jobs are in `controllers/backups/`, and their steps in `backups`.

mod cluster_place;
mod repository;
mod settings;
mod setup;

pub use cluster_place::ClusterPlace;
pub use repository::Place;
pub use settings::{SettingArgs, compare as compare_settings, for_another_repository};

use super::job::{CLAIM, JOB, Objects, owned_by};
use crate::compose::backups::{lacking_mounts, print_coverage, project_of};
use anyhow::{bail, ensure};
use coracle_backup_jobs::binds::with_trusted_binds;
use coracle_backup_jobs::jobs::{set_text, set_variable};
use coracle_backup_jobs::schedule::{LEFT_OUT, current_job_spec};
use coracle_backups::chain::Backup;
use coracle_client::ClientError;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::backup_coverage::BACKUP_SCHEDULE;
use coracle_records::claim_backup::{BACKUP_WAITS, Wait};
use coracle_restores::repository::Repository;
use coracle_restores::schedule::own_schedule;
use coracle_restores::schedule_changes as schedule;
use coracle_restores::search::{self, Extent, Miss, MissingBind, ReadyNodes};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use serde_json::{Value, json};

/// How often a backup that a person waits for tries for half a minute to get another host's lock.
const LOCK_TRIES: &str = "2";

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    claim: String,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    settings: SettingArgs,
    /// Go on with the claim's volume, although it is empty, or the earlier backups come from another volume or cluster. Those are kept.
    /// With --repository: begin a new one, although the earlier backups are missing from that place.
    #[arg(long)]
    accept_volume: bool,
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

/// Sets or changes the schedule if any setting is given, and makes a backup now.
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

    let mut lacking = String::new();
    if let Some(project) = project_of(objects, &claim).await? {
        print_coverage(&project, &claim).await?;
        lacking = lacking_mounts(&project, &claim).await?;
    }
    if args.place.is_given() || args.settings.is_given() {
        let is_of_cluster = Repository::of_claim(objects, name).await;
        ensure!(
            args.place.is_complete() || !is_of_cluster.is_ok_and(|found| found.is_of_cluster),
            "claim {name} has no schedule of its own. `coracle backup` changes the cluster's settings, and the annotation {BACKUP_SCHEDULE} \
             this claim's times. For a schedule of its own, give --repository and --password-file"
        );
        setup::set_schedule(objects, args, &claim, &nodes, &lacking).await?;
    }

    // Just after a snapshot was restored, the leader may update the schedule late, and then deletes the outdated Job.
    let mut result = run_backup(objects, args, &claim, &lacking).await;
    if let Err(error) = &result
        && error
            .downcast_ref::<ClientError>()
            .is_some_and(ClientError::is_not_found)
    {
        let claim = objects.get(CLAIM, name).await?;
        result = run_backup(objects, args, &claim, &lacking).await;
    }
    let miss = match result {
        Err(error) if error.is::<Miss>() => error,
        result => return result,
    };

    if own_schedule(objects, name).await?.is_none() {
        bail!(
            "{miss}\nA backup runs where its claim is in use, so the cluster's repository must be mounted on that node too."
        );
    }

    // The disk or the claim has moved. A claim that no pod uses can be read on any node with a copy.
    let repository = Repository::of_schedule(objects, name).await?;
    let found = repository
        .search(objects, name, &nodes.all(), Extent::FirstNode)
        .await?;
    let Some(node) = found.nodes.first() else {
        return Err(miss);
    };
    let result = if schedule::prefer_node(objects, name, node).await? {
        run_backup(objects, args, &claim, &lacking).await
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
    lacking_mounts: &str,
) -> Result<(), anyhow::Error> {
    let name = &args.claim;
    let schedule = schedule::when_current(objects, claim).await?;
    let wait = schedule.field(["metadata", "annotations", BACKUP_WAITS]);
    ensure!(
        args.accept_volume || wait != Wait::Inherited.name(),
        "another cluster may still write to the repository of claim {name}; if none does, take it over with --accept-volume"
    );

    // The cluster's schedules are in another namespace than their claims.
    let mut claim: PersistentVolumeClaim = coracle_client::codecs::from_value(claim)?;
    if text(&schedule, "/metadata/namespace") != objects.namespace {
        let namespace: Namespace = objects.client.get(None, objects.namespace).await?;
        claim = with_trusted_binds(&claim, Some(&namespace.metadata));
    }
    let objects = Objects {
        namespace: text(&schedule, "/metadata/namespace"),
        ..objects
    };
    let prefix = format!("{}-", text(&schedule, "/metadata/name"));
    let metadata = json!({"generateName": prefix, "ownerReferences": owned_by(&schedule)});
    let mut spec = current_job_spec(&coracle_client::codecs::from_value(&schedule)?, &claim);
    spec.set("backoffLimit", 0);
    spec.set("activeDeadlineSeconds", Value::Null);
    set_variable(&mut spec, "LOCK_TRIES", LOCK_TRIES);
    // The leader may not have seen the project's last change yet.
    set_text(&mut spec, LEFT_OUT, lacking_mounts);
    if args.accept_volume {
        set_variable(&mut spec, "ACCEPT_VOLUME", "yes");
    }

    let job = json!({"metadata": metadata, "spec": spec});
    let job = objects.create(JOB, &job).await?;
    let output = search::finish(objects, &job).await;
    if output.as_ref().is_err_and(|error| {
        error.is::<MissingBind>() || matches!(error.downcast_ref(), Some(Miss::NoDirectory { .. }))
    }) {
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
    let (place, of) = (source.place.read()?, source.of.as_deref());
    let candidates =
        coracle_restores::place::candidates(objects, &place, &source.claim, of).await?;
    let claim = objects.find(CLAIM, &source.claim).await?;
    let nodes = ReadyNodes::of(objects, &claim.unwrap_or_default()).await?;
    let sources = candidates
        .search(objects, &source.claim, &nodes.all(), Extent::FirstNode)
        .await?;

    let mut items = Vec::new();
    for (repository, found) in &sources {
        if sources.len() > 1 {
            eprintln!("These are {}.", repository.title());
        }
        if let Some(node) = found.nodes.first() {
            eprintln!("The repository is on node {node}.");
        }
        if let Some(head) = found.chain.foreign_head() {
            eprintln!(
                "A restored cluster that nobody had confirmed has made the newer backup {}.",
                head.short_id()
            );
        }

        let backups = found.chain.backups();
        if output.is_json() {
            items.extend(backups.iter().map(as_json));
        } else {
            print!("{}", coracle_backups::table::table(backups));
        }
    }
    if output.is_json() {
        print_json(&json!({"items": items}));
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
