//! The raft log, in files of its own. The vote and the purge position, which rarely change, are rows of the storage
//! engine.

pub(crate) mod compaction;
pub(crate) mod disk_space;
pub(crate) mod disk_stall;
pub(crate) mod records;
pub(crate) mod segments;
pub(crate) mod view;
pub(crate) mod watermark;

use super::repair::State;
use super::replication::progress::ReplicationProgress;
use super::{NodeId, Types};
use crate::format::{self, Frozen};
use crate::types::{Entry, LogId, Vote};
use compaction::LogExtent;
use coracle_host::UrgentIo;
use coracle_store::disk::{Disk, blocking};
use coracle_store::encryption_keys::EncryptionKeys;
use coracle_store::engine::{Batch, Engine, EngineError};
use coracle_store::{Applier, OWNER};
use disk_stall::DiskStall;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    AnyError, EntryPayload, LogState, OptionalSend, RaftLogId, RaftLogReader, StorageError,
    StorageIOError,
};
use parking_lot::Mutex;
use segments::{AppendOutcome, Segments};
use std::fmt::Debug;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use view::LogView;
use watermark::Watermark;

const VOTE: &[u8] = &[OWNER, b'v'];
const PURGED: &[u8] = &[OWNER, b'p'];
/// Limit of the entries in one message, unless a single entry is longer.
const MESSAGE_BYTES: u64 = 512 * 1024;
/// Number of files of a short log, so that at most a quarter more than its limit is on disk.
const SMALL_FILES: u64 = 4;

/// Interval between checks for free space on a full disk.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The raft log. Clones share it.
#[derive(Debug, Clone)]
pub struct Log {
    disk: Arc<dyn Disk>,
    engine: Arc<dyn Engine>,
    applier: Arc<Applier>,
    /// Encrypts entries that contain Secrets.
    keys: Arc<EncryptionKeys>,
    segments: Arc<Mutex<Segments>>,
    watermark: Arc<Watermark>,
    tail: Arc<Mutex<Tail>>,
    pub(super) view: Arc<Mutex<LogView>>,
    stall: Arc<DiskStall>,
    replication_progress: Arc<ReplicationProgress>,
    /// This member's ID, if it must not resume an earlier leadership.
    stepped_down: Option<NodeId>,
    /// The index of the state machine's newest entry; `None`: no state machine runs beside the log.
    applied: Option<watch::Receiver<u64>>,
    /// Dropped with the last user of the engine, which closing waits for.
    _lease: mpsc::Sender<()>,
}

/// The end of the log, and the entries of the newest append, which are soon read again to be applied.
#[derive(Debug, Default)]
struct Tail {
    last: Option<LogId>,
    purged: Option<LogId>,
    newest: Vec<Entry>,
    /// Size of all entries in the files.
    bytes: u64,
}

impl Tail {
    fn read(
        files: &Segments,
        keys: &EncryptionKeys,
        purged: Option<LogId>,
    ) -> Result<Tail, EngineError> {
        let first = next_index(purged);
        let newest = match files.last() {
            Some(index) if index >= first => files.read(index, index + 1)?.pop(),
            _ => None,
        };
        let newest = newest.map(|bytes| records::read(keys, bytes)).transpose()?;
        Ok(Tail {
            last: newest.map(|entry| entry.log_id).or(purged),
            purged,
            bytes: files.bytes_from(first),
            ..Tail::default()
        })
    }
}

impl Log {
    pub fn open(
        disk: Arc<dyn Disk>,
        state: &State,
        segments: Segments,
        watermark: Watermark,
        stall: Arc<DiskStall>,
        lease: mpsc::Sender<()>,
    ) -> Result<Log, EngineError> {
        let engine: Arc<dyn Engine> = Arc::clone(&state.sealed) as _;
        let (applier, keys) = (Arc::clone(&state.applier), Arc::clone(state.sealed.keys()));
        let tail = Tail::read(&segments, &keys, read(&*engine, PURGED)?)?;
        Ok(Log {
            disk,
            engine,
            applier,
            keys,
            segments: Arc::new(Mutex::new(segments)),
            watermark: Arc::new(watermark),
            tail: Arc::new(Mutex::new(tail)),
            view: Arc::default(),
            stall,
            replication_progress: Arc::default(),
            stepped_down: None,
            applied: None,
            _lease: lease,
        })
    }

    /// Checks that the log continues the state at `applied`, and completes an interrupted purge. Returns the number of
    /// entries that neither of them has.
    pub fn check_against_state(&self, applied: Option<LogId>) -> Result<u64, EngineError> {
        let mut files = self.segments.lock();
        let mut tail = self.tail();
        let (needed, kept) = (next_index(applied), next_index(tail.purged));
        let first = files.first().unwrap_or(kept);
        if first > needed {
            return Ok(first - needed);
        }
        // After a repair. Earlier versions could also write the position before the state, or remove files without it.
        if !(first..=needed).contains(&kept) {
            tracing::warn!("moving the log's purge position from {kept} to {needed}");
            self.applier.flush_with(purge_position(applied)?)?;
            *tail = Tail::read(&files, &self.keys, applied)?;
        }
        if let Some(purged) = tail.purged.filter(|id| files.can_purge(id.index)) {
            // A killed process may have written the position without syncing it.
            self.engine.flush()?;
            files.purge(purged.index)?;
        }
        Ok(0)
    }

    /// Replaces a lost vote by an abstention in the newest term that this member is known to have seen.
    pub async fn restore_vote(
        &mut self,
        applied: Option<LogId>,
    ) -> Result<(), StorageError<NodeId>> {
        let last = self
            .tail()
            .last
            .max(applied)
            .map_or(0, |id| id.leader_id.term);
        let term = last.max(self.watermark.get().term);
        if self
            .read_vote()
            .await?
            .map_or(0, |vote| vote.leader_id.term)
            < term
        {
            self.save_vote(&abstention(term)).await?;
        }
        Ok(())
    }

    /// Makes each purge wait until the state machine has applied its entries.
    pub fn purge_only_applied(&mut self, applied: watch::Receiver<u64>) {
        self.applied = Some(applied);
    }

    /// The entries sent to followers before they are flushed here.
    pub fn ahead(&self) -> Arc<ReplicationProgress> {
        Arc::clone(&self.replication_progress)
    }

    /// Makes the log report that `member`, its owner, is not the leader, regardless of the stored vote: followers may
    /// have entries of that leadership that are missing here.
    pub fn step_down(&mut self, member: NodeId) {
        self.stepped_down = Some(member);
    }

    /// The log's files, for direct access.
    pub(super) fn segments(&self) -> Arc<Mutex<Segments>> {
        Arc::clone(&self.segments)
    }

    fn tail(&self) -> parking_lot::MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    /// Appends entries and returns once they are on stable storage.
    pub async fn append_flushed(&self, entries: Vec<Entry>) -> Result<(), EngineError> {
        let mut records = Vec::with_capacity(entries.len());
        for entry in &entries {
            match &entry.payload {
                EntryPayload::Normal(proposal) => proposal.mark.set(),
                EntryPayload::Membership(_) => self.view.lock().membership = Some(entry.log_id),
                EntryPayload::Blank => {}
            }
            records.push((entry.log_id.index, records::write(&self.keys, entry)?));
        }
        let bytes: u64 = records.iter().map(|(_, record)| record.len() as u64).sum();
        let prev = self.tail().last;
        let committed = self.view.lock().committed;
        self.replication_progress.send(prev, committed, &entries);
        let flushing = self.stall.begin();
        self.append_when_space(records).await?;
        drop(flushing);
        let mut tail = self.tail();
        tail.last = entries.last().map(|entry| entry.log_id).or(tail.last);
        tail.newest = entries;
        tail.bytes += bytes;
        Ok(())
    }

    /// Appends entries, waiting for free space if the disk is full: openraft would take an error for a permanent
    /// failure and stop.
    async fn append_when_space(&self, records: Vec<(u64, Vec<u8>)>) -> Result<(), EngineError> {
        let records = Arc::new(records);
        let mut logged = false;
        loop {
            let (again, watermark) = (Arc::clone(&records), Arc::clone(&self.watermark));
            let append = move |files: &mut Segments| {
                let _priority = UrgentIo::begin();
                let outcome = files.append(&again)?;
                if let (AppendOutcome::Flushed, Some((last, _))) = (outcome, again.last()) {
                    watermark.raise_end(last + 1);
                }
                Ok(outcome)
            };
            if self.with_segments(append).await? == AppendOutcome::Flushed {
                if logged {
                    self.stall.set_full(false);
                }
                return Ok(());
            }
            if !std::mem::replace(&mut logged, true) {
                self.stall.set_full(true);
                tracing::warn!(
                    "no space left on device: the raft log cannot be written until you free some space"
                );
            }
            tokio::select! {
                () = self.stall.waiting_stopped() => {
                    return Err(EngineError::disk_full());
                }
                () = tokio::time::sleep(SPACE_CHECK_INTERVAL) => {}
            }
        }
    }

    /// Drops applied entries from memory.
    pub fn drop_applied(&self, index: u64) {
        let mut tail = self.tail();
        if tail
            .newest
            .last()
            .is_some_and(|entry| entry.log_id.index <= index)
        {
            tail.newest = Vec::new();
        }
    }

    /// Limits each log file to a quarter of `bytes`, so that purged entries free disk space soon.
    pub async fn use_small_files(&self, bytes: u64) -> Result<(), EngineError> {
        self.with_segments(move |files| {
            files.limit_files(bytes / SMALL_FILES);
            Ok(())
        })
        .await
    }

    /// The log's range and size, from memory.
    pub fn extent(&self) -> LogExtent {
        let tail = self.tail();
        LogExtent {
            first: next_index(tail.purged),
            end: next_index(tail.last),
            bytes: tail.bytes,
        }
    }

    /// The first of the newest entries that together take at most `bytes`.
    pub async fn first_of_newest(&self, bytes: u64) -> Option<u64> {
        self.with_segments(move |files| Ok(files.first_of_newest(bytes)))
            .await
            .ok()
    }

    /// Runs `work` on the files on a blocking thread.
    pub(super) async fn with_segments<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Segments) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let segments = Arc::clone(&self.segments);
        blocking(&*self.disk, move || work(&mut segments.lock())).await
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError<NodeId>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        {
            let tail = self.tail();
            let first = tail.newest.first().map(|entry| entry.log_id.index);
            let last = tail.newest.last().map(|entry| entry.log_id.index);
            if let (Some(first), Some(last)) = (first, last)
                && first <= from
                && to <= last + 1
            {
                let entries = tail.newest.iter();
                return Ok(entries
                    .filter(|entry| (from..to).contains(&entry.log_id.index))
                    .cloned()
                    .collect());
            }
        }
        let keys = Arc::clone(&self.keys);
        self.with_segments(move |files| {
            let payloads = files.read(from, to)?.into_iter();
            payloads.map(|bytes| records::read(&keys, bytes)).collect()
        })
        .await
        .map_err(|e| StorageIOError::read_logs(AnyError::new(&e)).into())
    }

    /// Returns as many entries as fit into one message, but at least one.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError<NodeId>> {
        if end == start + 1 {
            // The usual case needs no wait for the files, which are locked during each append.
            return self.try_get_log_entries(start..end).await;
        }
        let end = self
            .with_segments(move |files| Ok(files.end_within(start, end, MESSAGE_BYTES)))
            .await
            .map_err(|e| StorageIOError::read_logs(AnyError::new(&e)))?;
        self.try_get_log_entries(start..end).await
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<NodeId>> {
        let tail = self.tail();
        Ok(LogState {
            last_purged_log_id: tail.purged,
            last_log_id: tail.last,
        })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError<NodeId>> {
        {
            let mut view = self.view.lock();
            (view.vote, view.membership) = (Some(*vote), None);
        }

        let mut batch = Batch::default();
        let bytes =
            encode(&Some(*vote)).map_err(|e| StorageIOError::write_vote(AnyError::new(&e)))?;
        batch.put(VOTE.to_vec(), bytes);
        let (engine, watermark) = (Arc::clone(&self.engine), Arc::clone(&self.watermark));
        let term = vote.leader_id.term;
        let _flushing = self.stall.begin();
        let done = blocking(&*self.disk, move || {
            let _priority = UrgentIo::begin();
            engine.write(batch)?;
            engine.flush()?;
            Ok(watermark.set_term(term)?)
        })
        .await;
        done.map_err(|e| StorageIOError::write_vote(AnyError::new(&e)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError<NodeId>> {
        let vote =
            stored_vote(&*self.engine).map_err(|e| StorageIOError::read_vote(AnyError::new(&e)))?;
        self.view.lock().vote = vote;
        Ok(vote.map(|vote| match self.stepped_down {
            // A vote for itself, as it was before others had confirmed it.
            Some(own) if vote.leader_id.voted_for() == Some(own) => {
                Vote::new(vote.leader_id.term, own)
            }
            _ => vote,
        }))
    }

    /// Kept in memory only: the committed position is determined again after a start.
    async fn save_committed(
        &mut self,
        committed: Option<LogId>,
    ) -> Result<(), StorageError<NodeId>> {
        self.view.lock().committed = committed;
        Ok(())
    }

    /// openraft appends one batch at a time and waits for its callback, so concurrent writes are grouped before they
    /// get here (`proposer`).
    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<Types>,
    ) -> Result<(), StorageError<NodeId>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let done = self.append_flushed(entries.into_iter().collect()).await;
        callback.log_io_completed(done.map_err(std::io::Error::other));
        Ok(())
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError<NodeId>> {
        let keys = Arc::clone(&self.keys);
        let (first, watermark) = (self.extent().first, Arc::clone(&self.watermark));
        let _flushing = self.stall.begin();
        let (last, bytes) = self
            .with_segments(move |files| {
                watermark.lower_end(from.index)?;
                files.truncate(from.index)?;
                // A purged record may still be in the file, encrypted with a key that is gone.
                let previous = from.index.saturating_sub(1).max(first);
                let before = files.read(previous, from.index)?.pop();
                let last = before
                    .map(|bytes| records::read(&keys, bytes))
                    .transpose()?;
                Ok((last, files.bytes_from(first)))
            })
            .await
            .map_err(|e| StorageIOError::write_logs(AnyError::new(&e)))?;
        let mut tail = self.tail();
        tail.newest.clear();
        tail.bytes = bytes;
        tail.last = last.map(|entry| entry.log_id).or(tail.purged);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError<NodeId>> {
        // openraft purges while it installs a snapshot. Until that is durable, the state needs the old log.
        if let Some(applied) = &mut self.applied
            && applied
                .wait_for(|index| *index >= upto.index)
                .await
                .is_err()
        {
            // The state machine has failed, and openraft stops with that error.
            return Ok(());
        }
        let (engine, applier) = (Arc::clone(&self.engine), Arc::clone(&self.applier));
        let may_wait = !self.stall.has_stopped_waiting();
        let _flushing = self.stall.begin();
        let purging = self.with_segments(move |files| {
            if !engine.has_space() {
                if !may_wait {
                    return Err(EngineError::disk_full());
                }
                // A later purge removes the files; a restart finds them unchanged. After a snapshot the next append
                // replaces them, so the position is written now, into the space that the engine has reserved.
                if files.last() >= Some(upto.index) {
                    return Ok(files.bytes_from(upto.index + 1));
                }
            }
            // The position must never be durable without the entries' effects, which only the log has so far.
            applier.flush_with(purge_position(Some(upto))?)?;
            files.purge(upto.index)?;
            Ok(files.bytes_from(upto.index + 1))
        });
        let bytes = purging
            .await
            .map_err(|e| StorageIOError::write_logs(AnyError::new(&e)))?;
        let mut tail = self.tail();
        tail.bytes = bytes;
        tail.newest.retain(|entry| entry.log_id.index > upto.index);
        tail.purged = Some(upto);
        if tail.last.get_log_index() < Some(upto.index) {
            tail.last = Some(upto);
        }
        Ok(())
    }
}

/// A vote for nobody: it refuses all candidates of its term, and follows that term's leader.
pub fn abstention(term: u64) -> Vote {
    Vote::new(term, 0)
}

pub fn stored_vote(engine: &dyn Engine) -> Result<Option<Vote>, EngineError> {
    read(engine, VOTE)
}

pub fn next_index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// The row that records `upto` as the last purged entry.
fn purge_position(upto: Option<LogId>) -> Result<Batch, EngineError> {
    let mut batch = Batch::default();
    batch.put(PURGED.to_vec(), encode(&upto)?);
    Ok(batch)
}

/// The index of an optional log ID.
trait LogIndex {
    fn get_log_index(&self) -> Option<u64>;
}

impl LogIndex for Option<LogId> {
    fn get_log_index(&self) -> Option<u64> {
        self.as_ref().map(|id| id.get_log_id().index)
    }
}

/// The index up to which the log was purged.
pub fn purged_index(engine: &dyn Engine) -> Result<Option<u64>, EngineError> {
    let purged: Option<LogId> = read(engine, PURGED)?;
    Ok(purged.map(|id| id.index))
}

pub fn encode(value: &impl Frozen) -> Result<Vec<u8>, EngineError> {
    postcard::to_allocvec(&value.to_layout())
        .map_err(|e| EngineError(format!("cannot encode a raft record: {e}")))
}

pub fn decode<T: Frozen>(bytes: &[u8]) -> Result<T, EngineError> {
    format::deserialize(&mut postcard::Deserializer::from_bytes(bytes))
        .map_err(|e| EngineError(format!("a raft record is damaged: {e}")))
}

fn read<T: Frozen>(engine: &dyn Engine, key: &[u8]) -> Result<Option<T>, EngineError> {
    let bytes = engine.get(key)?;
    let value: Option<Option<T>> = bytes.map(|bytes| decode::<Option<T>>(&bytes)).transpose()?;
    Ok(value.flatten())
}
