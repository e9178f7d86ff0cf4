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
use coracle_store::digest_engine::Trust;
use coracle_store::migration::{ConversionError, convert, set_layout_if_new};
use coracle_upgrade::node::guard::is_on_trial;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The store works on as before, so a day is enough to tell its owner.
const FAILED_CONVERSION_SHOWN: Duration = Duration::from_hours(24);

struct Database {
    dir: PathBuf,
    /// As it will be opened.
    trust: Trust,
}

/// The databases that a server or an agent may have.
fn databases(data_dir: &Path) -> std::io::Result<[Database; 2]> {
    let database = |dir, is_marked: bool| Database {
        dir,
        trust: if is_marked {
            Trust::Always
        } else {
            Trust::Never
        },
    };
    let store = data_dir.join("store");
    Ok([
        database(
            coracle_raft::database_directory(&store),
            coracle_raft::is_marked_for_migration(&store)?,
        ),
        database(
            coracle_agent_cache::database_directory(data_dir),
            coracle_agent_cache::is_marked_for_migration(data_dir)?,
        ),
    ])
}

/// While the previous release would start on the directory, even a repair must leave a database that it reads.
pub(crate) fn keep_previous_layout(data_dir: &Path) -> Result<(), anyhow::Error> {
    if !format::is_previous(data_dir)? {
        return Ok(());
    }
    for database in databases(data_dir)? {
        // A disk that cannot take this empty file takes no new database either.
        if let Err(error) = set_layout_if_new(&database.dir, Layout::Pages) {
            tracing::warn!(
                "{}: cannot record its layout: {error}",
                database.dir.display()
            );
        }
    }
    Ok(())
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
    for Database { dir, trust } in databases(data_dir)? {
        match convert(&dir, Layout::ValueFiles, trust) {
            // Opening it repairs it, or reports the cause.
            Err(error @ ConversionError::Unreadable(_)) => {
                tracing::warn!("{} is not converted yet, because {error}", dir.display());
            }
            converted => converted?,
        }
    }
    Ok(())
}

/// Gives the directory of a stopped node the format that the previous release reads. Blocks.
pub fn prepare_downgrade(data_dir: &Path) -> Result<(), anyhow::Error> {
    coracle_host::wait_until_unlocked(data_dir);
    let _lock = lock_directory(data_dir)?;
    format::check(data_dir)?;
    for Database { dir, trust } in databases(data_dir)? {
        convert(&dir, Layout::Pages, trust)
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

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_store::StdDisk;
    use coracle_store::digest_engine::DigestEngine;
    use coracle_store::engine::{Batch, Engine};

    #[test]
    fn a_database_has_value_files_only_while_the_format_keeps_the_previous_release_away() {
        let data_dir = tempfile::tempdir().unwrap();
        let data_dir = data_dir.path();
        let database = data_dir.join("store/db");
        let open = || DigestEngine::open(&StdDisk, &database, 1 << 20, Trust::Never).unwrap();
        let state = || {
            assert_eq!(open().digest().bytes, 100_001);
            let layout = Layout::of(&database).unwrap().unwrap();
            (format::is_previous(data_dir).unwrap(), layout)
        };

        // A trial repairs the store.
        std::fs::create_dir(data_dir.join("store")).unwrap();
        format::write(data_dir, PREVIOUS_FORMAT).unwrap();
        crate::data_dir::check_and_migrate(data_dir).unwrap();
        let mut batch = Batch::default();
        batch.put(vec![1], vec![0; 100_000]);
        let engine = open();
        engine.write(batch).and_then(|()| engine.flush()).unwrap();
        drop(engine);
        assert_eq!(state(), (true, Layout::Pages));

        convert_to_value_files(data_dir).unwrap();
        assert_eq!(state(), (false, Layout::ValueFiles));
        prepare_downgrade(data_dir).unwrap();
        assert_eq!(state(), (true, Layout::Pages));

        convert_to_value_files(data_dir).unwrap();
        std::fs::write(database.join("values/0"), "damaged").unwrap();
        prepare_downgrade(data_dir).unwrap_err();
        assert!(!format::is_previous(data_dir).unwrap());
    }
}
