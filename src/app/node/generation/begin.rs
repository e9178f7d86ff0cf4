//! Begins a generation on a stopped server, by a restore or a recovery.
//!
//! Each records its generation before it changes the store. After an interruption, the node's next start completes it.

use super::{FILE, GenerationRecord, config_map, ending};
use crate::data_dir::{format, private_file};
use crate::membership::token_revocation;
use crate::pki::AUTHORITY;
use crate::{ClusterConfig, SnapshotAccess};
use anyhow::Context;
use coracle_host::{lock_directory, mirror};
use coracle_mesh::Role;
use coracle_mesh::generation::Generation;
use coracle_mesh::identity::{
    AUTHORITY_FILES, Authority, KeyFiles, NodeIdentity, collect_keys, install_keys, pki_dir,
};
use coracle_profile::StoreProfile;
use coracle_raft::RecoveryResult;
use coracle_snapshots::{
    Amendments, RESTORE_DIRECTORY, REVISION_BUMP, SnapshotHeader, fingerprint,
};
use coracle_store::StdDisk;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Makes this server the only voter of a new generation.
pub async fn recover(
    data_dir: &Path,
    profile: &StoreProfile,
    revokes_tokens: bool,
) -> Result<RecoveryResult, anyhow::Error> {
    let _lock = lock_directory(data_dir)?;
    resume_restore(data_dir)?;
    let recovered = recover_locked(data_dir, profile, revokes_tokens).await;
    let record = GenerationRecord::read(data_dir);
    if record.is_ok_and(|record| record.recovering.is_some()) {
        return recovered.context("the recovery has begun, and the node's next start completes it");
    }
    recovered
}

/// A repetition counts as another generation, because it may raise the revision again.
async fn recover_locked(
    data_dir: &Path,
    profile: &StoreProfile,
    revokes_tokens: bool,
) -> Result<RecoveryResult, anyhow::Error> {
    let store = data_dir.join("store");
    let mut record = GenerationRecord::read(data_dir)?;
    let own = record.newest();
    // A removed server no longer speaks for its cluster.
    let next = if coracle_raft::is_retired(&store)? {
        own.restored(None)
    } else {
        own.recovered()
    };

    record.recovering = Some(next.clone());
    let note = || {
        if revokes_tokens {
            token_revocation::request(data_dir)?;
        }
        record.write(data_dir).map_err(std::io::Error::other)
    };
    let recovered =
        coracle_raft::recover(Arc::new(StdDisk), &store, profile, REVISION_BUMP, note).await?;
    // It has the objects as they were. A full disk must not prevent the recovery.
    if let Err(error) = ending::save_store(data_dir, data_dir, profile).await {
        tracing::warn!("no snapshot was saved: {error:#}");
    }
    ending::end(data_dir, next, None)?;
    Ok(recovered)
}

/// Completes an interrupted restore or recovery. The caller has locked the directory.
pub(crate) async fn resume(data_dir: &Path, profile: &StoreProfile) -> Result<(), anyhow::Error> {
    let was_restoring = restored_generation_file(data_dir).try_exists()?;
    resume_restore(data_dir)?;
    if was_restoring && let Err(error) = ending::save_replaced_store(data_dir, profile).await {
        tracing::warn!("the previous store was not saved as a snapshot: {error:#}");
    }

    if GenerationRecord::read(data_dir)?.recovering.is_some() {
        tracing::warn!("completing an interrupted recovery");
        // The command has requested the revocation of tokens already.
        recover_locked(data_dir, profile, false)
            .await
            .context("cannot complete the interrupted recovery")?;
    }
    Ok(())
}

/// It lies beside the new store once that is complete, and until it is in place.
fn restored_generation_file(data_dir: &Path) -> PathBuf {
    data_dir.join(RESTORE_DIRECTORY).join(FILE)
}

fn resume_restore(data_dir: &Path) -> Result<(), anyhow::Error> {
    let meaning = "belongs to an interrupted restore and is damaged; delete it, and restore again";
    let Some(generation) = private_file::read(&restored_generation_file(data_dir), meaning)? else {
        return Ok(());
    };

    tracing::warn!("completing an interrupted restore");
    coracle_snapshots::resume_restore(data_dir, coracle_object::clock::now())?;
    end_restore(data_dir, generation)
}

fn end_restore(data_dir: &Path, generation: Generation) -> Result<(), anyhow::Error> {
    ending::end(data_dir, generation, None)?;

    coracle_host::remove_if_present(data_dir.join(RESTORE_DIRECTORY))?;
    Ok(std::fs::File::open(data_dir)?.sync_all()?)
}

/// What the user has said about a restore on an empty board.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePurpose {
    Rehearsal,
    Replacement,
}

/// The generation that a restore begins.
pub struct RestorePlan<'a> {
    data_dir: &'a Path,
    generation: Generation,
    snapshot_revision: u64,
    /// A member's authority, if it was rotated after the snapshot. The other nodes may trust no other.
    newer_authority: Option<KeyFiles>,
}

/// From here on, the built store takes the place of the old one. The previous release would misread it.
fn decide_restore(data_dir: &Path, generation: &Generation) -> Result<(), anyhow::Error> {
    format::raise(data_dir, format::FORMAT)?;
    private_file::write(&restored_generation_file(data_dir), generation)
}

impl<'a> RestorePlan<'a> {
    /// Call it before [`SnapshotAccess::revoke`], which forgets nodes.
    pub fn new(
        data_dir: &'a Path,
        head: &SnapshotHeader,
        snapshot: &SnapshotAccess,
        purpose: Option<RestorePurpose>,
    ) -> Result<RestorePlan<'a>, anyhow::Error> {
        resume_restore(data_dir)?;

        let mut member = None;
        let mut newer_authority = None;
        if is_member(data_dir, head, snapshot)? {
            mirror::repair(&data_dir.join(FILE))?;
            member = Some(GenerationRecord::read(data_dir)?.newest().clone());
            newer_authority =
                intact_authority(data_dir).filter(|keys| !is_authority_of(head, keys));
        }

        let mut generation = snapshot.generation.restored(member.as_ref());
        match purpose {
            Some(RestorePurpose::Replacement) => {
                generation = generation.confirmed([]).unwrap_or(generation);
            }
            Some(RestorePurpose::Rehearsal) => anyhow::ensure!(
                generation.is_unconfirmed(),
                "nothing was restored: this board is a server of the snapshot's cluster, so a restore here sets the whole cluster back; rehearse on a spare board"
            ),
            None => anyhow::ensure!(
                !generation.is_unconfirmed(),
                "nothing was restored: this board is not a server of the original cluster. Pass --confirm if the original is lost and this board replaces it, or --rehearsal to try the snapshot while the original keeps its boards and addresses"
            ),
        }
        Ok(RestorePlan {
            data_dir,
            generation,
            snapshot_revision: head.revision,
            newer_authority,
        })
    }

    pub fn is_rehearsal(&self) -> bool {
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
        config_map::add_to(&mut amendments, &self.generation, self.snapshot_revision);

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
            revoke.map_or(Ok(()), |revoke| revoke(pki))?;
            decide_restore(self.data_dir, &self.generation).map_err(|cause| format!("{cause:#}"))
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
        Ok(())
    }

    /// Says so if the restore has failed too late to be undone.
    pub fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        if restored_generation_file(self.data_dir).exists() {
            return error.context("the restore has begun, and the node's next start completes it");
        }
        error
    }

    /// Call it when the restored store is in place.
    pub fn commit(&self) -> Result<(), anyhow::Error> {
        end_restore(self.data_dir, self.generation.clone())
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn with_two_stores() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for part in [
            "pki/old",
            "store/old",
            "restoring/pki/new",
            "restoring/store/new",
        ] {
            fs::create_dir_all(root.path().join(part)).unwrap();
        }
        root
    }

    #[test]
    fn a_decided_restore_is_completed_after_any_step() {
        let steps = [
            ("pki", "old-pki"),
            ("restoring/pki", "pki"),
            ("store", "old-store"),
            ("restoring/store", "store"),
        ];
        for done in 0..=steps.len() {
            let root = with_two_stores();
            let dir = root.path();
            let generation = Generation::default().recovered();
            format::write(dir, format::PREVIOUS_FORMAT).unwrap();
            decide_restore(dir, &generation).unwrap();
            assert!(!format::is_previous(dir).unwrap());
            for (from, to) in steps.iter().take(done) {
                fs::rename(dir.join(from), dir.join(to)).unwrap();
            }

            resume_restore(dir).unwrap();

            assert!(
                dir.join("pki/new").exists() && dir.join("store/new").exists(),
                "{done}"
            );
            assert_eq!(GenerationRecord::read(dir).unwrap().current, generation);
            assert!(!dir.join(RESTORE_DIRECTORY).exists());
        }
    }

    #[test]
    fn a_half_built_store_is_not_used() {
        let root = with_two_stores();
        resume_restore(root.path()).unwrap();
        assert!(root.path().join("store/old").exists());
    }
}
