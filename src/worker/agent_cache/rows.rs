//! Stores objects as rows of a storage engine: writes only changes, and encrypts Secrets.

use super::buffered_engine::BufferedEngine;
use super::urgency::Urgency;
use crate::migration::MIGRATE;
use bytes::Bytes;
use coracle_store::digest_engine::{DigestEngine, Trust};
use coracle_store::disk::Disk;
use coracle_store::encrypted_engine::EncryptedEngine;
use coracle_store::engine::{Batch, Engine, EngineError};
use coracle_store::{Key, StdDisk, object_key, objects_end};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The directory of the engine's files.
pub const DATABASE: &str = "rows";
/// The engine's cache: an agent has 16 MiB for everything, and the replica is read only when a container starts.
const CACHE_BYTES: u64 = 1 << 20;
/// Limit of stored objects: a hundred pods with the objects they refer to, and a thousand Services with some
/// EndpointSlices each. Further objects are not stored.
const OBJECTS_MAX: usize = 8192;
/// Key prefix of rows that mark completely listed collections.
const LISTED: u8 = b'l';

/// The replica's knowledge of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Lookup {
    Object(Bytes),
    /// A server said that it does not exist.
    Absent,
    #[default]
    Unknown,
}

#[derive(Debug)]
pub struct Rows {
    engine: EncryptedEngine,
    /// The lowest layer of `engine`.
    stored: Arc<DigestEngine>,
    /// Number of objects. Only this process writes, one change at a time, and small errors would not matter.
    count: AtomicUsize,
}

impl Rows {
    pub fn open(directory: &Path) -> Result<Rows, EngineError> {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;
        let disk: Arc<dyn Disk> = Arc::new(StdDisk);
        let migrate = directory.join(MIGRATE);
        let trust = if migrate.try_exists()? {
            Trust::Always
        } else {
            Trust::WithoutDigest
        };
        let stored = Arc::new(DigestEngine::open(
            &StdDisk,
            &directory.join(DATABASE),
            CACHE_BYTES,
            trust,
        )?);
        coracle_host::remove_if_present(migrate)?;
        let buffered = BufferedEngine::new(Arc::clone(&stored) as _);
        let engine = EncryptedEngine::open(Arc::new(buffered), &disk, directory)?;
        let (from, to) = (object_key(""), objects_end(""));
        let count = engine
            .range(&from, &to)
            .try_fold(0, |count, row| row.map(|_| count + 1))?;
        Ok(Rows {
            engine,
            stored,
            count: AtomicUsize::new(count),
        })
    }

    pub fn failure(&self) -> Option<EngineError> {
        self.stored.failure()
    }

    /// `reloads`: also read what the engine has cached.
    pub fn verify(&self, reloads: bool, progress: &dyn Fn(u64)) -> Result<(), EngineError> {
        self.engine.keys().repair()?;
        if reloads {
            self.stored.reload()?;
        }
        self.stored.verify(progress)
    }

    pub fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    pub fn get(&self, key: &Key) -> Result<Lookup, EngineError> {
        let row = self.engine.get(&object_key(&key.0))?;
        Ok(match row {
            Some(row) if row.is_empty() => Lookup::Absent,
            Some(row) => Lookup::Object(row),
            None => Lookup::Unknown,
        })
    }

    /// Objects whose keys start with `prefix`, sorted by key.
    pub fn list(&self, prefix: &str) -> Result<Vec<(Key, Bytes)>, EngineError> {
        let mut found = Vec::new();
        let (from, to) = (object_key(prefix), objects_end(prefix));
        for row in self.engine.range(&from, &to) {
            let (key, json) = row?;
            let name = std::str::from_utf8(key.get(1..).unwrap_or_default());
            if let (Ok(name), false) = (name, json.is_empty()) {
                found.push((Key(name.to_owned()), json));
            }
        }
        Ok(found)
    }

    /// Stores objects; `None` marks one as missing. Updates are never urgent. Returns whether anything changed.
    pub fn put(
        &self,
        objects: &[(Key, Option<Bytes>)],
        urgency: Urgency,
    ) -> Result<bool, EngineError> {
        let (mut batch, mut is_urgent) = (Batch::default(), false);
        for (key, json) in objects {
            let row = object_key(&key.0);
            let json = json.as_deref().unwrap_or_default();
            let present = self.engine.get(&row)?;
            if present.as_deref() == Some(json) {
                continue;
            }
            if present.is_none() && self.count.fetch_add(1, Ordering::Relaxed) >= OBJECTS_MAX {
                self.count.fetch_sub(1, Ordering::Relaxed);
                tracing::debug!(key = key.0, "not stored: the replica is full");
                continue;
            }
            is_urgent |= json.is_empty() || present.is_none_or(|present| present.is_empty());
            batch.put(row, json.to_vec());
        }
        self.write(
            batch,
            if is_urgent {
                urgency
            } else {
                Urgency::NextFlush
            },
        )
    }

    /// Removes all objects below `prefix` unless `kept` returns true. Returns whether anything changed.
    pub fn retain(
        &self,
        prefix: &str,
        kept: impl Fn(&Key) -> bool,
        urgency: Urgency,
    ) -> Result<bool, EngineError> {
        let mut batch = Batch::default();
        let (from, to) = (object_key(prefix), objects_end(prefix));
        for row in self.engine.range(&from, &to) {
            let (key, _) = row?;
            let name = std::str::from_utf8(key.get(1..).unwrap_or_default()).unwrap_or_default();
            if !kept(&Key(name.to_owned())) {
                batch.delete(key.to_vec());
            }
        }
        self.count.fetch_sub(batch.rows.len(), Ordering::Relaxed);
        self.write(batch, urgency)
    }

    pub fn remove(&self, key: &Key, urgency: Urgency) -> Result<bool, EngineError> {
        let row = object_key(&key.0);
        let mut batch = Batch::default();
        if self.engine.get(&row)?.is_some() {
            batch.delete(row);
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
        self.write(batch, urgency)
    }

    /// Whether the collection was completely listed once.
    pub fn is_listed(&self, plural: &str) -> Result<bool, EngineError> {
        Ok(self.engine.get(&listed(plural))?.is_some())
    }

    pub fn set_listed(&self, plural: &str) -> Result<bool, EngineError> {
        let mut batch = Batch::default();
        if !self.is_listed(plural)? {
            batch.put(listed(plural), vec![1]);
        }
        self.write(batch, Urgency::Now)
    }

    fn write(&self, batch: Batch, urgency: Urgency) -> Result<bool, EngineError> {
        if batch.rows.is_empty() {
            return Ok(false);
        }
        self.engine.write(batch)?;
        if urgency == Urgency::Now {
            self.flush()?;
        }
        Ok(true)
    }
}

fn listed(plural: &str) -> Vec<u8> {
    [&[LISTED], plural.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Key {
        Key(text.to_owned())
    }

    #[test]
    fn rows_come_back_after_a_restart_and_nothing_is_written_twice() {
        let dir = tempfile::tempdir().unwrap();
        let secret = Bytes::from_static(br#"{"data":{"word":"do-not-show"}}"#);
        let rows = Rows::open(dir.path()).unwrap();
        let objects = [
            (key("pods/a/web"), Some(Bytes::from_static(b"{}"))),
            (key("secrets/a/s"), Some(secret.clone())),
            (key("secrets/a/none"), None),
        ];
        assert!(rows.put(&objects, Urgency::Now).unwrap());
        assert!(!rows.put(&objects, Urgency::Now).unwrap());
        assert!(!rows.is_listed("pods").unwrap() && rows.set_listed("pods").unwrap());
        assert!(!rows.set_listed("pods").unwrap());
        rows.flush().unwrap();
        drop(rows);
        let rows = Rows::open(dir.path()).unwrap();
        assert!(rows.is_listed("pods").unwrap());
        assert_eq!(
            rows.get(&key("secrets/a/s")).unwrap(),
            Lookup::Object(secret)
        );
        assert_eq!(rows.get(&key("secrets/a/none")).unwrap(), Lookup::Absent);
        assert_eq!(rows.get(&key("secrets/a/x")).unwrap(), Lookup::Unknown);
        assert_eq!(rows.list("secrets/").unwrap().len(), 1);
        let kept = |one: &Key| *one == key("secrets/a/s");
        assert!(rows.retain("secrets/", kept, Urgency::Now).unwrap());
        assert_eq!(rows.get(&key("secrets/a/none")).unwrap(), Lookup::Unknown);
        assert!(!rows.retain("secrets/", kept, Urgency::Now).unwrap());
        assert!(rows.remove(&key("pods/a/web"), Urgency::Now).unwrap());
        assert!(!rows.remove(&key("pods/a/web"), Urgency::Now).unwrap());
    }

    #[test]
    fn new_objects_reach_the_disk_at_once_and_updates_together() {
        let dir = tempfile::tempdir().unwrap();
        let rows = Rows::open(dir.path()).unwrap();
        let on_disk = || std::fs::read(dir.path().join("rows/db")).unwrap();
        let empty = on_disk();
        let first = Some(Bytes::from_static(b"new"));
        rows.put(&[(key("pods/a/web"), first)], Urgency::Now)
            .unwrap();
        let before = on_disk();
        assert!(before != empty, "a new object is not written at once");
        for version in 0..5 {
            let json = Bytes::from(version.to_string());
            rows.put(&[(key("pods/a/web"), Some(json))], Urgency::Now)
                .unwrap();
        }
        assert!(on_disk() == before, "written before the flush");
        rows.flush().unwrap();
        let updated = on_disk();
        assert!(updated != before, "not written");
        rows.put(&[(key("pods/a/web"), None)], Urgency::Now)
            .unwrap();
        assert!(on_disk() != updated, "its absence is not written at once");
    }

    #[test]
    fn what_is_secret_is_not_on_the_disk_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let secret = b"the-value-that-nobody-may-see";
        let rows = Rows::open(dir.path()).unwrap();
        let json = Some(Bytes::copy_from_slice(secret));
        for path in ["secrets/a/s", "secrets/.tokens/uid/t"] {
            rows.put(&[(key(path), json.clone())], Urgency::Now)
                .unwrap();
        }
        rows.flush().unwrap();
        drop(rows);
        let data = std::fs::read(dir.path().join("rows/db")).unwrap();
        assert!(!data.windows(secret.len()).any(|window| window == secret));
    }
}
