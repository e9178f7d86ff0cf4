//! Begins a generation on a stopped server, by a restore or a recovery.

use super::{FILE, GenerationRecord, config_map};
use crate::membership::member_record::forget_members;
use crate::pki::AUTHORITY;
use crate::{ClusterConfig, SnapshotAccess};
use coracle_host::mirror;
use coracle_mesh::generation::Generation;
use coracle_mesh::identity::{
    AUTHORITY_FILES, Authority, KeyFiles, NodeIdentity, collect_keys, install_keys, pki_dir,
};
use coracle_mesh::join::Role;
use coracle_profile::StoreProfile;
use coracle_raft::RecoveryResult;
use coracle_snapshots::{Amendments, REVISION_BUMP, SnapshotHeader, fingerprint};
use coracle_store::StdDisk;
use std::path::Path;
use std::sync::Arc;

/// Makes this server the only voter of a new generation.
pub async fn recover(
    data_dir: &Path,
    profile: &StoreProfile,
) -> Result<RecoveryResult, anyhow::Error> {
    let store = data_dir.join("store");
    let own = GenerationRecord::read(data_dir)?.newest();
    // A removed server no longer speaks for its cluster.
    let next = if coracle_raft::is_retired(&store)? {
        own.restored(None)
    } else {
        own.recovered()
    };

    let recovered =
        coracle_raft::recover(Arc::new(StdDisk), &store, profile, REVISION_BUMP).await?;
    GenerationRecord::set(data_dir, next)?;
    Ok(recovered)
}

/// The generation that a restore begins.
pub struct RestorePlan<'a> {
    data_dir: &'a Path,
    generation: Generation,
    snapshot_revision: u64,
    /// A member's authority, if it was rotated after the snapshot. The other nodes may trust no other.
    newer_authority: Option<KeyFiles>,
}

impl<'a> RestorePlan<'a> {
    /// Call it before [`SnapshotAccess::revoke`], which forgets nodes.
    pub fn new(
        data_dir: &'a Path,
        head: &SnapshotHeader,
        snapshot: &SnapshotAccess,
    ) -> Result<RestorePlan<'a>, anyhow::Error> {
        let mut member = None;
        let mut newer_authority = None;
        if is_member(data_dir, head, snapshot)? {
            mirror::repair(&data_dir.join(FILE))?;
            member = Some(GenerationRecord::read(data_dir)?.newest());
            newer_authority =
                intact_authority(data_dir).filter(|keys| !is_authority_of(head, keys));
        }

        let generation = snapshot.generation.restored(member.as_ref());
        Ok(RestorePlan {
            data_dir,
            generation,
            snapshot_revision: head.revision,
            newer_authority,
        })
    }

    pub fn is_unconfirmed(&self) -> bool {
        self.generation.is_unconfirmed()
    }

    /// Adds the generation's changes to those of the restore.
    pub fn amend(
        &'a self,
        mut amendments: Amendments<'a>,
        snapshot: &SnapshotAccess,
    ) -> Amendments<'a> {
        amendments.later_generations = self
            .generation
            .number
            .saturating_sub(snapshot.generation.number + 1);
        let record = config_map::stored(&self.generation, self.snapshot_revision);
        amendments.added.insert(config_map::store_key(), record);

        if self.newer_authority.is_some() {
            let secrets = snapshot
                .key_secrets
                .iter()
                .filter(|key| key.ends_with(AUTHORITY.name));
            amendments.omitted.extend(secrets.cloned());
        }

        let revoke = amendments.prepare.take();
        amendments.prepare = Some(Box::new(move |pki: &Path| {
            self.prepare(pki).map_err(|cause| format!("{cause:#}"))?;
            revoke.map_or(Ok(()), |revoke| revoke(pki))
        }));
        amendments
    }

    fn prepare(&self, pki: &Path) -> Result<(), anyhow::Error> {
        if let Some(keys) = &self.newer_authority {
            for name in AUTHORITY_FILES {
                mirror::remove(&pki.join(name))?;
            }
            install_keys(pki, keys)?;
        }

        // After a crash, a rehearsal's store must not start as the real cluster's. An order is stored only after its
        // store, because the others would follow it in vain.
        if self.is_unconfirmed() {
            GenerationRecord::set(self.data_dir, self.generation.clone())?;
        }
        Ok(())
    }

    /// Call it when the restored store is in place.
    pub fn commit(&self) -> Result<(), anyhow::Error> {
        GenerationRecord::set(self.data_dir, self.generation.clone())?;
        forget_members(self.data_dir)
    }
}

/// Whether the directory provably belongs to a server of the snapshot's cluster.
fn is_member(
    data_dir: &Path,
    head: &SnapshotHeader,
    snapshot: &SnapshotAccess,
) -> Result<bool, anyhow::Error> {
    let Some(config) = ClusterConfig::read(data_dir)? else {
        return Ok(false);
    };
    anyhow::ensure!(
        config.role == Role::Server,
        "{}: this node's role is {}; restore on a server, or into an empty directory",
        data_dir.display(),
        config.role
    );
    if coracle_raft::is_retired(&data_dir.join("store"))? {
        return Ok(false);
    }
    if intact_authority(data_dir).is_some_and(|keys| is_authority_of(head, &keys)) {
        return Ok(true);
    }

    // The authority is lost or was rotated, but the snapshot may know this node's key.
    let identity = data_dir.join("identity");
    if NodeIdentity::check(&identity).is_err() {
        return Ok(false);
    }
    let own = NodeIdentity::open(&identity)?.id();
    Ok(snapshot.nodes.values().any(|(_, key)| *key == own))
}

/// `None`: it is damaged, which may be the reason for the restore.
fn intact_authority(data_dir: &Path) -> Option<KeyFiles> {
    let pki = pki_dir(data_dir);
    Authority::open_existing(&pki).ok()?;
    collect_keys(&pki, &AUTHORITY_FILES).ok()
}

fn is_authority_of(head: &SnapshotHeader, keys: &KeyFiles) -> bool {
    fingerprint(&keys.clone().into_iter().collect()) == head.cluster
}
