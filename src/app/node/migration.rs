//! Opens data directories that earlier releases have written, and gives them back to the previous release.
//!
//! Format 4 stores large values outside sled's pages. A directory gets it only when its upgrade can no longer fail.
//!
//! Format 3 only adds files and rows to format 2, so the older version still runs on it when an upgrade is rolled back. It
//! keeps no checksums up to date, but it rewrites `host.json` without its field `format` at every start. That tells this
//! version to take them again.

use crate::data_dir::format::{self, FORMAT, PREVIOUS_FORMAT};
use crate::data_dir::host_record::{self, HostRecord};
use crate::data_dir::small_files;
use crate::membership::cluster_config::ClusterConfig;
use crate::membership::member_record::{self, MemberRecord};
use anyhow::Context;
use coracle_host::{lock_directory, mirror};
use coracle_mesh::PeerId;
use coracle_node_health::storage;
use coracle_store::Layout;
use coracle_store::migration::{ConversionError, convert};
use coracle_upgrade::node::guard::is_on_trial;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The store works on as before, so a day is enough to tell its owner.
const FAILED_CONVERSION_SHOWN: Duration = Duration::from_hours(24);

/// The databases that a server or an agent may have.
fn databases(data_dir: &Path) -> [PathBuf; 2] {
    [
        coracle_raft::database_directory(&data_dir.join("store")),
        coracle_agent_cache::database_directory(data_dir),
    ]
}

/// Gives the directory of a starting node today's format, unless the old binary may come back. Call it before the store
/// or the replica is opened.
pub(crate) async fn convert_databases(data_dir: &Path) -> Result<(), anyhow::Error> {
    if is_on_trial(data_dir) {
        return Ok(());
    }

    let data_dir = data_dir.to_owned();
    if let Err(error) =
        tokio::task::spawn_blocking(move || convert_to_value_files(&data_dir)).await?
    {
        storage::report_problem(
            format!(
                "the store keeps its old layout, which takes more memory and space, because its conversion has failed: {error:#}"
            ),
            "check the disk and its free space, then restart the node",
            FAILED_CONVERSION_SHOWN,
        );
    }
    Ok(())
}

fn convert_to_value_files(data_dir: &Path) -> Result<(), anyhow::Error> {
    format::raise(data_dir, FORMAT)?;
    for database in databases(data_dir) {
        match convert(&database, Layout::ValueFiles) {
            // Opening it repairs the damage, or reports it.
            Err(ConversionError::Unreadable(_)) => {}
            converted => converted?,
        }
    }
    Ok(())
}

/// Gives the directory of a stopped node the format that the previous release reads. Blocks.
pub fn prepare_downgrade(data_dir: &Path) -> Result<(), anyhow::Error> {
    coracle_host::wait_until_unlocked(data_dir);
    let _lock = lock_directory(data_dir)?;
    for database in databases(data_dir) {
        convert(&database, Layout::Pages)
            .context("the store cannot be converted for the older version")?;
    }
    format::write(data_dir, PREVIOUS_FORMAT)
}

/// Trusts the files as they are if an older version was the last to run here. Can be repeated after a crash.
pub(crate) fn migrate(data_dir: &Path) -> Result<(), anyhow::Error> {
    let Some(record) = read_if_unversioned(data_dir) else {
        return Ok(());
    };
    tracing::info!("migrating the data directory to format {PREVIOUS_FORMAT}");
    let store = data_dir.join("store");
    let migrating = || {
        if store.try_exists()? {
            coracle_raft::mark_for_migration(&store)?;
        }
        coracle_agent_cache::mark_for_migration(data_dir)?;
        for path in small_files::all(data_dir)? {
            mirror::forget_copy(&path)?;
        }
        // The older version has not followed changes of the members.
        mirror::remove(&data_dir.join(member_record::FILE))
    };
    migrating().with_context(|| format!("{}: cannot migrate the data", data_dir.display()))?;
    record.write(data_dir)
}

/// The host record, if an older version has written it. Damage leaves no valid record with exactly their fields.
fn read_if_unversioned(data_dir: &Path) -> Option<HostRecord> {
    let text = std::fs::read(data_dir.join(host_record::FILE)).ok()?;
    let fields: serde_json::Map<_, _> = serde_json::from_slice(&text).ok()?;
    let is_old = |name: &String| ["run_dir", "cgroup_root", "network"].contains(&name.as_str());
    fields
        .keys()
        .all(is_old)
        .then(|| serde_json::from_slice(&text).ok())?
}

/// For a node that ran with an older version: the members at its join, or itself if it has created the cluster.
pub(crate) fn guess_members(config: &ClusterConfig, own: PeerId) -> MemberRecord {
    let contacts = config.contacts.iter().map(|contact| contact.id.0);
    MemberRecord {
        voters: contacts.chain([own.0]).collect(),
        addresses: BTreeMap::new(),
    }
}
