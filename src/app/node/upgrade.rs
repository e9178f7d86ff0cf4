//! What a node does before another binary takes it over: a server saves a snapshot, and refuses if something would stop.
//!
//! The outgoing binary saves the snapshot, because it is known to work. After 0.4.0, or a replacement by hand, the incoming one
//! does, before its API or a controller can change an object.

use crate::data_dir::host_record;
use crate::upgrade_changes::{self, check_confirmed};
use crate::{ClusterConfig, Node, NodeConfig};
use anyhow::Context;
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_mesh::Mesh;
use coracle_mesh::identity::pki_dir;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_records::generation::{NAME, NAMESPACE};
use coracle_snapshots::Source;
use coracle_store::Store;
use coracle_upgrade::node::guard::is_on_trial;
use coracle_upgrade::node::{Record, State, refuse};
use coracle_upgrade::stamp::Stamp;
use std::path::{Path, PathBuf};

/// In the data directory: the version that has last run here, outside a trial.
const VERSION_FILE: &str = "last-version";

impl Node {
    /// Returns whether the requested upgrade may begin. Otherwise its command has the reason, and the node goes on.
    pub async fn prepare_upgrade(&self) -> bool {
        let Some(raft) = &self.raft else {
            return true;
        };
        let preparing = async {
            let snapshot = Some(save_snapshot(&self.data_dir, &raft.store).await?);
            let record = Record::read(&self.data_dir)?.context("the upgrade's record is gone")?;
            Ok(Record { snapshot, ..record }.write(&self.data_dir)?)
        };
        refuse_on_error(&self.data_dir, preparing.await)
            .await
            .is_ok()
    }
}

/// Ends a trial beside any peer that is too old, and this version's first start beside such a server. Nothing has been
/// changed yet, so the old binary can come back. Later starts only keep such peers out.
pub async fn check_peers(data_dir: &Path, mesh: &Mesh) -> Result<(), anyhow::Error> {
    let is_trial = is_on_trial(data_dir);
    if !is_trial && has_run_before(data_dir) {
        return Ok(());
    }

    let outdated = mesh.outdated_peers().await;
    let Some(peer) = outdated.iter().find(|peer| is_trial || peer.is_server) else {
        return Ok(());
    };
    if is_trial {
        return refuse_on_error(data_dir, Err(peer.clone().into())).await;
    }
    anyhow::bail!(
        "{peer}. Start this node with its old binary again, or stop all servers before you start them with this one"
    )
}

/// Call it when an agent has passed [`check_peers`].
pub fn start_agent(data_dir: &Path) {
    if !is_on_trial(data_dir)
        && !has_run_before(data_dir)
        && let Err(error) = note_version(data_dir)
    {
        tracing::warn!("{error:#}");
    }
}

/// Call it when a server has opened its store. An error ends a trial.
pub async fn start_server(config: &NodeConfig, store: &Store) -> Result<(), anyhow::Error> {
    let data_dir = &config.data_dir;
    if is_on_trial(data_dir) {
        return refuse_on_error(data_dir, begin_trial(config, store).await).await;
    }

    // No old binary is left to go back to, so the node starts in any case.
    if let Err(error) = notice_new_version(data_dir, store).await {
        let problem = HostProblem {
            predicate: format!("runs a new version, but {error:#}"),
            remedy: "correct that, and restart the node".to_owned(),
            is_urgent: false,
        };
        tracing::warn!("this node {}", problem.predicate);
        host_problems::set_for(HostCode::SnapshotOverdue, "upgrade", Some(problem));
    }
    Ok(())
}

/// Call it when an agent of an unconfirmed cluster can reach its servers. An error ends a trial.
pub async fn start_unconfirmed_agent(data_dir: &Path, client: Client) -> Result<(), anyhow::Error> {
    if !is_on_trial(data_dir) {
        return Ok(());
    }

    // Without a server, the trial ends by its timeout.
    let mut back_off = BackOff::default();
    loop {
        match client.get(Some(NAMESPACE), NAME).await {
            Ok(record) => return refuse_on_error(data_dir, check_confirmed(&record)).await,
            Err(error) => tracing::warn!("cannot read {NAMESPACE}/{NAME} yet: {error}"),
        }
        tokio::time::sleep(back_off.next_pause()).await;
    }
}

async fn begin_trial(config: &NodeConfig, store: &Store) -> Result<(), anyhow::Error> {
    let data_dir = &config.data_dir;
    upgrade_changes::check(config, store)?;

    if Record::read(data_dir)?.is_none_or(|record| record.snapshot.is_none()) {
        save_snapshot(data_dir, store).await?;
    }
    Ok(())
}

/// Saves a snapshot if the binary was replaced without a trial.
async fn notice_new_version(data_dir: &Path, store: &Store) -> Result<(), anyhow::Error> {
    if has_run_before(data_dir) {
        return Ok(());
    }

    let has_run = data_dir.join(host_record::FILE).try_exists()?;
    let follows_trial = matches!(Record::read(data_dir), Ok(Some(record)) if record.state == State::Installed && !record.ready);
    if has_run && !follows_trial {
        save_snapshot(data_dir, store).await?;
    }
    note_version(data_dir)
}

/// Whether this very version was the last to run here.
fn has_run_before(data_dir: &Path) -> bool {
    let last = std::fs::read(data_dir.join(VERSION_FILE));
    last.is_ok_and(|last| last == Stamp::own().version.as_bytes())
}

fn note_version(data_dir: &Path) -> Result<(), anyhow::Error> {
    let file = data_dir.join(VERSION_FILE);
    coracle_host::replace_durably(&file, Stamp::own().version.as_bytes())
        .with_context(|| format!("cannot write {}", file.display()))
}

async fn save_snapshot(data_dir: &Path, store: &Store) -> Result<PathBuf, anyhow::Error> {
    let node = ClusterConfig::read(data_dir)?.map(|config| config.node_name);
    let source = Source {
        store: store.clone(),
        pki: pki_dir(data_dir),
        node: node.unwrap_or_default(),
    };
    let directory = coracle_snapshots::directory(data_dir);
    let saving = move || {
        coracle_snapshots::before_upgrade(&source, &directory, coracle_object::clock::now())
    };

    let saved = tokio::task::spawn_blocking(saving).await?;
    let path = saved.context("cannot save the snapshot before the upgrade")?;
    tracing::info!("saved the snapshot {}", path.display());
    Ok(path)
}

/// Passes the error to the upgrade's command too.
async fn refuse_on_error(
    data_dir: &Path,
    result: Result<(), anyhow::Error>,
) -> Result<(), anyhow::Error> {
    if let Err(why) = &result {
        tracing::warn!("refusing the upgrade: {why:#}");
        let (data_dir, why) = (data_dir.to_owned(), format!("{why:#}"));
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || refuse(&data_dir, why)).await {
            tracing::warn!("cannot record that: {error}");
        }
    }
    result
}
