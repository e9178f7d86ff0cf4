//! The store: all objects of the cluster by key and revision, on disk, with bounded memory.
//!
//! The [`Applier`] gets ordered transactions from its owner, which has made them durable. [`Store`] reads, lists and
//! watches objects; it returns `Compacted` for revisions that the history no longer has.
//!
//! - A transaction takes effect completely at one revision, or not at all. Revisions only increase.
//! - A list shows exactly one revision, even during writes. A long read pins its revision ([`PinnedRevision`]).
//! - Changes are buffered and written to the engine in large batches, so frequently changed objects are rarely written.
//!   Revision and the owner's tag are in the same atomic batch as the objects.
//! - Memory is bounded by the profile (engine cache, history).
//!
//! The store does not flush by itself: its owner can replay transactions, and calls [`Applier::flush`] before it
//! discards them. It knows nothing of raft or HTTP. Except for `encrypted_engine`, `summaries` and watches by a
//! field, an object is bytes with an offset for its revision.

mod apply;
mod cache_estimate;
mod database;
pub mod digest_engine;
pub mod disk;
pub mod encrypted_engine;
pub mod encryption_keys;
pub mod engine;
mod file_engine;
mod history;
pub mod key_encryption_key;
mod key_filter;
mod list;
pub mod migration;
mod pinned;
mod pins;
mod rows;
mod scan;
mod sled_database;
mod sled_engine;
#[cfg(test)]
mod sled_error_tests;
mod sled_handle;
mod small_disk;
mod spill;
mod std_disk;
mod subscriptions;
mod summaries;
mod usage;
mod value_files;
mod watch;
mod write_buffer;

#[cfg(test)]
mod database_tests;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod pinned_tests;
#[cfg(test)]
mod summaries_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod usage_tests;
#[cfg(test)]
mod write_buffer_tests;

pub use apply::Applier;
pub use database::Layout;
pub use list::PAGE_BYTES_MAX;
pub use pinned::PinnedRevision;
pub use pins::PinError;
pub use rows::OWNER;
pub use rows::{Row, object_key, objects_end};
pub use scan::Scan;
pub use sled_engine::SledEngine;
pub use small_disk::SmallDisk;
pub use spill::SpillOptions;
pub use std_disk::{StdDisk, is_out_of_inodes};
pub use subscriptions::FieldValue;
pub use usage::{CollectionUsage, Weigh};
pub use watch::Watch;

use bytes::Bytes;
use digest_engine::Digest;
use engine::{Engine, EngineError};
use history::History;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use write_buffer::WriteBuffer;

/// Objects in memory while their digest is computed.
const DIGEST_PAGE_ROWS: usize = 64;

/// The cluster's revision: one counter for all keys, incremented by every committed transaction.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Revision(pub u64);

/// `<resource>/<namespace>/<name>`, or `<resource>/<name>` without a namespace; the resource includes its group, if any
/// (`pods/default/web`, `deployments.apps/default/web`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(pub String);

/// A stored object: its final JSON with `metadata.resourceVersion`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub key: Key,
    /// The revision of the last change, which is the object's resourceVersion.
    pub revision: Revision,
    pub json: Bytes,
}

/// An object to be written: JSON with an empty `resourceVersion`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Body {
    pub json: Bytes,
    /// Offset in `json` for the decimal revision (between the quotes of `"resourceVersion":""`).
    pub revision_at: u32,
}

/// The condition on a key for a transaction to take effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    Absent,
    /// The key's last change must have this revision.
    Revision(Revision),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    Put {
        key: Key,
        body: Body,
        expect: Expect,
    },
    Delete {
        key: Key,
        expect: Expect,
    },
    /// Only checks the condition.
    Check {
        key: Key,
        expect: Expect,
    },
}

/// Operations that take effect together at one revision, or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Txn {
    pub ops: Vec<Op>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOutcome {
    Committed {
        revision: Revision,
    },
    /// The first operation whose condition failed; nothing was changed.
    Conflict {
        key: Key,
        current: Option<Revision>,
    },
}

/// A change in a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub key: Key,
    pub revision: Revision,
    /// The object after the change; `None`: deleted. The last state of a deleted object is in `before`; watchers show
    /// it with `revision` as its resourceVersion.
    pub after: Option<Bytes>,
    /// The object before the change; `None`: created.
    pub before: Option<Bytes>,
}

#[derive(Debug, Clone, Default)]
pub struct ListOptions {
    /// Only keys with this prefix.
    pub prefix: String,
    /// The state at this revision; `None`: the current one.
    pub at: Option<Revision>,
    /// Only keys after this one, from a continue token.
    pub after: Option<Key>,
    /// Maximum number of items; `None` or 0: all. A page with a limit also ends after [`PAGE_BYTES_MAX`].
    pub limit: Option<usize>,
    /// Whether to count the keys after the page, which takes as long as reading them.
    pub counts_remaining: bool,
}

#[derive(Debug, Clone)]
pub struct Page {
    pub items: Vec<Stored>,
    /// The revision of the page.
    pub revision: Revision,
    /// Whether `limit` truncated the list.
    pub more: bool,
    /// Number of keys after this page, if they were counted and are not too many.
    pub remaining: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The history no longer includes this revision; list again (HTTP 410).
    #[error("revision {} is gone: history starts at {}; list again and watch from the list's resourceVersion", asked.0, oldest.0)]
    Compacted { asked: Revision, oldest: Revision },
    #[error("revision {} is in the future: the store is at {}", asked.0, current.0)]
    Future { asked: Revision, current: Revision },
    #[error("store on disk: {0}")]
    Disk(#[from] EngineError),
    #[error(transparent)]
    Pin(#[from] PinError),
}

/// The store for readers. Clones share it.
#[derive(Debug, Clone)]
pub struct Store {
    shared: Arc<StoreState>,
}

/// State shared by readers, watches and the applier.
#[derive(Debug)]
struct StoreState {
    engine: Arc<dyn Engine>,
    /// Locked only briefly, never during engine access.
    history: Mutex<History>,
    /// Applied changes that are not in the engine yet. Read this before the engine: rows are removed only after the
    /// engine has them.
    write_buffer: Mutex<WriteBuffer>,
    /// Held while transactions are applied, so that a reader can block writes as a last resort.
    applying: Mutex<()>,
    /// The revision, for those who follow all changes.
    changes: tokio::sync::watch::Sender<Revision>,
    is_closed: AtomicBool,
    usage: usage::Usage,
    summaries: summaries::Summaries,
}

impl StoreState {
    /// Locks the history. After a panic it stays usable: a half-done change matters less than stopping all reads.
    fn window(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }
}

impl StoreState {
    fn dirty(&self) -> MutexGuard<'_, WriteBuffer> {
        self.write_buffer.lock()
    }

    /// Every write of objects to the engine passes here.
    fn write(&self, batch: engine::Batch) -> Result<(), EngineError> {
        let updates = self.summaries.prepare(&batch);
        self.engine.write(batch)?;
        self.summaries.apply(updates);
        Ok(())
    }

    fn row(&self, key: &Key) -> Result<Option<Row>, EngineError> {
        if let Ok(row) = self.dirty().get(&key.0) {
            return Ok(row);
        }
        let bytes = self.engine.get(&rows::object_key(&key.0))?;
        bytes.map(Row::decode).transpose()
    }
}

impl Store {
    /// The revision of the newest applied change.
    pub fn revision(&self) -> Revision {
        self.shared.window().revision()
    }

    /// The current object of `key`.
    pub fn get(&self, key: &Key) -> Result<Option<Stored>, StoreError> {
        let row = self.shared.row(key)?;
        Ok(row.map(|row| Stored {
            key: key.clone(),
            revision: row.revision,
            json: row.json,
        }))
    }

    /// A page of the objects whose keys have a prefix, sorted by key.
    pub fn list(&self, options: &ListOptions) -> Result<Page, StoreError> {
        list::list(&self.shared, options, list::Detail::Object)
    }

    /// All objects whose keys have a prefix, sorted by key. Only `chunk_rows` of them are in memory at a time.
    pub fn scan(&self, prefix: &str, chunk_rows: usize) -> Scan<'_> {
        Scan::new(self, prefix, chunk_rows)
    }

    /// The digest of all objects at `revision`, which is the same on all healthy servers.
    pub fn digest_at(&self, revision: Revision) -> Result<Digest, StoreError> {
        let mut digest = Digest::default();
        for object in self.scan("", DIGEST_PAGE_ROWS).at(revision) {
            let object = object?;
            digest.add(object.key.0.as_bytes(), &object.json);
        }
        Ok(digest)
    }

    /// All changes after `from` to keys with `prefix`, oldest first, followed by new ones.
    pub fn watch(&self, prefix: &str, from: Revision) -> Result<Watch, StoreError> {
        Watch::start(&self.shared, prefix, None, from)
    }

    /// The same for objects that have a value before or after their change. Changes of others do not wake or end the
    /// watch, but it may yield some.
    pub fn watch_by_field(
        &self,
        prefix: &str,
        field: FieldValue<'_>,
        from: Revision,
    ) -> Result<Watch, StoreError> {
        Watch::start(&self.shared, prefix, Some(field), from)
    }

    /// Drops the history up to `revision`; later watches and lists at or before it return `Compacted`. The current
    /// revision always stays valid.
    pub fn compact(&self, revision: Revision) {
        self.shared.window().compact(revision);
    }

    /// Ends all watches.
    pub fn close(&self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        self.shared.window().wake_all();
    }
}
