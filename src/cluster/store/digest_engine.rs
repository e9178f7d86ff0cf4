//! An engine that keeps a digest of all its rows, because sled drops damaged pages without an error.
//!
//! The digest is a sum, so a write changes it without a look at other rows. It is stored in the batch of each write.

use super::disk::Disk;
use super::engine::{Batch, Engine, EngineError, Rows};
use super::key_filter::KeyFilter;
use bytes::Bytes;
use coracle_containment::MarkOnPanic;
use coracle_node_health::storage;
use parking_lot::{FairMutex, Mutex};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const DIGEST_ROW: &[u8] = b"m/digest";
/// A file in the engine's directory: opening it has ended a process.
const PANICKED: &str = "panicked";
/// Bytes that one step of a verification reads while writes wait.
const STEP_BYTES: u64 = 128 * 1024;
/// Deleted bytes that are worth rewriting the rest for, if they are also more than the rest.
const SHRINK_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// The usual size of sled's files, as a multiple of their rows.
const USUAL_OVERHEAD: u64 = 4;
/// Long enough for an alert. The store works on, and a disk that fills has its own problem.
const FAILED_REWRITE_SHOWN: Duration = Duration::from_hours(1);

/// The digest of a set of rows, in any order. It detects damage, not forgery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    sum: u64,
    pub rows: u64,
    pub bytes: u64,
}

impl Digest {
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, value, u64::wrapping_add);
    }

    fn remove(&mut self, key: &[u8], value: &[u8]) {
        self.change(key, value, u64::wrapping_sub);
    }

    fn change(&mut self, key: &[u8], value: &[u8], operation: fn(u64, u64) -> u64) {
        let of_key = crc32fast::hash(key);
        let mut of_row = crc32fast::Hasher::new_with_initial(of_key);
        of_row.update(value);
        let hash = u64::from(of_key) << 32 | u64::from(of_row.finalize());
        self.sum = operation(self.sum, hash);
        self.rows = operation(self.rows, 1);
        self.bytes = operation(self.bytes, (key.len() + value.len()) as u64);
    }
}

/// What to do with rows that have no digest, or another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// They are damaged.
    Never,
    /// Rows without a digest get one.
    WithoutDigest,
    /// A migration has declared the stored digest outdated.
    Always,
}

#[derive(Debug)]
pub struct DigestEngine {
    inner: Arc<dyn Engine>,
    keys: KeyFilter,
    /// Locked during each write. Fair, because a verification locks it again right after each step.
    state: FairMutex<State>,
    /// Held during a verification.
    verifying: Mutex<()>,
    failure: OnceLock<EngineError>,
}

#[derive(Debug)]
struct State {
    digest: Digest,
    /// The most bytes of rows in pages since the files were last rewritten.
    peak_bytes: u64,
    /// The size of the pages' files after the last attempt to rewrite them.
    shrunk_file_bytes: u64,
    /// A verification under way: the next key, and the digest of the rows before it.
    verified: Option<(Vec<u8>, Digest)>,
}

/// The rows from a key on. No key begins with 0xff.
pub(crate) fn all_rows<'a>(engine: &'a dyn Engine, from: &[u8]) -> Rows<'a> {
    engine.range(from, &[0xff])
}

/// Values with files of their own leave no unused space, so they count for no rewrite.
fn without_value_files(engine: &dyn Engine, bytes: u64) -> u64 {
    bytes.saturating_sub(engine.value_file_bytes())
}

fn stored_digest(engine: &dyn Engine) -> Result<Option<Digest>, EngineError> {
    let row = engine.get(DIGEST_ROW)?;
    let digest = row.map(|row| postcard::from_bytes(&row)).transpose();
    digest.map_err(|e| EngineError::damaged("the digest of the rows", &e))
}

fn put_digest(batch: &mut Batch, digest: Digest) -> Result<(), EngineError> {
    let row = postcard::to_vec(&digest).map_err(|e| EngineError(e.to_string()))?;
    batch.put(DIGEST_ROW.to_vec(), row);
    Ok(())
}

fn compare(found: Digest, expected: Digest) -> Result<(), EngineError> {
    if found == expected {
        return Ok(());
    }
    Err(EngineError(format!(
        "its rows do not match their digest: found {} rows of {} bytes, expected {} of {}",
        found.rows, found.bytes, expected.rows, expected.bytes
    )))
}

impl DigestEngine {
    /// Opens or creates the engine in `dir`, and verifies all rows.
    pub fn open(
        disk: &dyn Disk,
        dir: &Path,
        cache_bytes: u64,
        trust: Trust,
    ) -> Result<DigestEngine, EngineError> {
        if disk.exists(&dir.join(PANICKED))? {
            return Err(EngineError(
                "the storage engine panicked over its files".to_owned(),
            ));
        }
        let _mark = MarkOnPanic::new(&dir.join(PANICKED));
        let inner = disk.engine(dir, cache_bytes)?;
        let (mut digest, keys) = (Digest::default(), KeyFilter::default());
        for row in all_rows(&*inner, &[]) {
            let (key, value) = row?;
            if key != DIGEST_ROW {
                keys.insert(&key);
                digest.add(&key, &value);
            }
        }
        let stored = stored_digest(&*inner)?;
        let is_trusted =
            trust == Trust::Always || (trust == Trust::WithoutDigest && stored.is_none());
        if let Err(mismatch) = compare(digest, stored.unwrap_or_default()) {
            if !is_trusted {
                return Err(mismatch);
            }
            let mut batch = Batch::default();
            put_digest(&mut batch, digest)?;
            inner.write(batch)?;
            inner.flush()?;
        }
        let state = State {
            digest,
            peak_bytes: without_value_files(&*inner, digest.bytes),
            shrunk_file_bytes: 0,
            verified: None,
        };
        Ok(DigestEngine {
            inner,
            keys,
            state: FairMutex::new(state),
            verifying: Mutex::new(()),
            failure: OnceLock::new(),
        })
    }

    pub fn digest(&self) -> Digest {
        self.state.lock().digest
    }

    /// The first error of the engine or of a verification. sled recovers from none before it is opened again.
    pub fn failure(&self) -> Option<EngineError> {
        self.failure
            .get()
            .cloned()
            .or_else(|| self.inner.write_error())
    }

    fn record<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        result.inspect_err(|error| drop(self.failure.set(error.clone())))
    }

    /// Compares all rows with the digest, between writes. `progress` gets the bytes of each step, and may sleep.
    pub fn verify(&self, progress: &dyn Fn(u64)) -> Result<(), EngineError> {
        let _verifying = self.verifying.lock();
        while let Some(bytes) = self.record(self.verify_step())? {
            progress(bytes);
        }
        Ok(())
    }

    /// `None`: all rows are right.
    fn verify_step(&self) -> Result<Option<u64>, EngineError> {
        let mut state = self.state.lock();
        let (from, mut digest) = state.verified.take().unwrap_or_default();
        let before = digest.bytes;
        for row in all_rows(&*self.inner, &from) {
            let (key, value) = row?;
            let bytes = digest.bytes.wrapping_sub(before);
            if bytes >= STEP_BYTES {
                state.verified = Some((key.into(), digest));
                return Ok(Some(bytes));
            }
            if key != DIGEST_ROW {
                digest.add(&key, &value);
            }
        }
        compare(digest, state.digest).map(|()| None)
    }
}

impl Engine for DigestEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !self.keys.may_contain(key) {
            return Ok(None);
        }
        self.record(self.inner.get(key))
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        self.keys.may_contain(key)
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        Box::new(self.inner.range(from, to).map(|row| self.record(row)))
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut state = self.state.lock();
        let (mut digest, mut verified) = (state.digest, state.verified.clone());
        // Of several changes of a key the last one counts.
        let rows: BTreeMap<_, _> = batch.rows.into_iter().collect();
        let (mut batch, mut deleted) = (Batch::default(), Vec::new());
        for (key, new) in rows {
            let old = self.get(&key)?;
            match (&old, &new) {
                // It was created and deleted since the last write.
                (None, None) => continue,
                (None, Some(_)) => self.keys.insert(&key),
                (Some(_), None) => deleted.push(key.clone()),
                (Some(_), Some(_)) => {}
            }
            let passed = verified.as_mut().filter(|(next, _)| key < *next);
            for digest in passed
                .map(|(_, digest)| digest)
                .into_iter()
                .chain([&mut digest])
            {
                if let Some(old) = &old {
                    digest.remove(&key, old);
                }
                if let Some(new) = &new {
                    digest.add(&key, new);
                }
            }
            batch.rows.push((key, new));
        }
        put_digest(&mut batch, digest)?;
        self.record(self.inner.write(batch))?;
        for key in deleted {
            self.keys.remove(&key);
        }
        *state = State {
            digest,
            peak_bytes: state
                .peak_bytes
                .max(without_value_files(&*self.inner, digest.bytes)),
            shrunk_file_bytes: state.shrunk_file_bytes,
            verified,
        };
        Ok(())
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.record(self.inner.flush())
    }

    fn has_space(&self, extra_bytes: u64) -> bool {
        self.inner.has_space(extra_bytes)
    }

    fn has_own_file(&self, value_bytes: usize) -> bool {
        self.inner.has_own_file(value_bytes)
    }

    /// Also fails if the files have an older state.
    fn reload(&self) -> Result<(), EngineError> {
        let state = self.state.lock();
        let stored = self
            .inner
            .reload()
            .and_then(|()| stored_digest(&*self.inner));
        self.record(stored.and_then(|stored| compare(stored.unwrap_or_default(), state.digest)))
    }

    /// Only after large deletions or a large growth of the files, so that all rewrites together write less than that.
    ///
    /// The files also grow while the rows do not: sled 0.34 forgets the file of a large page that it replaces as a whole.
    fn shrink(&self) -> Result<(), EngineError> {
        let mut state = self.state.lock();
        let bytes = without_value_files(&*self.inner, state.digest.bytes);
        let file_bytes = without_value_files(&*self.inner, self.inner.size_on_disk()?);
        let growth = file_bytes.saturating_sub(state.shrunk_file_bytes);
        let peak_bytes = state.peak_bytes.max(growth / USUAL_OVERHEAD);
        if peak_bytes.saturating_sub(bytes) < bytes.max(SHRINK_BYTES_MIN) {
            return Ok(());
        }

        // A failed attempt counts too, or a full disk would get one at every flush.
        state.peak_bytes = bytes;
        state.shrunk_file_bytes = file_bytes;
        self.inner.shrink().inspect_err(report_failed_rewrite)?;
        state.shrunk_file_bytes = without_value_files(&*self.inner, self.inner.size_on_disk()?);
        Ok(())
    }

    fn size_on_disk(&self) -> Result<u64, EngineError> {
        self.inner.size_on_disk()
    }
}

fn report_failed_rewrite(error: &EngineError) {
    storage::report_problem(
        format!("the store cannot give back the unused space of its files: {error}"),
        "check the disk and its free space, then restart the node",
        FAILED_REWRITE_SHOWN,
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StdDisk;
    use std::cell::Cell;

    fn open(dir: &Path, trust: Trust) -> Result<DigestEngine, EngineError> {
        DigestEngine::open(&StdDisk, &dir.join("db"), 1 << 20, trust)
    }

    fn write(engine: &dyn Engine, keys: std::ops::Range<u32>, bytes: Option<usize>) {
        let row = |key: u32| {
            (
                key.to_be_bytes().to_vec(),
                bytes.map(|bytes| vec![key as u8; bytes]),
            )
        };
        engine
            .write(Batch {
                rows: keys.map(row).collect(),
            })
            .unwrap();
        engine.flush().unwrap();
    }

    #[test]
    fn a_lost_row_is_found_while_running_and_at_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), Trust::Never).unwrap();
        write(&engine, 0..10, Some(10));
        engine.verify(&|_| {}).unwrap();
        write(&*engine.inner, 3..4, None);
        assert!(engine.verify(&|_| {}).is_err() && engine.failure().is_some());
        drop(engine);
        let error = open(dir.path(), Trust::WithoutDigest).unwrap_err();
        assert!(error.0.contains("found 9 rows"), "{error}");
        drop(open(dir.path(), Trust::Always).unwrap());
        assert_eq!(open(dir.path(), Trust::Never).unwrap().digest().rows, 9);
    }

    #[test]
    fn the_filter_follows_the_rows_also_if_two_keys_have_the_same_hash() {
        let (one, other) = (b"plumless", b"buckeroo");
        assert_eq!(crc32fast::hash(one), crc32fast::hash(other));
        let set = |engine: &dyn Engine, key: &[u8], exists: bool| {
            let rows = vec![(key.to_vec(), exists.then(|| vec![1]))];
            engine.write(Batch { rows }).unwrap();
            engine.flush().unwrap();
        };
        let dir = tempfile::tempdir().unwrap();
        set(&open(dir.path(), Trust::Never).unwrap(), one, true);
        let engine = open(dir.path(), Trust::Never).unwrap();
        for exists in [false, true, true, false, false] {
            set(&engine, other, exists);
            assert_eq!(engine.get(other).unwrap().is_some(), exists);
            assert!(engine.get(one).unwrap().is_some());
        }
        set(&engine, one, false);
        // Only a lookup that reaches sled would find this.
        set(&*engine.inner, one, true);
        assert_eq!(engine.get(one).unwrap(), None);
    }

    #[test]
    fn writes_on_both_sides_of_a_verification_do_not_disturb_it() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), Trust::Never).unwrap();
        write(&engine, 0..100, Some(10_000));
        let steps = Cell::new(0);
        let change = |_| {
            steps.set(steps.get() + 1);
            write(&engine, 0..100, Some(10_000 + steps.get() as usize));
            write(&engine, steps.get()..steps.get() + 1, None);
        };
        engine.verify(&change).unwrap();
        assert!(steps.get() >= 5, "{steps:?}");
    }

    /// Reads ranges as slowly as an SD card.
    #[derive(Debug)]
    struct SlowEngine(Arc<dyn Engine>);

    impl Engine for SlowEngine {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            self.0.get(key)
        }

        fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
            std::thread::sleep(Duration::from_millis(20));
            self.0.range(from, to)
        }

        fn write(&self, batch: Batch) -> Result<(), EngineError> {
            self.0.write(batch)
        }

        fn flush(&self) -> Result<(), EngineError> {
            self.0.flush()
        }

        fn size_on_disk(&self) -> Result<u64, EngineError> {
            self.0.size_on_disk()
        }
    }

    #[test]
    fn a_write_does_not_wait_for_the_end_of_a_verification() {
        let dir = tempfile::tempdir().unwrap();
        let mut engine = open(dir.path(), Trust::Never).unwrap();
        write(&engine, 0..40, Some(STEP_BYTES as usize));
        engine.inner = Arc::new(SlowEngine(Arc::clone(&engine.inner)));

        let steps = Cell::new(0);
        std::thread::scope(|scope| {
            let writer = OnceLock::new();
            let progress = |_| {
                writer.get_or_init(|| {
                    scope.spawn(|| {
                        // Arrives in the middle of a step.
                        std::thread::sleep(Duration::from_millis(10));
                        write(&engine, 40..41, Some(STEP_BYTES as usize));
                    })
                });
                steps.set(steps.get() + 1);
            };
            engine.verify(&progress).unwrap();
        });
        // Each row takes a step.
        assert_eq!(steps.get(), 41, "the new row came too late");
    }

    #[test]
    fn files_that_sled_has_forgotten_go_without_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), Trust::Never).unwrap();
        write(&engine, 0..100, Some(2000));

        let blob = dir.path().join("db/blobs/1");
        for (mebibytes, stays) in [(8, true), (40, false), (8, true), (40, false)] {
            let file = std::fs::File::create(&blob).unwrap();
            file.set_len(mebibytes << 20).unwrap();
            engine.shrink().unwrap();
            assert_eq!(blob.exists(), stays, "{mebibytes} MiB");
        }
        engine.verify(&|_| {}).unwrap();
    }

    #[test]
    fn a_failed_rewrite_is_reported_and_keeps_the_rows() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), Trust::Never).unwrap();
        write(&engine, 0..100, Some(2000));
        let blob = std::fs::File::create(dir.path().join("db/blobs/1")).unwrap();
        blob.set_len(40 << 20).unwrap();
        std::fs::create_dir_all(dir.path().join("db.old/in-the-way")).unwrap();

        engine.shrink().unwrap_err();
        let notices = format!("{:?}", storage::report().notices);
        assert!(notices.contains("cannot give back"), "{notices}");
        engine.verify(&|_| {}).unwrap();
    }

    #[test]
    fn the_files_shrink_after_large_deletions() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), Trust::Never).unwrap();
        (0..12).for_each(|part| write(&engine, part * 500..(part + 1) * 500, Some(2000)));
        write(&engine, 100..6000, None);
        let before = engine.size_on_disk().unwrap();
        engine.shrink().unwrap();
        let after = engine.size_on_disk().unwrap();
        assert!(after < 2 << 20 && before > 10 << 20, "{before} to {after}");
        write(&engine, 100..101, Some(1));
        drop(engine);

        // A power cut between the two renames.
        crate::sled_database::wait_until_unlocked(&dir.path().join("db")).unwrap();
        std::fs::rename(dir.path().join("db"), dir.path().join("db.old")).unwrap();
        assert_eq!(open(dir.path(), Trust::Never).unwrap().digest().rows, 101);
    }
}
