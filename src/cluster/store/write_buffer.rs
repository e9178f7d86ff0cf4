//! Buffers applied changes, to write them to the engine in large batches.

use super::Revision;
use super::engine::{Batch, EngineError};
use super::rows::{self, Head, Row};
use std::collections::BTreeMap;

/// Limit of buffered rows. With [`BYTES_MAX`] it bounds the memory used to save writes.
const ROWS_MAX: usize = 2048;
/// Limit of buffered keys and JSON, in bytes.
const BYTES_MAX: usize = 2 * 1024 * 1024;
/// Limits of the rows that are kept because transactions check them: their number, and the size of each.
const CHECKED_MAX: usize = 16;
const CHECKED_BYTES_MAX: usize = 4096;

/// The newest state of every key changed since the last write to the engine.
#[derive(Debug, Default, Clone)]
pub struct WriteBuffer {
    /// `None`: deleted.
    pub rows: BTreeMap<String, Option<Row>>,
    bytes: usize,
    /// The size of the rows in sled's pages that the changes replace or delete.
    replaced_bytes: usize,
    head: Option<Head>,
    /// Unchanged rows that transactions have checked, such as the namespace of each new object. A read from sled would wait
    /// while a batch is written.
    checked: BTreeMap<String, Row>,
}

/// Only the engine knows the row.
#[derive(Debug)]
pub struct NotBuffered;

impl WriteBuffer {
    /// The current row of a key, if the buffer knows it.
    pub fn get(&self, key: &str) -> Result<Option<Row>, NotBuffered> {
        if let Some(row) = self.rows.get(key) {
            return Ok(row.clone());
        }
        self.checked.get(key).cloned().map(Some).ok_or(NotBuffered)
    }

    /// Keeps the current row of a key until it changes.
    pub fn keep_checked(&mut self, key: &str, row: Row) {
        if row.json.len() <= CHECKED_BYTES_MAX && !self.checked.contains_key(key) {
            if self.checked.len() == CHECKED_MAX {
                self.checked.clear();
            }
            self.checked.insert(key.to_owned(), row);
        }
    }

    pub fn set(&mut self, key: String, row: Option<Row>) {
        self.checked.remove(&key);
        self.bytes += weight(&key, row.as_ref());
        let length = key.len();
        if let Some(old) = self.rows.insert(key, row) {
            self.bytes -= length + old.map_or(0, |row| row.json.len());
        }
    }

    /// Call it before [`WriteBuffer::set`], with the size of the key's row until then.
    pub fn count_replaced(&mut self, key: &str, bytes: usize) {
        if !self.rows.contains_key(key) {
            self.replaced_bytes = self.replaced_bytes.saturating_add(bytes);
        }
    }

    /// By how much the changes shrink the rows, if that is much, or else 0.
    pub fn deleted_bytes(&self) -> u64 {
        let bytes = self.replaced_bytes.saturating_sub(self.bytes);
        if bytes >= BYTES_MAX / 2 {
            bytes as u64
        } else {
            0
        }
    }

    pub fn set_head(&mut self, revision: Revision, tag: &[u8]) {
        self.head = Some(Head {
            revision,
            tag: tag.to_vec(),
        });
    }

    pub fn full(&self) -> bool {
        self.rows.len() >= ROWS_MAX || self.bytes >= BYTES_MAX
    }

    pub fn half_full(&self) -> bool {
        self.rows.len() >= ROWS_MAX / 2 || self.bytes >= BYTES_MAX / 2 || self.deleted_bytes() > 0
    }

    /// Drops the changes of an earlier copy of this buffer, which the engine now has. Later changes stay.
    pub fn remove_written(&mut self, written: &WriteBuffer) {
        let revision = |row: &Option<Row>| row.as_ref().map(|row| row.revision);
        self.rows
            .retain(|key, row| written.rows.get(key).map(revision) != Some(revision(row)));
        self.bytes = self
            .rows
            .iter()
            .map(|(key, row)| weight(key, row.as_ref()))
            .sum();
        self.replaced_bytes = self.replaced_bytes.saturating_sub(written.replaced_bytes);
        if self.head == written.head {
            self.head = None;
        }
    }

    /// All changes as one batch; `None` if there are none.
    pub fn batch(&self) -> Result<Option<Batch>, EngineError> {
        let Some(head) = &self.head else {
            return Ok(None);
        };
        let mut batch = Batch::default();
        for (key, row) in &self.rows {
            let row = row.as_ref().map(Row::encode);
            batch.rows.push((rows::object_key(key), row));
        }
        batch.put(rows::HEAD.to_vec(), head.encode()?);
        Ok(Some(batch))
    }
}

fn weight(key: &str, row: Option<&Row>) -> usize {
    key.len() + row.map_or(0, |row| row.json.len())
}
