//! Encryption of a running member's Secrets: reports the keys in use and rotates them without interruption.

use super::log::compaction;
use super::log::durable::DurableWatch;
use super::log::purged_index;
use super::log::segments::Segments;
use super::open::Raft;
use super::snapshot::local::LocalSnapshot;
use super::snapshot::stream;
use crate::types::Consensus;
use coracle_store::Applier;
use coracle_store::disk::{Disk, blocking};
use coracle_store::encrypted_engine::EncryptedEngine;
use coracle_store::encryption_keys;
use coracle_store::engine::EngineError;
use openraft::async_runtime::WatchReceiver;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Rows to re-encrypt per step while writes wait.
const ROWS_PER_STEP: usize = 64;
/// Log records to check per step while the log waits.
const RECORDS_PER_STEP: u64 = 64;
/// Time for the writes under way to be applied. Without a quorum they never are.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to purge the log; the rest is purged later.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Shares state with a running [`Raft`], but does not prevent it from closing.
#[derive(Clone)]
pub struct EncryptionAtRest {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    sealed: Arc<EncryptedEngine>,
    applier: Arc<Applier>,
    segments: Arc<Mutex<Segments>>,
    local_snapshot: Arc<LocalSnapshot>,
    member: Consensus,
    log: DurableWatch,
}

/// The encryption keys and their use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionStatus {
    /// Oldest first; the last one encrypts new data.
    pub keys: Vec<KeyUsage>,
    /// Secrets not written since encryption was introduced.
    pub plain_secrets: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyUsage {
    /// Hexadecimal.
    pub id: String,
    pub current: bool,
    pub secrets: u64,
    pub log_records: u64,
}

/// For each key: Secrets and log records encrypted with it.
#[derive(Default)]
struct Usage {
    keys: BTreeMap<u32, (u64, u64)>,
    plain: u64,
}

impl Raft {
    /// The encryption of this member's Secrets.
    pub fn encryption_at_rest(&self) -> EncryptionAtRest {
        EncryptionAtRest {
            disk: Arc::clone(&self.disk),
            dir: self.dir.clone(),
            sealed: Arc::clone(&self.encrypted_engine),
            applier: Arc::clone(&self.applier),
            segments: Arc::clone(&self.segments),
            local_snapshot: Arc::clone(&self.local_snapshot),
            member: self.core.raft.clone(),
            log: self.core.log.clone(),
        }
    }
}

impl EncryptionAtRest {
    pub async fn status(&self) -> Result<EncryptionStatus, EngineError> {
        let usage = self.usage().await?;
        let ids = self.sealed.keys().ids();
        let keys = ids.iter().map(|id| {
            let (secrets, log_records) = usage.keys.get(id).copied().unwrap_or_default();
            KeyUsage {
                id: format!("{id:08x}"),
                current: Some(id) == ids.last(),
                secrets,
                log_records,
            }
        });
        Ok(EncryptionStatus {
            keys: keys.collect(),
            plain_secrets: usage.plain,
        })
    }

    /// Creates a new key and re-encrypts all existing data. Old keys are removed once they are unused. The result lists
    /// those still in use, for example by a log that could not be purged yet; [`EncryptionAtRest::finish_rotation`]
    /// continues.
    pub async fn rotate(&self) -> Result<EncryptionStatus, EngineError> {
        let sealed = Arc::clone(&self.sealed);
        blocking(&*self.disk, move || sealed.keys().rotate()).await?;
        self.finish_rotation().await
    }

    /// Whether no old keys or unencrypted Secrets remain.
    pub fn is_rotation_finished(&self) -> bool {
        self.sealed.keys().ids().len() == 1
    }

    /// Re-encrypts everything with the newest key and removes the others.
    pub async fn finish_rotation(&self) -> Result<EncryptionStatus, EngineError> {
        let mut from = Vec::new();
        loop {
            let (sealed, applier) = (Arc::clone(&self.sealed), Arc::clone(&self.applier));
            let step = move || applier.while_paused(|| sealed.reencrypt(&from, ROWS_PER_STEP));
            match blocking(&*self.disk, step).await? {
                Some(next) => from = next,
                None => break,
            }
        }
        let (sealed, applier) = (Arc::clone(&self.sealed), Arc::clone(&self.applier));
        blocking(&*self.disk, move || {
            sealed.write_proof()?;
            applier.flush()
        })
        .await?;
        self.purge_log().await?;
        let usage = self.usage().await?;
        let sealed = Arc::clone(&self.sealed);
        blocking(&*self.disk, move || {
            let used: Vec<u32> = usage.keys.into_keys().collect();
            sealed.keys().remove_unused(&used)
        })
        .await?;
        self.status().await
    }

    /// The last applied entry, once the whole present log is applied or [`APPLY_TIMEOUT`] has passed. The metrics can
    /// lag even behind an acknowledged write.
    async fn await_applied(&self) -> Result<Option<u64>, EngineError> {
        let segments = Arc::clone(&self.segments);
        let last = blocking(&*self.disk, move || Ok(segments.lock().last())).await?;

        let mut metrics = self.member.metrics();
        let applied = metrics.wait_until(|now| now.last_applied.map(|log| log.index) >= last);
        let _ = tokio::time::timeout(APPLY_TIMEOUT, applied).await;
        Ok(metrics.borrow_watched().last_applied.map(|log| log.index))
    }

    /// Purges the present entries from the log. If that fails, the old key stays and the status shows it.
    async fn purge_log(&self) -> Result<(), EngineError> {
        let Some(upto) = self.await_applied().await? else {
            return Ok(());
        };
        self.local_snapshot.renew(&self.member).await;
        if !compaction::purge_upto(&self.member, upto).await {
            tracing::warn!("cannot purge the log, keeping an old encryption key");
            return Ok(());
        }

        let purged = self.log.wait_for(|log| log.purged >= Some(upto));
        if !matches!(
            tokio::time::timeout(PURGE_TIMEOUT, purged).await,
            Ok(Ok(()))
        ) {
            tracing::warn!("cannot purge the log yet, keeping an old encryption key");
        }
        Ok(())
    }

    async fn usage(&self) -> Result<Usage, EngineError> {
        let this = self.clone();
        blocking(&*self.disk, move || {
            let mut usage = Usage::default();
            for (key, rows) in this.sealed.usage()? {
                match key {
                    Some(key) => usage.keys.entry(key).or_default().0 += rows,
                    None => usage.plain += rows,
                }
            }
            this.count_records(&mut usage)?;
            for key in stream::keys_in_use(&*this.disk, &this.dir)? {
                usage.keys.entry(key).or_default();
            }
            Ok(usage)
        })
        .await
    }

    /// Ignores purged records: they may still be in a file with others, but are never read again.
    fn count_records(&self, usage: &mut Usage) -> Result<(), EngineError> {
        let mut from = purged_index(&*self.sealed)?.map_or(0, |index| index + 1);
        loop {
            let segments = self.segments.lock();
            let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
                return Ok(());
            };
            from = from.max(first);
            if from > last {
                return Ok(());
            }
            let records = segments.read(from, from + RECORDS_PER_STEP)?;
            // Otherwise the next step would take the lock before a waiting append.
            MutexGuard::unlock_fair(segments);

            from += RECORDS_PER_STEP;
            for key in records
                .iter()
                .filter_map(|record| encryption_keys::key_of(record))
            {
                usage.keys.entry(key).or_default().1 += 1;
            }
        }
    }
}
