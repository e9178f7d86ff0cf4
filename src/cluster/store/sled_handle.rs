//! Keeps calls away from a sled database in which they would never return.
//!
//! When sled cannot write a blob, it returns the error but keeps its reservation in the log. A flush, a drop, and a read of a
//! page in that part of the log then wait for ever, with a lock that all databases of the process share. A read can be the
//! cause too, because it splits and merges pages.

use super::engine::EngineError;
use parking_lot::RwLock;
use std::io::ErrorKind;
use std::sync::OnceLock;

/// The directory where sled stores pages too large for its log, one file each, without syncing them.
pub const BLOBS: &str = "blobs";

#[derive(Debug)]
pub struct SledHandle {
    db: sled::Db,
    /// Calls wait for a batch here and not inside sled, so that they see its error.
    batch: RwLock<()>,
    write_error: OnceLock<EngineError>,
}

impl SledHandle {
    pub fn new(db: sled::Db) -> SledHandle {
        SledHandle {
            db,
            batch: RwLock::new(()),
            write_error: OnceLock::new(),
        }
    }

    /// For reads and flushes.
    pub fn call<T>(
        &self,
        call: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T, EngineError> {
        let _no_batch = self.batch.read();
        self.check()?;
        call(&self.db).map_err(|error| {
            if self.is_damage(&error) {
                error.into()
            } else {
                self.record(error)
            }
        })
    }

    pub fn apply_batch(&self, batch: sled::Batch) -> Result<(), EngineError> {
        let _alone = self.batch.write();
        self.check()?;
        self.db
            .apply_batch(batch)
            .map_err(|error| self.record(error))
    }

    pub fn size_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.db.size_on_disk()?)
    }

    /// Also has the error of one of sled's threads, which do not always wake the flush that waits for them.
    pub fn write_error(&self) -> Option<EngineError> {
        let of_threads = || self.db.context.global_error().err().map(EngineError::from);
        self.write_error.get().cloned().or_else(of_threads)
    }

    fn record(&self, error: sled::Error) -> EngineError {
        self.write_error.get_or_init(|| error.into()).clone()
    }

    /// Once sled has recorded an error itself, it waits for nothing, and still answers reads.
    fn check(&self) -> Result<(), EngineError> {
        match self.write_error.get() {
            Some(error) if self.db.context.global_error().is_ok() => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// Whether a page could not be read. The other pages stay readable, and the database can be closed for its repair.
    fn is_damage(&self, error: &sled::Error) -> bool {
        let sled::Error::Io(error) = error else {
            return true;
        };
        match error.kind() {
            ErrorKind::UnexpectedEof => true,
            ErrorKind::NotFound => self.db.context.path.join(BLOBS).is_dir(),
            _ => coracle_host::mirror::is_damage(error),
        }
    }
}

impl Drop for SledHandle {
    fn drop(&mut self) {
        if self.check().is_err() {
            // Its file stays open and locked until the process ends.
            std::mem::forget(self.db.clone());
        }
    }
}
