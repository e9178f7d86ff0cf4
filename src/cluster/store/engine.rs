//! The storage engine interface: an ordered map of bytes, with atomic batches and an explicit flush.
//!
//! All other code uses this trait, so that engines can be exchanged and compared. Engines need no snapshots:
//! [`super::Store`] reconstructs older states from its history.

use bytes::Bytes;
use postcard::{DecodeError, DeserializerError};

const BATCH_ROWS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 2 << 20;

/// An error of the storage engine or its disk.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct EngineError(pub String);

impl EngineError {
    pub fn disk_full() -> EngineError {
        EngineError("no space left on device; free some space".to_owned())
    }

    /// `what` cannot be decoded. postcard's own messages are only the names of its variants, such as "Pop".
    pub fn damaged<P, F>(what: &str, error: &DeserializerError<P, F>) -> EngineError {
        let problem = match error {
            DeserializerError::Decode(DecodeError::Pop(_)) => "it ends too early",
            _ => "it has an invalid value",
        };
        EngineError(format!("{what} is damaged: {problem}"))
    }
}

/// A stored key and its value.
pub type Pair = (Bytes, Bytes);

/// Rows in ascending order of their keys.
pub type Rows<'a> = Box<dyn Iterator<Item = Result<Pair, EngineError>> + 'a>;

/// Puts and deletions that are written atomically.
#[derive(Debug, Default)]
pub struct Batch {
    /// `None` deletes the key.
    pub rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Batch {
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.rows.push((key, Some(value)));
    }
    pub fn delete(&mut self, key: Vec<u8>) {
        self.rows.push((key, None));
    }

    /// Whether a long job should write this batch and begin another, which bounds its memory.
    pub fn is_full(&self) -> bool {
        let values = self.rows.iter().filter_map(|(_, value)| value.as_ref());
        self.rows.len() >= BATCH_ROWS_MAX || values.map(Vec::len).sum::<usize>() >= BATCH_BYTES_MAX
    }
}

/// An ordered key-value storage engine.
pub trait Engine: std::fmt::Debug + Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// False if the key certainly has no row. Never waits for the disk.
    fn may_contain(&self, _key: &[u8]) -> bool {
        true
    }

    /// Rows with `from <= key < to`; none if `from >= to`. Concurrently written rows may or may not be included.
    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_>;

    /// Writes `batch` atomically, also in a crash. A later batch never survives a crash that an earlier one did not.
    fn write(&self, batch: Batch) -> Result<(), EngineError>;

    /// Makes everything written so far durable. Does nothing if it already is.
    fn flush(&self) -> Result<(), EngineError>;

    /// Whether the disk has space for the usual writes between two flushes, and for more. Callers check this first,
    /// because an engine may not recover from a full disk.
    fn has_space(&self, _extra_bytes: u64) -> bool {
        true
    }

    /// Whether a value of this size is stored apart, so that its deletion takes no space. Never blocks.
    fn has_own_file(&self, _value_bytes: usize) -> bool {
        false
    }

    /// The size of all values that are stored apart.
    fn value_file_bytes(&self) -> u64 {
        0
    }

    /// The error after which the engine writes no more, even if no call has returned it yet. Never blocks.
    fn write_error(&self) -> Option<EngineError> {
        None
    }

    /// Forgets all cached data and opens the files again, as after a reboot. The caller excludes writes.
    fn reload(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Rewrites the files without their unused space. The caller excludes writes.
    fn shrink(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Size of the engine's files in bytes.
    fn size_on_disk(&self) -> Result<u64, EngineError>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_described_in_words() {
        let message = |bytes: &[u8]| {
            let error = postcard::from_bytes::<bool>(bytes).unwrap_err();
            EngineError::damaged("the row", &error).0
        };
        assert_eq!(message(&[]), "the row is damaged: it ends too early");
        assert_eq!(message(&[2]), "the row is damaged: it has an invalid value");
    }
}
