//! What a node does before another binary takes it over: a server saves a snapshot, and refuses if something would stop.
//!
//! The outgoing binary saves the snapshot, because it is known to work. After 0.4.0, or a replacement by hand, the incoming one
//! does, before its API or a controller can change an object.

use crate::data_dir::host_record;
use crate::generation::config_map;
use crate::upgrade_changes::{self, Objects};
use crate::{ClusterConfig, Node, NodeConfig};
use anyhow::Context;
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_mesh::Mesh;
use coracle_mesh::identity::pki_dir;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::text;
use coracle_records::generation::{CONFIRM_COMMAND, NAME, NAMESPACE, serves_unconfirmed};
use coracle_records::skew;
use coracle_snapshots::Source;
use coracle_store::Store;
use coracle_upgrade::node::guard::is_on_trial;
use coracle_upgrade::node::{Record, State, refuse};
use coracle_upgrade::stamp::Stamp;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;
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
    if let Some(refusal) = refusals(store)?.into_iter().next() {
        return Err(refusal);
    }
    upgrade_changes::check(config, store)?;

    if Record::read(data_dir)?.is_none_or(|record| record.snapshot.is_none()) {
        save_snapshot(data_dir, store).await?;
    }
    Ok(())
}

/// The reasons for which any trial of this version ends.
pub fn refusals(objects: &dyn Objects) -> Result<Vec<anyhow::Error>, anyhow::Error> {
    let mut refusals = Vec::new();
    let record = objects.read(&config_map::store_key())?;
    if !record.is_null() {
        refusals.extend(check_confirmed(&serde_json::from_value(record)?).err());
    }
    for node in objects.scan("nodes/") {
        refusals.extend(check_release(&node?).err());
    }
    Ok(refusals)
}

/// The upgrade would lock out a node that is too old. One that is not Ready may have been gone for long, and does not count.
fn check_release(node: &Value) -> Result<(), anyhow::Error> {
    let runtime = text(node, "/status/nodeInfo/containerRuntimeVersion");

    if has_condition(node, "Ready")
        && let Some(release) = runtime.strip_prefix("coracle://")
        && let Err(cause) = skew::check(release)
    {
        anyhow::bail!("{} {cause}", text(node, "/metadata/name"));
    }
    Ok(())
}

fn check_confirmed(record: &ConfigMap) -> Result<(), anyhow::Error> {
    anyhow::ensure!(
        !serves_unconfirmed(record),
        "nobody has confirmed this cluster's restore, so the new version would make it a rehearsal, without addresses, alerts or backups. If it \
         replaces the original, run `sudo {CONFIRM_COMMAND}` on a server, and upgrade again"
    );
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_ready_node_of_an_old_release_ends_a_trial() {
        for (runtime, ready, is_refused) in [
            ("coracle://0.0.1", "True", true),
            ("coracle://0.0.1", "Unknown", false),
            ("coracle://0.4.0", "True", false),
            ("", "True", false),
        ] {
            let node = json!({"status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "nodeInfo": {"containerRuntimeVersion": runtime},
            }});
            assert_eq!(check_release(&node).is_err(), is_refused, "{node}");
        }
    }
}
