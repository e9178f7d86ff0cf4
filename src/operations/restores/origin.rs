//! Chooses the repository and the backup from which a claim is restored.

use crate::objects::{CLAIM, Objects, SECRET};
use crate::order::{NewVolume, Order};
use crate::repository::Repository;
use crate::schedule::{JOB_SPEC, cluster_access, cluster_schedule, cluster_tag, own_schedule};
use crate::search::{Extent, Found, ReadyNodes, is_missing};
use anyhow::{Context, bail};
use coracle_backup_jobs::jobs::{set_variable, variable};
use coracle_backup_jobs::schedule::CLUSTER;
use coracle_backups::chain::Summary;
use coracle_backups::forks;
use coracle_client::ClientError;
use coracle_object::json_fields::{Fields, text};
use coracle_records::cluster_backup;
use coracle_records::replacement::{job_name, temporary_name};

pub const LATEST: &str = "latest";

/// The repositories that may have a claim's backups.
pub struct Candidates {
    first: Repository,
    /// A place that a person names may be that of one claim's schedule, or of a whole cluster.
    of_cluster: Option<Repository>,
}

impl Repository {
    pub fn title(&self) -> &'static str {
        if self.is_of_cluster {
            "the cluster's backups of the claim"
        } else {
            "the backups of the claim's own schedule"
        }
    }
}

impl Candidates {
    pub fn stored(repository: Repository) -> Candidates {
        Candidates {
            first: repository,
            of_cluster: None,
        }
    }

    /// A user without rights in `kube-system` can open only the claim's own repository.
    pub async fn named(
        objects: Objects<'_>,
        own: Repository,
        mut of_cluster: Option<Repository>,
    ) -> Result<Candidates, ClientError> {
        match objects.system().find(SECRET, cluster_backup::NAME).await {
            Ok(_) => {}
            Err(error) if error.code() == Some(403) => {
                (objects.notify)(
                    "A whole cluster's backups are not searched, because that needs rights in kube-system.",
                );
                of_cluster = None;
            }
            Err(error) => return Err(error),
        }
        Ok(Candidates {
            first: own,
            of_cluster,
        })
    }

    /// Whether their Jobs and Secrets are in `kube-system`.
    pub fn are_opened_in_system(&self) -> bool {
        self.first.is_in_system || self.of_cluster.is_some()
    }

    /// Returns at least one, and two only if both have backups.
    pub async fn search(
        &self,
        objects: Objects<'_>,
        claim: &str,
        nodes: &[String],
        extent: Extent,
    ) -> Result<Vec<(Repository, Found)>, anyhow::Error> {
        let Some(of_cluster) = &self.of_cluster else {
            let found = self.first.search(objects, claim, nodes, extent).await?;
            return Ok(vec![(self.first.clone(), found)]);
        };

        // The password may be the cluster's, so it stays out of the claim's namespace until it has opened the claim's own backups.
        let mut own = self.first.clone();
        own.is_in_system = true;
        let second = Box::pin(of_cluster.search(objects, claim, nodes, extent)).await;
        // With that password and the directory, an agent could open the snapshots. Jobs for other places run on servers anyway.
        let first = if own.location.directory.is_some()
            && (second.is_ok() || may_have_stored_key(objects, of_cluster).await)
        {
            Box::pin(own.search_on_servers(objects, claim, nodes, extent)).await
        } else {
            Box::pin(own.search(objects, claim, nodes, extent)).await
        };
        let (first, second) = match (first, second) {
            (Err(first), Err(second)) if is_missing(&first) && !is_missing(&second) => {
                return Err(second);
            }
            (Err(first), Err(_)) => return Err(first),
            results => results,
        };

        let mut sources = Vec::new();
        for (repository, result) in [(of_cluster, second), (&self.first, first)] {
            match result {
                Ok(found) => sources.push((repository.clone(), found)),
                Err(error) if is_missing(&error) => {}
                Err(error) => (objects.notify)(&format!(
                    "Warning: {} cannot be read, and may be newer: {error:#}",
                    repository.title()
                )),
            }
        }

        let has_backups = |(_, found): &(Repository, Found)| found.chain.newest().is_some();
        if sources.iter().any(has_backups) {
            sources.retain(has_backups);
        } else {
            sources.truncate(1);
        }
        Ok(sources)
    }
}

/// Whether the password may be that of this cluster's backups.
async fn may_have_stored_key(objects: Objects<'_>, repository: &Repository) -> bool {
    match cluster_access(objects).await {
        Ok(stored) => stored.is_some_and(|stored| Some(stored.key) == repository.key),
        Err(_) => true,
    }
}

/// Two chains have no common order, and their dates come from different clocks.
fn choose(
    mut sources: Vec<(Repository, Found)>,
    snapshot: Option<&str>,
) -> Result<(Repository, Found), anyhow::Error> {
    let fits = |(_, found): &(Repository, Found)| match snapshot {
        Some(id) => found.has_backup(id),
        None => found.chain.newest_good().is_some(),
    };
    if sources.iter().any(fits) {
        sources.retain(fits);
    }

    let newest = sources.iter().filter_map(|(repository, found)| {
        let backup = found.chain.newest_good()?;
        Some(format!(
            "{} of {:.0} among {}",
            backup.short_id(),
            backup.time,
            repository.title()
        ))
    });
    let newest: Vec<String> = newest.collect();
    if newest.len() > 1 {
        bail!(
            "this place has two repositories of the claim, so choose a backup with --snapshot; their newest are {}",
            newest.join(", and ")
        );
    }

    let (repository, found) = sources.pop().context("no repository was found")?;
    Ok((repository, found.choose(snapshot)?))
}

/// What a restore is asked for.
#[derive(Clone, Copy)]
pub struct Wish<'a> {
    pub claim: &'a str,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    pub of: Option<&'a str>,
    /// `None`: the newest good one.
    pub snapshot: Option<&'a str>,
}

impl<'a> Wish<'a> {
    pub fn latest(claim: &'a str) -> Wish<'a> {
        Wish {
            claim,
            of: None,
            snapshot: None,
        }
    }
}

/// Where a claim's backups are.
pub struct Origin<'a> {
    wish: Wish<'a>,
    pub repository: Repository,
    /// `None`: the backups cannot be listed, and the user has named one.
    pub found: Option<Found>,
    snapshot: String,
    /// That of the claim that was backed up.
    class: Option<String>,
    /// The claim has lost its schedule, and these are its own backups.
    pub resumes_schedule: bool,
    /// The newest backup is empty, so an earlier one is restored.
    pub skips_empty: bool,
}

impl<'a> Origin<'a> {
    pub async fn find(
        objects: Objects<'_>,
        wish: Wish<'a>,
        candidates: Candidates,
    ) -> Result<Origin<'a>, anyhow::Error> {
        let claim = wish.claim;
        let of = wish.of.unwrap_or(claim);
        let (namespace, name) = of.split_once('/').unwrap_or((objects.namespace, of));
        let own = own_schedule(objects, claim).await?;
        let lacks_schedule = (namespace, name) == (objects.namespace, claim) && own.is_none();

        let old = objects.find(CLAIM, claim).await?.unwrap_or_default();
        let nodes = ReadyNodes::of(objects, &old).await?.all();
        let first = &candidates.first;
        let needs_search = wish.snapshot.is_none()
            || lacks_schedule && !first.is_of_cluster
            || first.location.directory.is_some()
            || candidates.of_cluster.is_some();
        let (repository, found) = match candidates
            .search(objects, claim, &nodes, Extent::AllNodes)
            .await
        {
            Err(_) if !needs_search => (candidates.first, None),
            sources => {
                let (repository, found) = choose(sources?, wish.snapshot)?;
                (repository, Some(found))
            }
        };

        let mut snapshot = wish.snapshot.unwrap_or_default().to_owned();
        let mut skips_empty = false;
        if let (None, Some(found)) = (wish.snapshot, &found) {
            let schedule = if repository.is_of_cluster {
                cluster_schedule(objects, claim).await?
            } else {
                own
            };
            let schedule = schedule.unwrap_or_default();
            let scheduled = variable(schedule.field(JOB_SPEC), CLUSTER);
            let cluster = match scheduled {
                Some(tag) => Some(tag.to_owned()),
                None => cluster_tag(objects).await?,
            };

            let backup = forks::latest(&found.chain, cluster.as_deref(), scheduled.is_some())?;
            skips_empty = found.chain.newest() != Some(backup);
            backup.short_id().clone_into(&mut snapshot);
        }

        let newest = found
            .as_ref()
            .and_then(|found| found.chain.newest_numbered());
        let mut class = newest.and_then(|backup| backup.class.clone());
        // Earlier releases have not recorded it.
        if class.is_none() && namespace == objects.namespace {
            let original = objects.find(CLAIM, name).await?.unwrap_or_default();
            let own = text(&original, "/spec/storageClassName");
            class = (!own.is_empty()).then(|| own.to_owned());
        }
        Ok(Origin {
            wish,
            resumes_schedule: lacks_schedule && !repository.is_of_cluster,
            repository,
            found,
            snapshot,
            class,
            skips_empty,
        })
    }

    /// The only nodes that reach the repository. It is empty if all do.
    pub fn nodes(&self) -> &[String] {
        self.found.as_ref().map_or(&[], |found| &found.nodes)
    }

    pub fn order<'b>(
        &'b self,
        namespace: &str,
        new: NewVolume<'b>,
        may_replace: bool,
    ) -> Order<'b> {
        let Wish {
            claim,
            of,
            snapshot,
        } = self.wish;
        let secret = job_name(namespace, claim, self.repository.is_in_system);
        let location = &self.repository.location;
        let mut job = location.restore_job(&secret, &self.snapshot, &temporary_name(claim));
        set_variable(&mut job, "RESTIC_PROGRESS_FPS", "0.1");
        let backup = self
            .found
            .as_ref()
            .and_then(|found| found.chain.find(&self.snapshot));
        if let Some(summary) = backup.and_then(|backup| backup.summary) {
            set_variable(&mut job, "NEEDED_SIZE", &needed_size(summary));
        }

        Order {
            claim,
            new,
            former_class: self.class.as_deref(),
            job,
            repository: Some(&self.repository),
            nodes: self.nodes().to_vec(),
            content: format!("{} of {}", snapshot.unwrap_or(LATEST), of.unwrap_or(claim)),
            may_replace,
        }
    }
}

/// restic fills a part of each hole in a sparse file, so only the files' full length is sure to fit. ext4 needs some more.
fn needed_size(Summary { files, bytes }: Summary) -> String {
    let needed = bytes
        .saturating_add(bytes / 8)
        .saturating_add(files.saturating_mul(16 * 1024));
    format!("{}Mi", (needed >> 20) + 16)
}
