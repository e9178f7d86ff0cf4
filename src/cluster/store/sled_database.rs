//! An open sled database; only this file and `sled_handle` use sled.

use super::StdDisk;
use super::cache_estimate::{Access, CacheEstimate};
use super::disk::{Disk, DiskFile};
use super::engine::{Batch, Engine, EngineError, Rows};
use super::sled_handle::{BLOBS, SledHandle};
use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use parking_lot::{Mutex, MutexGuard};
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Segment size of sled's log. The default of 512 KiB suits servers; smaller segments are rewritten in smaller steps,
/// and a small board's store is a few MiB.
const SEGMENT_BYTES: usize = 256 * 1024;

/// Accesses to a shard of sled's cache that trigger its eviction: 64 queued ones, and one more.
const ACCESSES_TO_EVICT: usize = 65;

/// Evictions after a batch that are worth a thread: they take half a millisecond or more.
const BACKGROUND_EVICTIONS_MIN: usize = 16;

/// Preallocated space after the end of sled's file: votes must be stored even on a full disk, and sled does not recover
/// from disk errors.
const RESERVE_BYTES: u64 = 1024 * 1024;

/// Free space below which buffered changes are not written: several times the maximum between two flushes.
const FREE_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// sled's data file in its directory.
const DATA: &str = "db";

/// How long a dropped database may stay locked: sled's threads finish their work and keep the file open meanwhile. The
/// caller holds the lock on the store's directory, so no other process can be the holder.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const UNLOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A sled database with one tree.
#[derive(Debug)]
pub struct SledDatabase {
    db: Arc<SledHandle>,
    /// sled's data file, opened for fsync. On Linux sled itself uses sync_file_range(2), which does not sync the file's
    /// metadata or the device's cache, so its flush does not survive a power cut.
    data: File,
    dir: PathBuf,
    /// Locked while a batch is written or synced.
    synced: Mutex<SyncState>,
    resident: CacheEstimate,
    /// Evicts the pages of the last large batch.
    evicting: Mutex<Option<JoinHandle<()>>>,
}

/// The state on stable storage.
#[derive(Debug)]
struct SyncState {
    /// Whether all written batches are.
    all: bool,
    /// Blobs up to this number are; sled numbers them in ascending order.
    blobs: i64,
    /// The length of the data file, after which space is preallocated.
    length: u64,
}

impl SledDatabase {
    /// Opens or creates the database in `dir`.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<SledDatabase, EngineError> {
        wait_until_unlocked(dir)?;
        let db = sled::Config::new()
            .path(dir)
            .mode(sled::Mode::LowSpace)
            .cache_capacity(cache_bytes)
            // Flush only explicitly, so that an idle store writes nothing.
            .flush_every_ms(None)
            .segment_size(SEGMENT_BYTES)
            .open()?;
        // Sync the directory, so that new files survive a power cut.
        File::open(dir)?.sync_all()?;
        let data = File::options()
            .read(true)
            .write(true)
            .open(dir.join(DATA))?;
        let engine = SledDatabase {
            db: Arc::new(SledHandle::new(db)),
            data,
            dir: dir.to_owned(),
            synced: Mutex::new(SyncState {
                all: false,
                blobs: i64::MIN,
                length: 0,
            }),
            resident: CacheEstimate::new(cache_bytes),
            evicting: Mutex::new(None),
        };
        engine.reserve(&mut engine.synced())?;
        Ok(engine)
    }

    /// Makes the next reads of pages that sled has not cached reach the disk.
    pub fn drop_cached_pages(&self) {
        coracle_host::drop_cached_pages(&self.data);
    }

    /// Frees the space of a database that is about to be deleted, because a failed one stays open.
    pub fn truncate(&self) -> std::io::Result<()> {
        self.data.set_len(0)
    }

    /// Preallocates space after sled's file when its length has changed.
    fn reserve(&self, synced: &mut SyncState) -> Result<(), EngineError> {
        let length = self.data.metadata()?.len();
        // Fails on a full disk, where the earlier preallocation is still available.
        if synced.length != length && DiskFile::reserve(&self.data, RESERVE_BYTES).is_ok() {
            synced.length = length;
        }
        Ok(())
    }

    /// Makes all batches durable. `synced` is locked, so no batch is being written and all blobs are complete.
    fn sync(&self, synced: &mut SyncState) -> Result<(), EngineError> {
        if synced.all {
            return Ok(());
        }
        self.db.call(|db| db.flush())?;
        let dir = self.dir.join(BLOBS);
        let blobs = blobs_after(&dir, synced.blobs)?;
        if let Some(highest) = blobs.iter().copied().max() {
            sync_blobs(&dir, &blobs)?;
            synced.blobs = highest;
        }
        self.reserve(synced)?;
        self.data.sync_all()?;
        synced.all = true;
        Ok(())
    }

    /// Records an access to a row, and triggers sled's eviction when its cache is too large.
    fn accessed(&self, key: &[u8], access: Access) -> Result<(), EngineError> {
        if self.resident.record_access(key, access) {
            evict(&self.db, &[key])?;
        }
        Ok(())
    }

    /// The row after a key, which is mostly in the same page.
    fn key_after(&self, key: &[u8]) -> Result<Option<sled::IVec>, EngineError> {
        Ok(self.db.call(|db| db.get_gt(key))?.map(|(key, _)| key))
    }

    /// Evicts beside the writes that waited for a batch: for many rows that takes longer than the batch itself.
    fn evict_after_batch(&self, keys: Vec<sled::IVec>) -> Result<(), EngineError> {
        if keys.len() >= BACKGROUND_EVICTIONS_MIN {
            let (db, keys) = (self.db.clone(), keys.clone());
            let thread = std::thread::Builder::new().name("sled-evict".to_owned());
            // An error is dropped here, because it is reported again at the next read or write.
            if let Ok(thread) = thread.spawn(move || drop(evict(&db, &keys))) {
                *self.evicting() = Some(thread);
                return Ok(());
            }
        }
        evict(&self.db, &keys)
    }

    fn finish_evicting(&self) {
        let thread = self.evicting().take();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }

    fn evicting(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        self.evicting.lock()
    }

    fn synced(&self) -> MutexGuard<'_, SyncState> {
        self.synced.lock()
    }
}

impl Drop for SledDatabase {
    fn drop(&mut self) {
        self.finish_evicting();
    }
}

/// Makes sled check the size of the cache shards that hold these rows.
fn evict(db: &SledHandle, keys: &[impl AsRef<[u8]>]) -> Result<(), EngineError> {
    for key in keys {
        for _ in 0..ACCESSES_TO_EVICT {
            db.call(|db| db.get(key))?;
        }
    }
    Ok(())
}

/// [`Engine::range`], for a borrowed or a shared database.
pub fn range<'a>(
    database: impl Deref<Target = SledDatabase> + 'a,
    from: &[u8],
    to: &[u8],
) -> Rows<'a> {
    if from >= to {
        return Box::new(std::iter::empty());
    }
    let mut rows = match database.db.call(|db| Ok(db.range(from..to))) {
        Ok(rows) => rows,
        Err(error) => return Box::new(std::iter::once(Err(error))),
    };
    let mut has_failed = false;
    Box::new(std::iter::from_fn(move || {
        if has_failed {
            return None;
        }
        let row = database.db.call(|_| rows.next().transpose()).transpose()?;
        let row = row.and_then(|(k, v)| {
            database.accessed(&k, Access::InOrder(k.len() + v.len()))?;
            Ok((Bytes::copy_from_slice(&k), Bytes::from_owner(v)))
        });
        has_failed = row.is_err();
        Some(row)
    }))
}

impl Engine for SledDatabase {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.db.call(|db| db.get(key))?.map(Bytes::from_owner);
        if let Some(value) = &value {
            self.accessed(key, Access::Single(value.len()))?;
        } else {
            let next = self.key_after(key)?.unwrap_or_default();
            if self.resident.record_access(&next, Access::Missing) {
                evict(&self.db, &[key])?;
            }
        }
        Ok(value)
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        range(self, from, to)
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut rows = sled::Batch::default();
        let mut keys = Vec::with_capacity(batch.rows.len());
        for (key, value) in batch.rows {
            let key = sled::IVec::from(key);
            keys.push((key.clone(), value.as_ref().map_or(0, Vec::len)));
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(key),
            }
        }
        // Wait for the last eviction, so that the cache exceeds its limit by at most one batch.
        self.finish_evicting();
        {
            let mut synced = self.synced();
            // sled reuses the segments of old pages as soon as sync_file_range(2) has returned for the new ones, but
            // not for a batch still being written. Syncing after each batch means that a power cut can lose one batch,
            // but never two.
            self.sync(&mut synced)?;
            synced.all = false;
            self.db.apply_batch(rows)?;
        }
        let (mut evicted, mut next) = (Vec::new(), None);
        for (key, bytes) in keys {
            let access = if next.as_ref() == Some(&key) {
                Access::InOrder(key.len() + bytes)
            } else {
                Access::Single(bytes)
            };
            next = if bytes > 0 {
                self.key_after(&key)?
            } else {
                None
            };
            if self.resident.record_access(&key, access) {
                evicted.push(key);
            }
        }
        self.evict_after_batch(evicted)
    }

    fn flush(&self) -> Result<(), EngineError> {
        // An eviction may write pages, so it has to end before the sync.
        self.finish_evicting();
        self.sync(&mut self.synced())
    }

    fn has_space(&self, extra_bytes: u64) -> bool {
        let free = StdDisk.free_bytes(&self.dir);
        free.is_ok_and(|free| free >= FREE_BYTES_MIN + extra_bytes)
    }

    fn size_on_disk(&self) -> Result<u64, EngineError> {
        self.db.size_on_disk()
    }

    fn write_error(&self) -> Option<EngineError> {
        self.db.write_error()
    }
}

pub fn exists(dir: &Path) -> std::io::Result<bool> {
    dir.join(DATA).try_exists()
}

/// Waits until no thread of this process holds the data file of a dropped database, or for [`UNLOCK_TIMEOUT`]; then sled
/// reports that it is locked.
pub fn wait_until_unlocked(dir: &Path) -> Result<(), EngineError> {
    let data = dir.join(DATA);
    let until = Instant::now() + UNLOCK_TIMEOUT;
    loop {
        let file = match File::open(&data) {
            Ok(file) => file,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(e.into()),
        };
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Err((_, Errno::EWOULDBLOCK)) if Instant::now() < until => {
                std::thread::sleep(UNLOCK_POLL_INTERVAL);
            }
            // Free, or the file system has no locks: sled will find out.
            _ => return Ok(()),
        }
    }
}

/// The blobs numbered above `synced`.
fn blobs_after(dir: &Path, synced: i64) -> Result<Vec<i64>, EngineError> {
    let mut blobs = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.parse::<i64>().ok());
        blobs.extend(number.filter(|number| *number > synced));
    }
    Ok(blobs)
}

fn sync_blobs(dir: &Path, blobs: &[i64]) -> Result<(), EngineError> {
    for number in blobs {
        match File::open(dir.join(number.to_string())) {
            Ok(file) => file.sync_all()?,
            // Replaced by a newer one in the meantime.
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(File::open(dir)?.sync_all()?)
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        EngineError(error.to_string())
    }
}

impl From<std::io::Error> for EngineError {
    fn from(error: std::io::Error) -> Self {
        EngineError(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_still_held_for_a_moment_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        drop(SledDatabase::open(dir.path(), 1 << 20).unwrap());
        wait_until_unlocked(dir.path()).unwrap();
        let held = File::open(dir.path().join(DATA)).unwrap();
        let held = Flock::lock(held, FlockArg::LockExclusiveNonblock).unwrap();
        let (opening, started) = std::sync::mpsc::channel();
        let path = dir.path().to_owned();
        let opened = std::thread::spawn(move || {
            opening.send(()).unwrap();
            SledDatabase::open(&path, 1 << 20)
        });
        started.recv().unwrap();
        // Long enough for the other thread to find it locked, as by sled's threads.
        std::thread::sleep(UNLOCK_POLL_INTERVAL * 20);
        drop(held);
        opened.join().unwrap().unwrap();
    }

    const ROWS: usize = 1500;
    /// More than one segment, so that segments are freed and reused within a round.
    const BATCH_ROWS: usize = 300;

    fn value(row: usize, round: usize) -> Vec<u8> {
        format!("{row}/{round}/").repeat(128).into_bytes()
    }

    fn write_round(engine: &SledDatabase, round: usize) {
        for first in (0..ROWS).step_by(BATCH_ROWS) {
            let mut batch = Batch::default();
            for row in first..first + BATCH_ROWS {
                batch.put(row.to_be_bytes().to_vec(), value(row, round));
            }
            engine.write(batch).unwrap();
        }
    }

    /// The worst result of a power cut after the last fsync(2): existing blocks have their new contents, and all
    /// appended ones are lost.
    fn cut_power(engine: &SledDatabase, from: &Path, to: &Path) {
        engine.db.call(|db| db.flush()).unwrap();
        for entry in std::fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            if entry.file_type().unwrap().is_file() {
                std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
            }
        }
        let data = File::options().write(true).open(to.join(DATA)).unwrap();
        data.set_len(engine.synced().length).unwrap();
    }

    #[test]
    fn a_power_cut_between_flushes_loses_no_row_that_was_durable() {
        let dir = tempfile::tempdir().unwrap();
        let engine = SledDatabase::open(dir.path(), 1 << 20).unwrap();
        write_round(&engine, 0);
        engine.flush().unwrap();
        for round in 1..=3 {
            write_round(&engine, round);
            let after = tempfile::tempdir().unwrap();
            cut_power(&engine, dir.path(), after.path());
            let engine = SledDatabase::open(after.path(), 1 << 20).unwrap();
            for row in 0..ROWS {
                let found = engine.get(&row.to_be_bytes()).unwrap();
                let is_there = (0..=round).any(|r| found.as_deref() == Some(&value(row, r)[..]));
                assert!(is_there, "row {row} is lost after round {round}");
            }
        }
    }
}
