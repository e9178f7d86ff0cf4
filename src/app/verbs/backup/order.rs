//! Stores the order. Nothing changes unless the repository opens, and belongs to this cluster.

use super::BackupArgs;
use crate::setting_changes::SettingChanges;
use crate::volume::backup::{ClusterPlace, compare_settings, for_another_repository};
use crate::volume::job::{CONFIG_MAP, CRON_JOB, NODE, Objects, SECRET};
use crate::{confirm, local_node};
use anyhow::{Context, ensure};
use coracle_client::ListParams;
use coracle_object::cron::Cron;
use coracle_object::json_fields::{Fields, list, text};
use coracle_object::storage::CLAIM_NAMESPACE_FEATURE;
use coracle_records::backup_coverage::is_cluster_schedule;
use coracle_records::backup_run::LastRun;
use coracle_records::backup_settings::Settings;
use coracle_records::cluster_backup::{ACCESS, NAME, ORDER, Order, REPORT, Report};
use coracle_records::generation::UNCONFIRMED;
use coracle_records::node::SERVER_LABEL;
use coracle_repository::{Error, Identity, Repository};
use coracle_restores::schedule::{cluster_access, cluster_order, generation_record};
use k8s_openapi::api::batch::v1::CronJob;
use serde_json::{Value, json};
use std::path::Path;

const UNCHANGED: &str = "nothing was changed";

/// What is ordered so far.
struct Stored {
    order: Order,
    place: ClusterPlace,
}

/// Stores the options, and makes all backups due. Returns the number of that run.
pub async fn place(
    system: Objects<'_>,
    args: &BackupArgs,
    data_dir: &Path,
) -> Result<u64, anyhow::Error> {
    let generation = generation_record(system)
        .await?
        .and_then(|found| found.data);
    ensure!(
        generation.is_none_or(|data| data.get(UNCONFIRMED).is_none_or(|value| value != "true")),
        "this cluster is a rehearsal, so it makes no backups; if it replaces the original, run `coracle snapshot confirm`"
    );

    let servers = system.list(NODE, SERVER_LABEL).await?;
    let outdated = outdated_servers(&servers);
    ensure!(
        outdated.is_empty(),
        "{UNCHANGED}: these servers run a release that makes no backups of the cluster: {}. Upgrade them first, or remove those that are lost",
        outdated.join(", ")
    );

    let stored = read(system, args).await?;
    let old = stored.as_ref();
    let place = ClusterPlace::new(&args.place, old.map(|old| &old.place))?;
    let identity = Identity::of_cluster(system.client).await?;
    let (settings, is_new) = prepare(args, old, &place, &identity, data_dir)
        .await
        .context(UNCHANGED)?;

    let mut changes = SettingChanges::default();
    place.compare(old.map(|old| &old.place), &mut changes);
    compare_settings(old.map(|old| &old.order.settings), &settings, &mut changes);

    let order = Order {
        place: place.name(),
        image: place.image.clone(),
        run: last_run(system, old).await?.saturating_add(1),
        since: match old {
            Some(old) if old.order.settings.schedule == settings.schedule => old.order.since,
            _ => coracle_client::server_time::ask(system.client).await?,
        },
        settings,
    };

    // A schedule that has stored a backup creates no repository. The leader replaces it by itself only for another place.
    let mut schedules = Vec::new();
    if is_new && old.is_none_or(|old| old.place.name() == order.place) {
        schedules = system.list(CRON_JOB, "").await?;
    }
    write(system, &order, &place).await?;
    for schedule in &schedules {
        let name = text(schedule, "/metadata/name");
        if is_cluster_schedule(system.namespace, name) {
            system.discard(CRON_JOB, name).await?;
        }
    }

    if args.place.is_given() || args.settings.is_given() {
        changes.print();
    }
    println!(
        "Backups to {} are ordered: one now, and then at \"{}\".",
        order.place, order.settings.schedule
    );
    Ok(order.run)
}

/// One that is switched off counts too, because it may lead when it returns.
fn outdated_servers(servers: &[Value]) -> Vec<&str> {
    let outdated = servers.iter().filter(|server| {
        let mut features = list(server, "/status/declaredFeatures").iter();
        !features.any(|feature| feature == CLAIM_NAMESPACE_FEATURE)
    });
    outdated.map(|node| text(node, "/metadata/name")).collect()
}

async fn read(system: Objects<'_>, args: &BackupArgs) -> Result<Option<Stored>, anyhow::Error> {
    let order = cluster_order(system).await;
    let access = cluster_access(system).await;
    let (order, access) = if args.place.is_complete() {
        (unless_damaged(order)?, unless_damaged(access)?)
    } else {
        (order?, access?)
    };

    Ok(order.zip(access).map(|(order, access)| Stored {
        place: ClusterPlace {
            access,
            image: order.image.clone(),
        },
        order,
    }))
}

/// Complete options replace a damaged record. An error of the API says nothing about the record.
fn unless_damaged<T>(read: Result<Option<T>, anyhow::Error>) -> Result<Option<T>, anyhow::Error> {
    match read {
        Err(error) if !error.is::<coracle_client::ClientError>() => Ok(None),
        read => read,
    }
}

/// Decides the settings, and leaves a repository that this cluster may write to. Also says whether that begins anew.
async fn prepare(
    args: &BackupArgs,
    old: Option<&Stored>,
    place: &ClusterPlace,
    identity: &Identity,
    data_dir: &Path,
) -> Result<(Settings, bool), anyhow::Error> {
    let is_known = old.is_some_and(|old| old.place.name() == place.name());
    let is_directory = place.access.repository.starts_with('/');
    let needs_repository = args.place.is_given() || args.take_over || args.new_repository;
    // A directory is a server's, also if the client's computer has one of that name.
    let here = local_node::get().filter(|_| is_directory);
    let opened = if is_directory && here.is_none() {
        Err(Error::NoDirectory(place.access.repository.clone().into()))
    } else {
        Repository::open(&place.access).await
    };
    let mut found = match opened {
        Ok(repository) => Some(repository),
        Err(Error::NoRepository) => None,
        // The servers report for themselves if none of them has it.
        Err(Error::NoDirectory(_)) if is_known && !needs_repository => {
            let scheduled = old.map(|old| old.order.settings.clone());
            return Ok((with_options(args, scheduled, true)?, false));
        }
        Err(error @ Error::NoDirectory(_)) => {
            return Err(error).context("run this command on a server that has the directory");
        }
        Err(error) => return Err(error.into()),
    };

    let scheduled = old.map(|old| old.order.settings.clone());
    let base = if is_known {
        scheduled
    } else {
        let newest = found.as_ref().and_then(|found| found.snapshots().last());
        let mut settings =
            for_another_repository(scheduled, newest.map(|newest| newest.settings.clone()));
        settings.allows_same_disk &= is_directory;
        Some(settings)
    };
    let mut settings = with_options(args, base, is_directory)?;

    if is_known && found.is_none() && !args.new_repository {
        let warning = format!(
            "The earlier backups were not found in {}, so a new repository would begin there. If it is on a disk, mount that first.",
            place.name()
        );
        confirm::ask(&warning, "--new-repository")?;
    }
    if let Some(here) = here
        && (!is_known || found.is_none())
        && !settings.allows_same_disk
        && let Some(warning) = here.disk_warning(Path::new(&place.access.repository), data_dir)?
    {
        confirm::ask(&warning, "--same-disk")?;
        settings.allows_same_disk = true;
    }

    if let Some(repository) = found.as_mut().filter(|_| args.take_over) {
        repository.take_over(identity).await?;
    }
    Repository::open_or_create(&place.access, identity).await?;

    // An interrupted command may have created it already.
    let is_new = found.is_none_or(|found| args.new_repository && found.snapshots().is_empty());
    Ok((settings, is_new))
}

fn with_options(
    args: &BackupArgs,
    stored: Option<Settings>,
    is_directory: bool,
) -> Result<Settings, anyhow::Error> {
    let mut settings = stored.unwrap_or_default();
    args.settings.apply(&mut settings);

    Cron::parse(&settings.schedule, None)
        .map_err(|error| anyhow::anyhow!("--schedule {:?}: {error}", settings.schedule))?;
    ensure!(
        is_directory || !settings.allows_same_disk,
        "--same-disk is for a repository in a directory"
    );
    Ok(settings)
}

/// Claims' own schedules remember the runs of an order that has been removed, and the report those of one that is damaged.
async fn last_run(system: Objects<'_>, old: Option<&Stored>) -> Result<u64, anyhow::Error> {
    if let Some(old) = old {
        return Ok(old.order.run);
    }

    let record = system.find(CONFIG_MAP, NAME).await?.unwrap_or_default();
    let report = serde_json::from_str::<Report>(text(record.field(["data", REPORT]), ""));
    let reported = report.map_or(0, |report| report.run);

    let client = system.client;
    let (schedules, _) = client.list::<CronJob>(None, &ListParams::default()).await?;
    let numbers = schedules
        .iter()
        .filter_map(LastRun::of)
        .map(|run| run.number);
    Ok(numbers.fold(reported, u64::max))
}

/// The Secret comes first, because the leader acts on the ConfigMap. That also has the leader's report, which stays.
async fn write(
    system: Objects<'_>,
    order: &Order,
    place: &ClusterPlace,
) -> Result<(), anyhow::Error> {
    let access = serde_json::to_string(&place.access)?;
    let secret = json!({"metadata": {"name": NAME}, "stringData": {ACCESS: access}});
    system.put(SECRET, &secret).await?;

    let record =
        json!({"metadata": {"name": NAME}, "data": {ORDER: serde_json::to_string(order)?}});
    match system.patch(CONFIG_MAP, NAME, &record).await {
        Err(error) if error.is_not_found() => system.create(CONFIG_MAP, &record).await?,
        patched => patched?,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_without_the_feature_is_outdated() {
        let features = [("new", CLAIM_NAMESPACE_FEATURE), ("old", "CoracleCompose")];
        let servers = features.map(|(name, feature)| {
            let status = json!({"declaredFeatures": [feature]});
            json!({"metadata": {"name": name}, "status": status})
        });
        assert_eq!(outdated_servers(&servers), ["old"]);
    }
}
