//! Brings a project's direct binds back from a backup. They arrive in the restored claim, and are exported from there.

use super::backups::{as_relative, project_of};
use super::bind_moves::{self, outermost};
use super::deployed::{Deployed, name_of};
use super::wait::{self, Goal};
use super::{export, nodes};
use crate::admin::confirm;
use crate::admin::volume::job::{self, Objects};
use crate::admin::volume::progress::Operations;
use anyhow::{Context, ensure};
use coracle_applications::lifecycle;
use coracle_compose::translate::RelativeBind;
use coracle_object::json_fields::text;
use coracle_records::compose::CLAIM;
use coracle_records::compose_binds::DirectBinds;
use coracle_records::replacement::Phase;
use coracle_restores::projects::{Pending, RESTORES_BINDS, recorded};
use coracle_restores::verdict::restore_command;
use serde_json::{Value, json};
use std::path::Path;

/// The binds that a restore replaces. Another program may write to one that the project only reads, so that stays if it has files.
fn replaced(record: &DirectBinds) -> Result<Vec<RelativeBind>, anyhow::Error> {
    let mut binds = Vec::new();
    for bind in record.binds.iter().map(as_relative) {
        let name = bind.source.display();
        if bind.is_writable
            || !export::has_data(&bind.source).with_context(|| format!("cannot read {name}"))?
        {
            binds.push(bind);
        }
    }
    Ok(outermost(binds))
}

/// Any board replaces one that has left the cluster.
async fn is_on_board(
    deployed: &Deployed,
    node: &str,
    data_dir: &Path,
) -> Result<bool, anyhow::Error> {
    let nodes = nodes::all(&deployed.session).await?.unwrap_or_default();
    let is_gone = nodes.iter().all(|other| name_of(other) != node);
    Ok(nodes::this_board(&nodes, data_dir).is_some_and(|here| here == node || is_gone))
}

/// The direct binds whose present files a restore of this claim would replace. Away from the board, any writable one may have some.
pub async fn binds_with_files(
    objects: Objects<'_>,
    claim: &str,
    data_dir: &Path,
) -> Result<Vec<String>, anyhow::Error> {
    let claim = objects.find(job::CLAIM, claim).await?.unwrap_or_default();
    let Some(deployed) = project_of(objects, &claim).await? else {
        return Ok(Vec::new());
    };
    let record = recorded(deployed.namespace.as_ref().unwrap_or(&Value::Null))?;
    let can_look = is_on_board(&deployed, &record.node, data_dir).await?;

    let mut sources = Vec::new();
    for bind in record.binds.iter().filter(|bind| !bind.is_read_only) {
        let source = &bind.source;
        if !can_look
            || export::has_data(Path::new(source))
                .with_context(|| format!("cannot read {source}"))?
        {
            sources.push(source.clone());
        }
    }
    Ok(sources)
}

/// A project that is stopped for the restore of its direct binds.
pub struct Restore {
    deployed: Deployed,
    pending: Pending,
}

impl Restore {
    /// Stops the project if it has direct binds, so that no service runs with restored volumes and newer directories.
    pub async fn begin(
        objects: Objects<'_>,
        claim: &str,
        data_dir: &Path,
    ) -> Result<Option<Restore>, anyhow::Error> {
        let claim = objects.find(job::CLAIM, claim).await?.unwrap_or_default();
        let Some(deployed) = project_of(objects, &claim).await? else {
            return Ok(None);
        };
        // An editor of the namespace can change the claim, and must not choose what root overwrites.
        let namespace = deployed.namespace.clone().unwrap_or_default();
        let record = recorded(&namespace)?;
        if record.binds.is_empty() {
            return Ok(None);
        }
        if is_on_board(&deployed, &record.node, data_dir).await? {
            for bind in replaced(&record)? {
                export::check_target(&bind.source)?;
            }
        }

        let mut running = deployed.workloads().await?;
        running.retain(|workload| workload.replicas() > 0);
        let mut pending = Pending::of(&namespace)?.unwrap_or_else(|| Pending {
            volume: text(&claim, "/spec/volumeName").to_owned(),
            ..Pending::default()
        });
        pending.needs_consent = false;
        pending
            .stopped
            .extend(running.iter().map(|workload| workload.name().to_owned()));
        deployed
            .annotate_namespace(RESTORES_BINDS, Some(json!(pending).to_string()))
            .await?;

        lifecycle::remove_one_offs(&deployed, None).await?;
        lifecycle::scale_down(&deployed, &running, None).await?;
        Ok(Some(Restore { deployed, pending }))
    }

    /// Call it also if the restore has failed.
    pub async fn end(mut self, data_dir: &Path) -> Result<(), anyhow::Error> {
        self.deployed.namespace = self.deployed.read_namespace().await?;
        finish(&self.deployed, data_dir).await?;
        wait::until(&self.deployed, &self.pending.stopped(), Goal::Started).await
    }
}

/// Ends a restore, also one whose command was cut off, and starts what it has stopped. No service may start before that.
pub async fn finish(deployed: &Deployed, data_dir: &Path) -> Result<(), anyhow::Error> {
    let namespace = deployed.namespace.as_ref().unwrap_or(&Value::Null);
    let Some(pending) = Pending::of(namespace)? else {
        return Ok(());
    };
    let name = &deployed.session.namespace;
    let operations = Operations::of(deployed.objects(), CLAIM);
    let phase = operations
        .find()
        .await?
        .map(|found| found.operation.progress.phase);
    ensure!(
        phase.is_none_or(|phase| phase == Phase::Ended),
        "the project's restore still runs: wait for it, or end it with `coracle volume cancel {CLAIM} -n {name}`"
    );

    // A restore that has failed leaves the volume.
    if operations
        .volume_of_claim()
        .await?
        .is_some_and(|volume| volume != pending.volume)
    {
        if pending.needs_consent {
            ask_for_consent(deployed, data_dir).await?;
        }
        let exported = export_binds(deployed, &recorded(namespace)?, data_dir).await;
        exported.with_context(|| {
            format!(
                "the restored direct binds are still in the claim (to start without them, run `coracle annotate namespace {name} {RESTORES_BINDS}-`)"
            )
        })?;
    }
    deployed.annotate_namespace(RESTORES_BINDS, None).await?;
    lifecycle::scale_up_stopped(deployed, &pending.stopped()).await
}

/// The leader has begun this restore, and nobody has said yet that it may replace files.
async fn ask_for_consent(deployed: &Deployed, data_dir: &Path) -> Result<(), anyhow::Error> {
    let binds = binds_with_files(deployed.objects(), CLAIM, data_dir).await?;
    if binds.is_empty() {
        return Ok(());
    }

    let name = &deployed.session.namespace;
    let warning = format!(
        "The files in {} may be newer than the backup that would replace them. To keep them, run `coracle annotate namespace {name} {RESTORES_BINDS}-` first.",
        binds.join(", ")
    );
    confirm::ask(&warning, &format!("`{}`", restore_command(name, CLAIM)))
}

async fn export_binds(
    deployed: &Deployed,
    record: &DirectBinds,
    data_dir: &Path,
) -> Result<(), anyhow::Error> {
    ensure!(
        is_on_board(deployed, &record.node, data_dir).await?,
        "run `coracle compose -p {} start` on node {}",
        deployed.name,
        record.node
    );
    let mut running = deployed.workloads().await?;
    running.retain(|workload| workload.replicas() > 0);
    lifecycle::scale_down(deployed, &running, None).await?;

    let replaced = replaced(record)?;
    bind_moves::out_of_claim(deployed, &replaced).await?;
    let all: Vec<RelativeBind> = record.outermost().map(as_relative).collect();
    for bind in all.iter().filter(|bind| !replaced.contains(bind)) {
        eprintln!(
            "The project only reads {}, so its files stay as they are.",
            bind.source.display()
        );
    }
    bind_moves::release(deployed, &all).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::compose_binds::DirectBind;

    #[test]
    fn a_read_only_bind_returns_only_if_its_files_are_gone() {
        let root = tempfile::tempdir().unwrap();
        for file in ["app/data/rows", "db/wal/1"] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "1").unwrap();
        }
        let binds = [
            ("app", true),
            ("app/data", false),
            ("db", false),
            ("db/wal", true),
            ("lost", true),
        ];
        let binds = binds.map(|(path, is_read_only)| DirectBind {
            source: root.path().join(path).to_string_lossy().into_owned(),
            claim_path: path.to_owned(),
            is_file: false,
            is_read_only,
        });
        let record = DirectBinds {
            node: "pi".to_owned(),
            binds: binds.into(),
        };

        let paths: Vec<String> = replaced(&record)
            .unwrap()
            .into_iter()
            .map(|bind| bind.claim_path)
            .collect();
        assert_eq!(paths, ["app/data", "db", "lost"]);
    }
}
