//! A storage engine for a few rows: all in memory, and in one small file that is replaced atomically.
//!
//! A witness stores only a vote, a position and the membership; the cache, threads and files of an ordinary engine
//! would be most of what it uses.

use super::disk::Disk;
use super::engine::{Batch, Engine, EngineError, Rows};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Start of every file; the last character is the version.
const MAGIC: &[u8; 8] = b"corrows1";
/// Largest valid file: the rows of a witness take a few KiB.
const BYTES_MAX: u64 = 4 * 1024 * 1024;
const SUM_BYTES: usize = 4;

/// The engine. The disk has the state of the last flush, so whole batches survive, in order.
#[derive(Debug)]
pub struct FileEngine {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    rows: BTreeMap<Vec<u8>, Bytes>,
    /// Whether there are writes since the last flush.
    changed: bool,
    file_bytes: u64,
}

impl FileEngine {
    /// Opens or creates the file in `dir`.
    ///
    /// # Errors
    /// The file is damaged. A crash cannot cause this, because the file is replaced atomically.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<FileEngine, EngineError> {
        let failed = |e: io::Error| EngineError(format!("{}: {e}", dir.display()));
        disk.make_dir(dir).map_err(failed)?;
        let path = file(dir);
        let mut state = State::default();
        if disk.exists(&path).map_err(failed)? {
            let opened = disk.open(&path).map_err(failed)?;
            let length = opened.len().map_err(failed)?;
            let damaged = || EngineError(format!("{}: this file is damaged", path.display()));
            if length > BYTES_MAX {
                return Err(damaged());
            }
            let mut bytes = vec![0; length as usize];
            opened.read_exact_at(&mut bytes, 0).map_err(failed)?;
            state.rows = decode(&bytes).ok_or_else(damaged)?;
            state.file_bytes = length;
        }
        Ok(FileEngine {
            disk,
            dir: dir.to_owned(),
            state: Mutex::new(state),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Replaces the file. After a power cut either the old or the new one exists.
    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        let next = self.dir.join("rows.next");
        let written = self.disk.create(&next)?;
        written.write_all_at(bytes, 0)?;
        written.sync_all()?;
        self.disk.rename(&next, &file(&self.dir))?;
        self.disk.sync_dir(&self.dir)
    }
}

fn file(dir: &Path) -> PathBuf {
    dir.join("rows")
}

impl Engine for FileEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.state().rows.get(key).cloned())
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        if from >= to {
            return Box::new(std::iter::empty());
        }
        let state = self.state();
        let rows: Vec<_> = state
            .rows
            .range(from.to_vec()..to.to_vec())
            .map(|(key, value)| Ok((Bytes::copy_from_slice(key), value.clone())))
            .collect();
        Box::new(rows.into_iter())
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        let mut state = self.state();
        for (key, value) in batch.rows {
            match value {
                Some(value) => state.rows.insert(key, Bytes::from(value)),
                None => state.rows.remove(&key),
            };
            state.changed = true;
        }
        Ok(())
    }

    /// Holds the lock on the state, so that concurrent writes do not count as flushed.
    fn flush(&self) -> Result<(), EngineError> {
        let mut state = self.state();
        if !state.changed {
            return Ok(());
        }
        let bytes = encode(&state.rows);
        let path = file(&self.dir);
        if bytes.len() as u64 > BYTES_MAX {
            return Err(EngineError(format!(
                "{}: the rows have {} bytes, more than this engine's limit of {BYTES_MAX}",
                path.display(),
                bytes.len()
            )));
        }
        self.replace(&bytes)
            .map_err(|e| EngineError(format!("{}: {e}", path.display())))?;
        state.changed = false;
        state.file_bytes = bytes.len() as u64;
        Ok(())
    }

    fn size_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.state().file_bytes)
    }
}

/// The magic bytes, each row's key and value with their lengths, and the CRC-32 of everything.
fn encode(rows: &BTreeMap<Vec<u8>, Bytes>) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    for (key, value) in rows {
        for part in [key.as_slice(), value.as_ref()] {
            out.extend_from_slice(&(part.len() as u32).to_le_bytes());
            out.extend_from_slice(part);
        }
    }
    let sum = crc32fast::hash(&out);
    out.extend_from_slice(&sum.to_le_bytes());
    out
}

/// `None`: the file is damaged.
fn decode(bytes: &[u8]) -> Option<BTreeMap<Vec<u8>, Bytes>> {
    let (content, sum) = bytes.split_last_chunk::<SUM_BYTES>()?;
    if crc32fast::hash(content) != u32::from_le_bytes(*sum) {
        return None;
    }
    let mut left = content.strip_prefix(MAGIC)?;
    let mut rows = BTreeMap::new();
    while !left.is_empty() {
        let key = take(&mut left)?;
        let value = take(&mut left)?;
        rows.insert(key.to_vec(), Bytes::copy_from_slice(value));
    }
    Some(rows)
}

fn take<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = from.split_first_chunk::<4>()?;
    let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *from = rest;
    Some(part)
}

#[cfg(test)]
mod tests {
    use super::super::StdDisk;
    use super::*;

    fn open(dir: &Path) -> Result<FileEngine, EngineError> {
        FileEngine::open(Arc::new(StdDisk), dir)
    }

    fn put(engine: &FileEngine, key: &str, value: &str) {
        let mut batch = Batch::default();
        batch.put(key.into(), value.into());
        engine.write(batch).unwrap();
    }

    #[test]
    fn what_was_flushed_is_there_again_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        put(&engine, "a", "1");
        put(&engine, "c", "3");
        engine.flush().unwrap();
        let mut batch = Batch::default();
        batch.delete(b"a".to_vec());
        batch.put(b"b".to_vec(), b"2".to_vec());
        engine.write(batch).unwrap();
        assert_eq!(engine.get(b"a").unwrap(), None);
        drop(engine);
        let engine = open(dir.path()).unwrap();
        let rows: Vec<_> = engine.range(b"a", b"c").map(Result::unwrap).collect();
        assert_eq!(rows, [(Bytes::from_static(b"a"), Bytes::from_static(b"1"))]);
        assert_eq!(engine.range(b"c", b"a").count(), 0);
        assert!(engine.size_on_disk().unwrap() > 0);
    }

    #[test]
    fn damage_anywhere_is_found_and_a_broken_off_replacement_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path()).unwrap();
        put(&engine, "vote", "7");
        engine.flush().unwrap();
        let path = file(dir.path());
        let sound = std::fs::read(&path).unwrap();
        for at in 0..sound.len() {
            let mut bytes = sound.clone();
            bytes[at] ^= 1;
            std::fs::write(&path, &bytes).unwrap();
            let error = open(dir.path()).unwrap_err().to_string();
            assert!(error.contains("rows: this file is damaged"), "{error}");
            std::fs::write(&path, &sound[..at]).unwrap();
            open(dir.path()).unwrap_err();
        }
        std::fs::write(&path, &sound).unwrap();
        std::fs::write(dir.path().join("rows.next"), b"half").unwrap();
        let engine = open(dir.path()).unwrap();
        assert_eq!(engine.get(b"vote").unwrap().as_deref(), Some(&b"7"[..]));
    }
}
