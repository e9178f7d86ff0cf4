//! Applies ordered transactions to the store. There is one [`Applier`], whose owner decides on the order.

use super::engine::{Batch, Engine, EngineError};
use super::history::{History, HistoryEntry};
use super::pins::Pin;
use super::rows::{self, Head, Row};
use super::spill::SpillOptions;
use super::write_buffer::WriteBuffer;
use super::{Change, Expect, Key, Op, Revision, Store, StoreState, Txn, TxnOutcome};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// Deletions per batch when the whole state is replaced.
const REPLACE_ROWS: usize = 256;

/// Applies transactions in order, without flushing.
#[derive(Debug)]
pub struct Applier {
    shared: Arc<StoreState>,
    /// Held while the engine is written. Lock it before `applying`.
    writing: Mutex<()>,
    half_full: Notify,
    spill: Option<SpillOptions>,
}

/// The state of keys changed by earlier transactions of the same batch.
type BatchState = HashMap<Key, Option<Row>>;

#[derive(Debug, thiserror::Error)]
enum TryApplyError {
    #[error("a row has to be read from the engine")]
    WouldBlock,
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl Applier {
    /// Opens the store of an engine, and returns the tag stored with its newest state. History starts at its revision.
    pub fn open(
        engine: Arc<dyn Engine>,
        history_entries: usize,
        history_bytes: usize,
    ) -> Result<(Applier, Vec<u8>), EngineError> {
        let head = read_head(&*engine)?;
        let window = History::new(head.revision, history_entries, history_bytes);
        let shared = Arc::new(StoreState {
            engine,
            history: Mutex::new(window),
            applying: Mutex::new(()),
            write_buffer: Mutex::new(WriteBuffer::default()),
            changes: tokio::sync::watch::Sender::new(head.revision),
            is_closed: false.into(),
            usage: super::usage::Usage::default(),
            summaries: super::summaries::Summaries::default(),
        });
        let applier = Applier {
            shared,
            writing: Mutex::new(()),
            half_full: Notify::new(),
            spill: None,
        };
        Ok((applier, head.tag))
    }

    /// Lets pinned revisions use the disk. Otherwise they keep all their old rows in memory.
    pub fn with_spill(mut self, options: SpillOptions) -> Applier {
        self.spill = Some(options);
        self
    }

    /// The store for readers.
    pub fn store(&self) -> Store {
        Store {
            shared: Arc::clone(&self.shared),
        }
    }

    /// Applies `txns` in order; `tag` is written to the engine in the same atomic batch.
    pub fn apply<'a>(
        &self,
        txns: impl IntoIterator<Item = &'a Txn>,
        tag: &[u8],
    ) -> Result<Vec<TxnOutcome>, EngineError> {
        let outcomes = {
            let _applying = self.shared.applying.lock();
            let outcomes = self.apply_in_memory(txns, tag, |key| self.shared.row(key))?;
            if let Some(options) = &self.spill {
                for pin in self.full_pins() {
                    pin.spill(options);
                }
            }
            outcomes
        };
        let is_full = || self.shared.dirty().full();
        // On a full disk changes stay in memory. They cannot exceed the log, which waits for space as well.
        if is_full() && self.has_space() {
            let _writing = self.writing.lock();
            // A flush may have made room meanwhile.
            if is_full() {
                self.write_buffer_out(Batch::default())?;
            }
        }
        Ok(outcomes)
    }

    /// Like [`Applier::apply`], but never waits for the disk. `None`: it would have to, and has done nothing.
    pub fn try_apply<'a>(
        &self,
        txns: impl IntoIterator<Item = &'a Txn>,
        tag: &[u8],
    ) -> Option<Result<Vec<TxnOutcome>, EngineError>> {
        let _applying = self.shared.applying.try_lock()?;
        if self.shared.dirty().full() || !self.full_pins().is_empty() {
            return None;
        }

        match self.apply_in_memory(txns, tag, |key| self.row_from_memory(key)) {
            Ok(outcomes) => Some(Ok(outcomes)),
            Err(TryApplyError::Engine(error)) => Some(Err(error)),
            Err(TryApplyError::WouldBlock) => None,
        }
    }

    /// The pins that have to move their rows to the disk.
    fn full_pins(&self) -> Vec<Arc<Pin>> {
        let Some(options) = &self.spill else {
            return Vec::new();
        };
        let history = self.shared.window();
        history.pins.larger_than(options.memory_bytes_max)
    }

    fn row_from_memory(&self, key: &Key) -> Result<Option<Row>, TryApplyError> {
        // In this order, because a row reaches the engine before it leaves the buffer.
        if let Ok(row) = self.shared.dirty().get(&key.0) {
            return Ok(row);
        }
        if self.shared.engine.may_contain(&rows::object_key(&key.0)) {
            return Err(TryApplyError::WouldBlock);
        }
        Ok(None)
    }

    /// Changes nothing if `read` fails. The caller holds `applying`.
    fn apply_in_memory<'a, E: From<EngineError>>(
        &self,
        txns: impl IntoIterator<Item = &'a Txn>,
        tag: &[u8],
        read: impl Fn(&Key) -> Result<Option<Row>, E>,
    ) -> Result<Vec<TxnOutcome>, E> {
        let start = self.shared.window().revision();
        let mut revision = start;
        let mut touched = BatchState::new();
        let mut past = Vec::new();
        let mut outcomes = Vec::new();
        for txn in txns {
            let before = match check(txn, &touched, &read)? {
                Checked::Holds(before) => before,
                Checked::Conflict(key, current) => {
                    outcomes.push(TxnOutcome::Conflict { key, current });
                    continue;
                }
            };
            for (op, row) in txn.ops.iter().zip(&before) {
                if let (Op::Check { key, .. }, Some(row)) = (op, row)
                    && !touched.contains_key(key)
                {
                    self.shared.dirty().keep_checked(&key.0, row.clone());
                }
            }
            let next = Revision(revision.0 + 1);
            let changes = changes(txn, before, next, &mut touched)?;
            if !changes.is_empty() {
                revision = next;
                past.extend(changes);
            }
            outcomes.push(TxnOutcome::Committed { revision });
        }
        let changes = past.iter().map(|entry| &entry.change);
        self.shared.usage.record(changes);
        for entry in &past {
            if let Some(row) = entry.before.as_ref().filter(|row| row.revision <= start)
                && !self.shared.engine.has_own_file(row.json.len())
            {
                self.shared
                    .dirty()
                    .count_replaced(&entry.change.key.0, row.json.len());
            }
        }

        // Add to the history first: a list that reads a new row must be able to undo it.
        self.shared.window().stage(past);
        {
            let mut dirty = self.shared.dirty();
            for (key, row) in touched {
                dirty.set(key.0, row);
            }
            dirty.set_head(revision, tag);
            if dirty.half_full() {
                self.half_full.notify_waiters();
            }
        }
        let changed = self.shared.window().publish(revision);
        // Outside the lock, which each watch takes.
        for subscription in changed {
            subscription.wake();
        }
        self.announce(revision);
        Ok(outcomes)
    }

    /// Replaces the whole state with `objects` at `revision`. Not atomic: the caller must be able to repeat it after a
    /// crash.
    pub fn replace(
        &self,
        objects: impl Iterator<Item = Result<(String, Row), EngineError>>,
        revision: Revision,
        tag: &[u8],
    ) -> Result<(), EngineError> {
        let _writing = self.writing.lock();
        let _applying = self.shared.applying.lock();
        let engine = &self.shared.engine;
        self.shared.window().pins.begin_replacement();
        *self.shared.dirty() = WriteBuffer::default();
        self.shared.usage.forget();
        let (from, to) = (rows::object_key(""), rows::objects_end(""));
        loop {
            let mut batch = Batch::default();
            for row in engine.range(&from, &to).take(REPLACE_ROWS) {
                batch.delete(row?.0.to_vec());
            }
            if batch.rows.is_empty() {
                break;
            }
            self.shared.write(batch)?;
        }
        let mut batch = Batch::default();
        for object in objects {
            let (key, row) = object?;
            batch.put(rows::object_key(&key), row.encode());
            if batch.is_full() {
                self.shared.write(std::mem::take(&mut batch))?;
            }
        }
        batch.put(rows::HEAD.to_vec(), encode_head(revision, tag)?);
        self.shared.write(batch)?;
        self.shared.window().reset(revision);
        self.shared.window().pins.end_replacement();
        self.announce(revision);
        Ok(())
    }

    /// Sets revision and tag without a change, for a new cluster on this store.
    pub fn set_position(&self, revision: Revision, tag: &[u8]) {
        let _applying = self.shared.applying.lock();
        self.shared.dirty().set_head(revision, tag);
        self.shared.window().reset(revision);
        self.announce(revision);
    }

    /// Runs `work` while no transaction is applied or written to the engine.
    pub fn while_paused<T>(&self, work: impl FnOnce() -> T) -> T {
        let _writing = self.writing.lock();
        let _applying = self.shared.applying.lock();
        work()
    }

    /// Whether the disk has space for a flush.
    pub fn has_space(&self) -> bool {
        self.shared.engine.has_space(self.deletion_cost())
    }

    /// Whether a flush that can wait should, because its deletions would leave too little space for new writes.
    pub fn should_delay_flush(&self, needed_by_writes: u64) -> bool {
        let cost = self.deletion_cost();
        cost > 0 && !self.shared.engine.has_space(cost + needed_by_writes)
    }

    /// Deleting rows from sled first takes space: it writes their pages again, and keeps the old ones for a while.
    fn deletion_cost(&self) -> u64 {
        2 * self.shared.dirty().deleted_bytes()
    }

    /// Makes all applied changes durable. Writes nothing if nothing changed or the disk is full.
    pub fn flush(&self) -> Result<(), EngineError> {
        if !self.has_space() {
            return Err(EngineError::disk_full());
        }
        self.flush_with(Batch::default())
    }

    /// Makes all applied changes durable, in one atomic batch with the owner's `rows`. The caller checks for free space.
    pub fn flush_with(&self, rows: Batch) -> Result<(), EngineError> {
        {
            let _writing = self.writing.lock();
            self.write_buffer_out(rows)?;
        }
        self.shared.engine.flush()
    }

    /// Writes the buffered changes and `more` to the engine. The caller holds `writing`; transactions are applied meanwhile.
    fn write_buffer_out(&self, more: Batch) -> Result<(), EngineError> {
        let changes = self.shared.dirty().clone();
        let mut batch = changes.batch()?.unwrap_or_default();
        batch.rows.extend(more.rows);
        if !batch.rows.is_empty() {
            self.shared.write(batch)?;
            self.shared.dirty().remove_written(&changes);
        }
        Ok(())
    }

    /// Waits for a change that leaves the buffer at least half full. A flush that starts then does not hold up later changes.
    pub async fn half_full(&self) {
        self.half_full.notified().await;
    }

    /// Notifies of every applied change.
    pub fn subscribe(&self) -> tokio::sync::watch::Receiver<Revision> {
        self.shared.changes.subscribe()
    }

    fn announce(&self, revision: Revision) {
        self.shared.changes.send_replace(revision);
    }
}

/// Checks the conditions of `txn`.
fn check<E>(
    txn: &Txn,
    touched: &BatchState,
    read: impl Fn(&Key) -> Result<Option<Row>, E>,
) -> Result<Checked, E> {
    let mut rows = Vec::with_capacity(txn.ops.len());
    for op in &txn.ops {
        let (Op::Put { key, expect, .. } | Op::Delete { key, expect } | Op::Check { key, expect }) =
            op;
        let row = match touched.get(key) {
            Some(row) => row.clone(),
            None => read(key)?,
        };
        let current = row.as_ref().map(|row| row.revision);
        let holds = match expect {
            Expect::Absent => current.is_none(),
            Expect::Revision(revision) => current == Some(*revision),
        };
        if !holds {
            return Ok(Checked::Conflict(key.clone(), current));
        }
        rows.push(row);
    }
    Ok(Checked::Holds(rows))
}

/// Whether a transaction's conditions hold.
enum Checked {
    /// With the row of each operation's key before the transaction.
    Holds(Vec<Option<Row>>),
    /// The first key whose condition fails, and its revision.
    Conflict(Key, Option<Revision>),
}

/// The changes by `txn`, which are added to `touched`. `rows`: those of its keys before it.
fn changes(
    txn: &Txn,
    rows: Vec<Option<Row>>,
    revision: Revision,
    touched: &mut BatchState,
) -> Result<Vec<HistoryEntry>, EngineError> {
    let mut changes = Vec::new();
    for (op, row) in txn.ops.iter().zip(rows) {
        let (key, json) = match op {
            Op::Check { .. } => continue,
            Op::Delete { key, .. } => (key, None),
            Op::Put { key, body, .. } => {
                let json = rows::insert_revision(body, revision).ok_or_else(|| {
                    EngineError(format!(
                        "{}: the revision's offset is outside the body",
                        key.0
                    ))
                })?;
                (key, Some(json))
            }
        };
        // An earlier operation of the transaction may have changed the same key.
        let before = touched.get(key).cloned().unwrap_or(row);
        if json.is_none() && before.is_none() {
            continue;
        }
        let created = before.as_ref().map_or(revision, |row| row.created);
        let after = json.map(|json| Row {
            revision,
            created,
            json,
        });
        changes.push(HistoryEntry {
            change: Change {
                key: key.clone(),
                revision,
                after: after.as_ref().map(|row| row.json.clone()),
                before: before.as_ref().map(|row| row.json.clone()),
            },
            before,
            applied_at: tokio::time::Instant::now(),
        });
        touched.insert(key.clone(), after);
    }
    Ok(changes)
}

fn read_head(engine: &dyn Engine) -> Result<Head, EngineError> {
    let Some(bytes) = engine.get(rows::HEAD)? else {
        return Ok(Head::default());
    };
    postcard::from_bytes(&bytes).map_err(|e| EngineError::damaged("the head row", &e))
}

fn encode_head(revision: Revision, tag: &[u8]) -> Result<Vec<u8>, EngineError> {
    let tag = tag.to_vec();
    Head { revision, tag }.encode()
}
