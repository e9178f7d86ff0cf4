//! The state machine: passes committed entries to the store's applier and records the position.

use super::log::encode;
use super::repair::State;
use super::snapshot::stream::{self, SnapshotStream};
use super::{NodeId, Outcomes, Proposal, Types};
use crate::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership};
use coracle_store::Applier;
use coracle_store::disk::{Disk, DiskPool, blocking};
use coracle_store::engine::EngineError;
use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageError, StorageIOError,
};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// The position of the state, written in the same atomic batch as the state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
}

/// A snapshot whose transfer was interrupted.
pub type InterruptedSnapshot = Arc<Mutex<Option<Snapshot>>>;

/// openraft's state machine.
#[derive(Debug)]
pub struct StateMachine {
    disk: Arc<dyn Disk>,
    applier: Arc<Applier>,
    progress: Progress,
    dir: PathBuf,
    witness: bool,
    /// A snapshot whose transfer was interrupted, to be continued.
    unsent: InterruptedSnapshot,
    /// The position last reported to openraft as a snapshot.
    built: Option<LogId>,
    /// Index of the newest applied entry.
    applied: watch::Sender<u64>,
    _lease: mpsc::Sender<()>,
}

impl StateMachine {
    /// `dir` is for incoming snapshots.
    pub fn open(
        disk: Arc<dyn Disk>,
        state: &State,
        dir: PathBuf,
        witness: bool,
        unsent: InterruptedSnapshot,
        lease: mpsc::Sender<()>,
    ) -> StateMachine {
        let (applier, progress) = (Arc::clone(&state.applier), state.progress.clone());
        let progress_built = progress.applied;
        let machine = StateMachine {
            disk,
            applier,
            progress,
            dir,
            witness,
            unsent,
            built: progress_built,
            applied: watch::channel(0).0,
            _lease: lease,
        };
        machine.report();
        machine
    }

    pub fn last_applied(&self) -> Option<LogId> {
        self.progress.applied
    }

    /// Notifies of newly applied entries.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    fn report(&self) {
        let index = self.progress.applied.map_or(0, |applied| applied.index);
        self.applied.send_replace(index);
    }

    /// Describes the current state as a snapshot; its rows are read only during the transfer.
    fn snapshot(&self) -> Result<Option<Snapshot>, EngineError> {
        let Some(applied) = self.progress.applied else {
            return Ok(None);
        };
        let store = self.applier.store();
        Ok(Some(Snapshot {
            meta: SnapshotMeta {
                last_log_id: Some(applied),
                last_membership: self.progress.membership.clone(),
                snapshot_id: format!("{applied}"),
            },
            snapshot: Box::new(SnapshotStream::outgoing(store, encode(&self.progress)?)),
        }))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId>, StoredMembership), StorageError<NodeId>> {
        let Progress {
            applied,
            membership,
        } = self.progress.clone();
        Ok((applied, membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcomes>, StorageError<NodeId>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut progress = self.progress.clone();
        let mut groups: Vec<Proposal> = Vec::new();
        let mut counts = Vec::new();
        for entry in entries {
            progress.applied = Some(entry.log_id);
            let mut count = 0;
            match entry.payload {
                EntryPayload::Blank => {}
                // A witness does not apply entries.
                EntryPayload::Normal(_) if self.witness => {}
                EntryPayload::Normal(proposal) => {
                    count = proposal.txns.len();
                    groups.push(proposal);
                }
                EntryPayload::Membership(membership) => {
                    progress.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
            }
            counts.push(count);
        }
        let applier = Arc::clone(&self.applier);
        let tag = encode(&progress)
            .map_err(|e| StorageIOError::write_state_machine(AnyError::new(&e)))?;
        // The switch to another thread and back takes longer than applying one entry.
        let applied = match &groups[..] {
            [only] if self.disk.pool() == DiskPool::Threads => {
                applier.try_apply(only.txns.iter(), &tag)
            }
            _ => None,
        };
        let outcomes = if let Some(outcomes) = applied {
            outcomes
        } else {
            let apply =
                move || applier.apply(groups.iter().flat_map(|group| group.txns.iter()), &tag);
            blocking(&*self.disk, apply).await
        };
        let outcomes =
            outcomes.map_err(|e| StorageIOError::write_state_machine(AnyError::new(&e)))?;
        self.progress = progress;
        self.report();
        let mut outcomes = outcomes.into_iter();
        Ok(counts
            .into_iter()
            .map(|count| Outcomes(outcomes.by_ref().take(count).collect()))
            .collect())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.built = self.progress.applied;
        SnapshotBuilder {
            snapshot: self.snapshot(),
        }
    }

    async fn begin_receiving_snapshot(
        &mut self,
    ) -> Result<Box<SnapshotStream>, StorageError<NodeId>> {
        let transfer = SnapshotStream::incoming(&self.disk, &self.dir).await;
        transfer
            .map(Box::new)
            .map_err(|e| StorageIOError::write_snapshot(None, AnyError::new(&e)).into())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotStream>,
    ) -> Result<(), StorageError<NodeId>> {
        self.built = meta.last_log_id;
        let error = |e: EngineError| {
            StorageIOError::write_snapshot(Some(meta.signature()), AnyError::new(&e))
        };
        let progress = Progress {
            applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        if self.witness {
            // A witness has no state: it only records the others' position.
            let tag = encode(&progress).map_err(error)?;
            let applier = Arc::clone(&self.applier);
            let writing = blocking(&*self.disk, move || {
                applier.apply(&[], &tag)?;
                applier.flush()
            });
            writing.await.map_err(error)?;
            self.progress = progress;
            self.report();
            return Ok(());
        }
        let file = snapshot
            .finish(&self.disk, &self.dir)
            .await
            .map_err(error)?;
        let (applier, dir) = (Arc::clone(&self.applier), self.dir.clone());
        let disk = Arc::clone(&self.disk);
        let installed = blocking(&*self.disk, move || {
            stream::install(&disk, &applier, &dir, &file)
        })
        .await;
        let installed = installed.map_err(error)?;
        if installed.applied != progress.applied {
            let cause = EngineError(format!(
                "the snapshot contains the state at {:?}, but {:?} was announced",
                installed.applied, progress.applied
            ));
            return Err(error(cause).into());
        }
        self.progress = installed;
        self.report();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError<NodeId>> {
        let unsent = {
            let mut unsent = self.unsent.lock();
            unsent.take()
        };
        // An older one than last reported to openraft would not match the log.
        if let Some(unsent) = unsent.filter(|unsent| unsent.meta.last_log_id >= self.built) {
            return Ok(Some(unsent));
        }
        self.snapshot()
            .map_err(|e| StorageIOError::read_snapshot(None, AnyError::new(&e)).into())
    }
}

/// A snapshot is the state on disk and needs no building. Purging the log flushes that state first.
#[derive(Debug)]
pub struct SnapshotBuilder {
    snapshot: Result<Option<Snapshot>, EngineError>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError<NodeId>> {
        let result = std::mem::replace(&mut self.snapshot, Ok(None));
        match result {
            Ok(Some(snapshot)) => Ok(snapshot),
            Ok(None) => Err(StorageIOError::read_snapshot(
                None,
                AnyError::error("nothing is applied yet, or this builder was already used"),
            )
            .into()),
            Err(e) => Err(StorageIOError::read_snapshot(None, AnyError::new(&e)).into()),
        }
    }
}
