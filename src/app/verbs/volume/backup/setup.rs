//! Sets or changes a claim's schedule of backups, and creates its repository unless that would protect nothing.

use super::BackupArgs;
use super::repository::compare;
use super::settings::{self, for_another_repository};
use crate::confirm;
use crate::setting_changes::SettingChanges;
use crate::volume::job::Objects;
use anyhow::{Context, bail, ensure};
use coracle_backup_jobs::settings::settings_of;
use coracle_backups::chain::Chain;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::backup_settings::Settings;
use coracle_records::claim_backup::{object_name, schedule_name};
use coracle_restores::repository::Repository;
use coracle_restores::schedule_changes::{self as schedule, Change, recorded_settings};
use coracle_restores::search::{Miss, ReadyNodes};
use serde_json::Value;

const UNCHANGED: &str = "the schedule was not changed";

/// Where a repository is, or would be created.
struct Probe<'a> {
    /// `None`: the node does not matter, or this user may not know the nodes.
    node: Option<&'a str>,
    /// `None`: there is no repository yet.
    chain: Option<Chain>,
}

struct Setup<'a> {
    objects: Objects<'a>,
    args: &'a BackupArgs,
    claim: &'a Value,
    nodes: &'a ReadyNodes,
    repository: &'a Repository,
    /// The schedule has used this place so far.
    is_known: bool,
}

/// Changes nothing unless the repository opens: the schedule's Secret may be the only record of the right password.
pub async fn set_schedule(
    objects: Objects<'_>,
    args: &BackupArgs,
    claim: &Value,
    nodes: &ReadyNodes,
    lacking_mounts: &str,
) -> Result<(), anyhow::Error> {
    let name = &args.claim;
    let old = schedule::find_own(objects, name).await?;
    // An existing schedule goes on with what it can save, and reports the rest.
    ensure!(
        old.is_some() || lacking_mounts.is_empty(),
        "no backup was made, because it would lack the writable mounts {lacking_mounts}. List each in `x-coracle.host_paths` to leave it out, \
         or in `claim_paths` and import its data. Then deploy the project again"
    );

    let old_settings = old.as_ref().map(settings_of);
    let old_repository = match &old {
        Some(cron_job) => Some(Repository::of_cron_job(objects, cron_job).await?),
        None => None,
    };
    let stored = old_repository.clone().unwrap_or_default();
    let repository = args.place.apply(stored, objects.namespace, name)?;
    let setup = Setup {
        objects,
        args,
        claim,
        nodes,
        repository: &repository,
        is_known: old_repository
            .as_ref()
            .is_some_and(|old| old.place() == repository.place()),
    };
    let change = setup
        .prepare(old_settings.clone())
        .await
        .context(UNCHANGED)?;
    let cron_job = schedule::change(objects, name, &repository, &change).await?;

    let mut changes = SettingChanges::default();
    compare(&repository, old_repository.as_ref(), &mut changes);
    settings::compare(old_settings.as_ref(), &change.settings, &mut changes);
    changes.print();
    if cron_job.field(["spec", "suspend"]) == true {
        println!(
            "CronJob {} stays suspended. One backup is made now.",
            schedule_name(name)
        );
    } else {
        println!(
            "CronJob {} makes backups at \"{}\". One is made now.",
            schedule_name(name),
            text(&cron_job, "/spec/schedule")
        );
    }
    Ok(())
}

impl<'a> Setup<'a> {
    /// Decides the settings, and leaves a repository that opens.
    async fn prepare(&self, scheduled: Option<Settings>) -> Result<Change, anyhow::Error> {
        let probe = if self.args.place.is_given() {
            Some(self.probe().await?)
        } else {
            None
        };

        let mut settings = match scheduled {
            Some(settings) if self.is_known => settings,
            scheduled => {
                let chain = probe.as_ref().and_then(|probe| probe.chain.as_ref());
                let mut settings =
                    for_another_repository(scheduled, chain.and_then(recorded_settings));
                settings.allows_same_disk &= self.repository.location.directory.is_some();
                settings
            }
        };
        self.args.settings.apply(&mut settings);
        ensure!(
            !settings.allows_same_disk || self.repository.location.directory.is_some(),
            "--same-disk is for a repository in a directory"
        );

        let is_missing = probe.as_ref().is_some_and(|probe| probe.chain.is_none());
        let is_another_repository = is_missing || !self.is_known;
        let node = probe.and_then(|probe| probe.node);
        if is_another_repository {
            self.ask_for_consent(node, &mut settings).await?;
        }
        if is_missing {
            let name = self.job_name();
            let spec = self.repository.location.create_job(&name);
            self.repository
                .run(self.objects, &name, &spec, node)
                .await?;
        }

        Ok(Change {
            settings,
            node: node.map(str::to_owned),
            is_another_repository,
            takes_over: self.args.place.names_repository(),
        })
    }

    async fn probe(&self) -> Result<Probe<'a>, anyhow::Error> {
        let ReadyNodes {
            with_data, others, ..
        } = self.nodes;
        // The backup runs on the claim's first node, so only that one can begin a repository.
        let home = with_data.get(..1).unwrap_or(others);
        let candidates: Vec<Option<&str>> =
            if self.repository.location.directory.is_none() || home.is_empty() {
                vec![None]
            } else if self.is_known {
                // The claim or the disk may have moved.
                with_data
                    .iter()
                    .chain(others)
                    .map(|node| Some(node.as_str()))
                    .collect()
            } else {
                home.iter().map(|node| Some(node.as_str())).collect()
            };

        let (mut empty, mut missing, mut failure, mut misses) = (None, None, None, Vec::new());
        for node in candidates {
            match self
                .repository
                .probe(self.objects, &self.args.claim, node)
                .await
            {
                Ok(chain) if chain.as_ref().and_then(Chain::newest).is_some() => {
                    return Ok(Probe { node, chain });
                }
                Ok(chain @ Some(_)) => empty = empty.or(Some(Probe { node, chain })),
                Ok(None) if node.is_none_or(|node| home.iter().any(|name| name == node)) => {
                    missing = missing.or(Some(Probe { node, chain: None }));
                }
                Ok(None) => {}
                Err(error) if error.is::<Miss>() => misses.push(error.to_string()),
                Err(error) => failure = failure.or(Some(error)),
            }
        }

        // A repository that does not open is not missing.
        match (empty, failure, missing) {
            (Some(probe), _, _) | (None, None, Some(probe)) => Ok(probe),
            (None, Some(error), _) => Err(error),
            (None, None, None) => bail!("{}", misses.join("\n")),
        }
    }

    /// An empty mount point looks like a new disk.
    async fn ask_for_consent(
        &self,
        node: Option<&str>,
        settings: &mut Settings,
    ) -> Result<(), anyhow::Error> {
        let place = self.repository.place().unwrap_or_default();
        let is_directory = self.repository.location.directory.is_some();
        if self.is_known && !self.args.accept_volume {
            let hint = if is_directory {
                " If its disk is not mounted, mount it first."
            } else {
                ""
            };
            confirm::ask(
                &format!(
                    "The earlier backups were not found in {place}, so a new repository would begin there.{hint}"
                ),
                "--accept-volume",
            )?;
        }

        if is_directory
            && !settings.allows_same_disk
            && let Some(warning) = self.disk_warning(node, &place).await?
        {
            confirm::ask(&warning, "--same-disk")?;
            settings.allows_same_disk = true;
        }
        Ok(())
    }

    /// Says why the directory would not protect the data.
    async fn disk_warning(
        &self,
        node: Option<&str>,
        place: &str,
    ) -> Result<Option<String>, anyhow::Error> {
        let name = self.job_name();
        let claim = coracle_client::codecs::from_value(self.claim)?;
        let mut spec = self.repository.location.disk_job(&name, &claim);
        // The scheduler knows where the claim can be mounted, as for the backups themselves.
        if let Some(node) = node {
            let path = [
                "template",
                "spec",
                "affinity",
                "nodeAffinity",
                schedule::PREFERRED,
            ];
            spec.set(path, schedule::preference(&[node.to_owned()]));
        }

        let output = self
            .repository
            .run(self.objects, &name, &spec, None)
            .await?;
        let verdict = output.lines().last().unwrap_or_default();
        Ok(Some(
            match verdict.split_once(' ').unwrap_or((verdict, "")) {
                ("other-disk", _) => return Ok(None),
                ("unmounted", point) => format!(
                    "No disk is mounted at {point}, so the backups would be lost with the node's own disk. Mount it first."
                ),
                ("in-memory", _) => {
                    format!("{place} is in RAM, so the backups would be lost at the next reboot.")
                }
                ("same-disk", _) => format!(
                    "{place} is on the same disk as the data of claim {}, so the backups would be lost with it. \
                 If another disk belongs there, mount it first.",
                    self.args.claim
                ),
                _ => bail!("job {name} says: {}", output.trim()),
            },
        ))
    }

    fn job_name(&self) -> String {
        object_name("open-backups", &self.args.claim)
    }
}
