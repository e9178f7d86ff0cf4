//! How a server leaves its generation, whether it restores, recovers or follows: it saves a snapshot, and forgets the members.

use super::GenerationRecord;
use crate::ClusterConfig;
use crate::membership::member_record::{MemberRecord, forget_members};
use coracle_mesh::generation::Generation;
use coracle_mesh::identity::pki_dir;
use coracle_profile::StoreProfile;
use coracle_snapshots::{REPLACED_PREFIX, Source};
use coracle_store::engine::EngineError;
use coracle_store::{StdDisk, Store};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns a function that saves a store as a snapshot, which undoes the change.
pub(super) fn snapshot_writer(
    data_dir: &Path,
    pki: PathBuf,
    node: String,
) -> impl FnOnce(Store) -> Result<PathBuf, EngineError> + Send + use<> {
    let directory = coracle_snapshots::directory(data_dir);
    move |store| {
        let source = Source { store, pki, node };
        let saved =
            coracle_snapshots::before_restore(&source, &directory, coracle_object::clock::now());
        saved.map_err(|error| EngineError(error.to_string()))
    }
}

/// Saves the store and keys that lie in `holder`. `None`: it has no objects. This applies the store's whole log, committed or not,
/// so the store must have left its cluster.
pub async fn save_store(
    data_dir: &Path,
    holder: &Path,
    profile: &StoreProfile,
) -> Result<Option<PathBuf>, anyhow::Error> {
    let store = holder.join("store");
    if !store.try_exists()? {
        return Ok(None);
    }
    let node = ClusterConfig::read(data_dir)?.map(|config| config.node_name);
    let save = snapshot_writer(data_dir, pki_dir(holder), node.unwrap_or_default());
    Ok(coracle_raft::read_stopped(Arc::new(StdDisk), &store, profile, save).await?)
}

/// Saves the store that the last restore has replaced.
pub(super) async fn save_replaced_store(
    data_dir: &Path,
    profile: &StoreProfile,
) -> Result<Option<PathBuf>, anyhow::Error> {
    let mut newest = None;
    for entry in data_dir.read_dir()? {
        let entry = entry?;
        let name = entry.file_name();
        let second = name
            .to_str()
            .and_then(|name| name.strip_prefix(REPLACED_PREFIX)?.parse::<i64>().ok());
        newest = newest.max(second.map(|second| (second, entry.path())));
    }
    match newest {
        Some((_, holder)) => save_store(data_dir, &holder, profile).await,
        None => Ok(None),
    }
}

/// `members` are those of the new generation, unless this server begins it. The generation is written last: until then, the
/// next start repeats the change.
pub(super) fn end(
    data_dir: &Path,
    generation: Generation,
    members: Option<MemberRecord>,
) -> Result<(), anyhow::Error> {
    match members {
        Some(members) => members.write(data_dir)?,
        None => forget_members(data_dir)?,
    }
    GenerationRecord::set(data_dir, generation)
}
