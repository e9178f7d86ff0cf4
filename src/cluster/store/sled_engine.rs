//! The [`Engine`] on sled. It can close and open its database while in use, because sled's file never shrinks.

use super::StdDisk;
use super::database::{self, Database, Layout};
use super::disk::Disk;
use super::engine::{Batch, Engine, EngineError, Rows};
use super::migration::layout_if_new;
use super::sled_database::wait_until_unlocked;
use bytes::Bytes;
use parking_lot::RwLock;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Endings of the directory with the compact copy, and of the one that it replaces.
const NEW: &str = "new";
const OLD: &str = "old";
/// Size of a batch of the copy.
const COPY_BYTES: usize = 1024 * 1024;
/// A rewrite gives up while the log still has the 16 MiB below which it refuses writes.
pub(super) const COPY_FREE_BYTES_MIN: u64 = 24 * 1024 * 1024;
/// sled splits a page at this many rows, whatever their size, and then writes it and both halves.
const PAGE_ROWS: usize = 17;
/// How long new readers wait for earlier ones to finish. After that the database stays open.
const READERS_TIMEOUT: Duration = Duration::from_secs(2);
const READERS_POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub struct SledEngine {
    dir: PathBuf,
    cache_bytes: u64,
    /// As it was opened. Only a migration changes it, and then closes the engine.
    layout: Layout,
    /// An error: it could not be opened again.
    database: RwLock<Result<Arc<Database>, EngineError>>,
}

impl SledEngine {
    /// Opens or creates the database in `dir`.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<SledEngine, EngineError> {
        let database = open_database(dir, cache_bytes)?;
        Ok(SledEngine {
            dir: dir.to_owned(),
            cache_bytes,
            layout: database.layout(),
            database: RwLock::new(Ok(database)),
        })
    }

    fn database(&self) -> Result<Arc<Database>, EngineError> {
        self.database.read().clone()
    }

    pub(super) fn has_free_bytes(&self, bytes: u64) -> Result<bool, EngineError> {
        Ok(StdDisk.free_bytes(&self.dir)? >= bytes)
    }

    /// Closes the database, calls `meanwhile`, and opens it again. Does nothing if readers do not finish in time.
    fn reopen(&self, meanwhile: impl FnOnce() -> std::io::Result<()>) -> Result<(), EngineError> {
        self.flush()?;
        let mut slot = self.database.write();
        let until = Instant::now() + READERS_TIMEOUT;
        while slot.as_ref().is_ok_and(|open| Arc::strong_count(open) > 1) {
            if Instant::now() > until {
                return Ok(());
            }
            std::thread::sleep(READERS_POLL_INTERVAL);
        }
        slot.as_ref().map_err(Clone::clone)?.drop_cached_pages();
        *slot = Err(EngineError("the database is closed".to_owned()));
        let done = wait_until_unlocked(&self.dir).and_then(|()| Ok(meanwhile()?));
        *slot = open_database(&self.dir, self.cache_bytes);
        slot.clone().and(done)
    }

    /// Replaces the database by a compact copy with `layout`. The caller excludes writes.
    pub(super) fn rewrite(&self, layout: Layout) -> Result<(), EngineError> {
        let new = self.dir.with_extension(NEW);
        let replaced = self.copy_to(&new, layout).and_then(|()| {
            self.reopen(|| {
                rename(&self.dir, &self.dir.with_extension(OLD))?;
                rename(&new, &self.dir)
            })
        });
        replaced.and(Ok(coracle_host::remove_if_present(&new)?))
    }

    fn copy_to(&self, dir: &Path, layout: Layout) -> Result<(), EngineError> {
        let copy = Database::open(dir, COPY_BYTES as u64, layout)?;
        self.copy_rows(&copy)
            .inspect_err(|_| drop(copy.pages.truncate()))?;
        drop(copy);
        wait_until_unlocked(dir)
    }

    fn copy_rows(&self, copy: &Database) -> Result<(), EngineError> {
        let source = self.database()?;
        let (mut batch, mut bytes) = (Batch::default(), 0);
        let mut last_page = VecDeque::with_capacity(PAGE_ROWS);
        for row in source.rows_for_copy(copy) {
            let (key, value) = row?;
            if !copy.layout().has_own_file(value.len()) {
                last_page.truncate(PAGE_ROWS - 1);
                last_page.push_front(value.len() as u64);
            }
            bytes += key.len() + value.len();
            batch.put(key.into(), value.into());
            if bytes >= COPY_BYTES {
                let page_bytes: u64 = last_page.iter().sum();
                if !self.has_free_bytes(COPY_FREE_BYTES_MIN + 2 * page_bytes)? {
                    return Err(EngineError::disk_full());
                }
                copy.write(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        copy.write(batch)?;
        copy.finish_copy()
    }
}

/// Undoes or finishes a rewrite of the database in `dir` that was interrupted.
pub(super) fn finish_rewrite(dir: &Path) -> Result<(), EngineError> {
    let old = dir.with_extension(OLD);
    if !dir.try_exists()? && old.try_exists()? {
        rename(&old, dir)?;
    }
    coracle_host::remove_if_present(&old)?;
    Ok(coracle_host::remove_if_present(dir.with_extension(NEW))?)
}

fn open_database(dir: &Path, cache_bytes: u64) -> Result<Arc<Database>, EngineError> {
    finish_rewrite(dir)?;
    Database::open(dir, cache_bytes, layout_if_new(dir)?).map(Arc::new)
}

fn rename(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::rename(from, to)?;
    StdDisk.sync_dir(to.parent().unwrap_or(to))
}

impl Engine for SledEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.database()?.get(key)
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        match self.database() {
            Ok(database) => database::range(database, from, to),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.database()?.write(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.database()?.flush()
    }

    /// A database that is not open reports its error at the next write.
    fn has_space(&self, extra_bytes: u64) -> bool {
        self.database()
            .map_or(true, |open| open.has_space(extra_bytes))
    }

    fn write_error(&self) -> Option<EngineError> {
        self.database.try_read()?.as_ref().ok()?.write_error()
    }

    fn reload(&self) -> Result<(), EngineError> {
        self.reopen(|| Ok(()))
    }

    fn shrink(&self) -> Result<(), EngineError> {
        self.rewrite(self.layout)
    }

    fn has_own_file(&self, value_bytes: usize) -> bool {
        self.layout.has_own_file(value_bytes)
    }

    fn value_file_bytes(&self) -> u64 {
        self.database().map_or(0, |open| open.value_file_bytes())
    }

    fn size_on_disk(&self) -> Result<u64, EngineError> {
        self.database()?.size_on_disk()
    }
}
