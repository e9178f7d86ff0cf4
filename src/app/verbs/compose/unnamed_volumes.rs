//! Gives services new volumes without a name, as Docker does after `down` and `rm`, and for `up --renew-anon-volumes`.
//!
//! A removal only marks its services, so it needs no node, and `export` still finds their data. The next `up` moves that data aside.

use super::claim_job::{self, Transfer};
use super::deployed::{Deployed, annotation};
use super::node_images::declared_volumes;
use crate::volume::job::CLAIM;
use anyhow::Context as _;
use coracle_applications::helper_pod::MOUNT_PATH;
use coracle_applications::workload::{Container, Workload};
use coracle_compose::names::anonymous_directory;
use coracle_object::json_fields::{list, text};
use coracle_paths::posix;
use coracle_records::claim_helper::import::RECEIVE;
use coracle_records::compose;
use coracle_tree_archive::Tree;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;

/// The Compose services that `down` or `rm` has removed, and whose volumes without a name the next `up` moves aside, as JSON.
/// - On: PersistentVolumeClaim
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
const REMOVED: &str = "coracle.dev/compose-removed";

/// The value of [`REMOVED`].
#[derive(Default, Serialize, Deserialize)]
struct Removed {
    /// A restore gives the claim another volume, whose data must stay in its place.
    volume: String,
    services: BTreeSet<String>,
}

impl Removed {
    /// `None`: the project has no volume.
    async fn read(deployed: &Deployed) -> Result<Option<Removed>, anyhow::Error> {
        let claim = deployed.objects().find(CLAIM, compose::CLAIM).await?;
        let claim = claim.unwrap_or_default();
        let volume = text(&claim, "/spec/volumeName");
        if volume.is_empty() {
            return Ok(None);
        }

        let stored = annotation(&claim, REMOVED).map(serde_json::from_str::<Removed>);
        let stored = stored
            .transpose()
            .with_context(|| format!("cannot read {REMOVED} of the project's claim"))?;
        let current = stored.filter(|stored| stored.volume == volume);
        Ok(Some(Removed {
            volume: volume.to_owned(),
            ..current.unwrap_or_default()
        }))
    }

    async fn write(&self, deployed: &Deployed) -> Result<(), anyhow::Error> {
        let text = (!self.services.is_empty()).then(|| json!(self).to_string());
        let patch = json!({"metadata": {"annotations": {REMOVED: text}}});
        deployed
            .objects()
            .patch(CLAIM, compose::CLAIM, &patch)
            .await?;
        Ok(())
    }
}

/// `None`: its image may declare one, but the node cannot say so.
async fn has_unnamed_volume(deployed: &Deployed, container: &Container) -> Option<bool> {
    let mounts = list(&container.spec, "/volumeMounts");
    let directory = anonymous_directory(&container.service);
    if mounts
        .iter()
        .any(|mount| posix::starts_with(text(mount, "/subPath"), &directory))
    {
        return Some(true);
    }

    let is_mounted = |path: &str| {
        mounts
            .iter()
            .any(|mount| posix::clean(text(mount, "/mountPath")) == path)
    };
    let declared = declared_volumes(deployed, container).await?;
    Some(declared.iter().any(|path| !is_mounted(path)))
}

/// Call it before these Deployments are removed, because the removal goes on without its command.
pub async fn mark_removed(
    deployed: &Deployed,
    deployments: &[String],
) -> Result<(), anyhow::Error> {
    let Some(mut removed) = Removed::read(deployed).await? else {
        return Ok(());
    };

    let before = removed.services.len();
    for workload in deployed.named(deployments).await? {
        for container in workload
            .containers
            .iter()
            .filter(|container| container.index == 1)
        {
            let has_volume = has_unnamed_volume(deployed, container).await;
            if has_volume != Some(false) {
                removed.services.insert(container.service.clone());
            }
            if has_volume == Some(true) && !crate::operation::is_quiet() {
                eprintln!(
                    "As under Docker, the next `up` gives service {} new volumes without a name. The old ones stay in the claim until `coracle compose prune`.",
                    container.service
                );
            }
        }
    }
    if removed.services.len() > before {
        removed.write(deployed).await?;
    }
    Ok(())
}

/// Call it before these services are created. One that is still among `live` was not removed after all.
pub async fn renew_removed(
    deployed: &Deployed,
    services: &[String],
    live: &[Workload],
) -> Result<(), anyhow::Error> {
    let Some(mut removed) = Removed::read(deployed).await? else {
        return Ok(());
    };

    for service in services {
        if !removed.services.remove(service) {
            continue;
        }
        if !live
            .iter()
            .flat_map(Workload::services)
            .any(|name| name == service)
        {
            set_aside(deployed, service).await?;
        }
        removed.write(deployed).await?;
    }
    Ok(())
}

/// The container must have stopped.
pub async fn renew(deployed: &Deployed, container: &Container) -> Result<(), anyhow::Error> {
    if Removed::read(deployed).await?.is_some()
        && has_unnamed_volume(deployed, container).await != Some(false)
    {
        set_aside(deployed, &container.service).await?;
    }
    Ok(())
}

/// Imports an empty directory in place of the volumes, which keeps their data as any replacing import does, unless they are empty.
async fn set_aside(deployed: &Deployed, service: &str) -> Result<(), anyhow::Error> {
    let empty = tempfile::tempdir()?;
    coracle_paths::set_mode(empty.path(), 0o755)?;
    let transfer = Transfer::Send(Tree::scan(empty.path())?);
    let step = [RECEIVE, MOUNT_PATH, &anonymous_directory(service), "true"];

    let kept = claim_job::run_step(deployed, None, &step, transfer).await;
    let kept = kept.with_context(|| format!("cannot give {service} new volumes without a name"))?;
    if !kept.is_empty() {
        eprintln!(
            "Service {service} gets new volumes without a name. The old ones are in claim {}/{} as {kept}; `coracle compose export {kept} DIRECTORY` copies them out, and `coracle compose prune` lists and deletes all old ones.",
            deployed.namespace_name,
            compose::CLAIM
        );
    }
    Ok(())
}
