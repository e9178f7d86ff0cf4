//! A storage engine that encrypts Secrets before they reach the disk, and passes everything else through.
//!
//! Values from before encryption was introduced are read as they are and encrypted at their next write. One encrypted
//! row of its own verifies at every start that the keys belong to this store.

use super::disk::Disk;
use super::encryption_keys::{self, EncryptionKeys, FILE};
use super::engine::{Batch, Engine, EngineError, Rows};
use super::rows;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// Key prefix of the objects to encrypt.
pub const SECRETS: &str = "secrets/";
/// The row with the encrypted [`PROOF`].
const PROOF_ROW: &[u8] = b"m/sealed";
const PROOF: &[u8] = b"coracle";

/// An engine with encryption.
#[derive(Debug)]
pub struct EncryptedEngine {
    inner: Arc<dyn Engine>,
    keys: Arc<EncryptionKeys>,
}

impl EncryptedEngine {
    /// Wraps `inner` with the keys in `dir`, creating them for a store without any.
    ///
    /// # Errors
    /// The keys are missing, damaged or belong to another store.
    pub fn open(
        inner: Arc<dyn Engine>,
        disk: &Arc<dyn Disk>,
        dir: &Path,
    ) -> Result<EncryptedEngine, EngineError> {
        let proof = inner.get(PROOF_ROW)?;
        let keys = match (EncryptionKeys::read(disk, dir)?, &proof) {
            (Some(keys), _) => keys,
            (None, None) => EncryptionKeys::create(disk, dir)?,
            (None, Some(_)) => {
                return Err(EngineError(format!(
                    "{}: the file with the encryption keys of this store's Secrets is missing. Restore it from a backup of this node's \
                     directory, or restore a snapshot (coracle snapshot restore)",
                    dir.join(FILE).display()
                )));
            }
        };
        let keys = Arc::new(keys);
        let sealed = EncryptedEngine { inner, keys };
        match proof {
            None => sealed.write_proof()?,
            Some(proof) => {
                sealed.keys.decrypt(PROOF_ROW, proof)?;
            }
        }
        Ok(sealed)
    }

    pub fn keys(&self) -> &Arc<EncryptionKeys> {
        &self.keys
    }

    /// Encrypts the proof with the current key.
    pub fn write_proof(&self) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        batch.put(PROOF_ROW.to_vec(), self.keys.encrypt(PROOF_ROW, PROOF)?);
        self.inner.write(batch)?;
        self.inner.flush()
    }

    /// Number of rows encrypted with each key; `None`: not encrypted.
    pub fn usage(&self) -> Result<BTreeMap<Option<u32>, u64>, EngineError> {
        let mut usage = BTreeMap::new();
        let (from, to) = (rows::object_key(SECRETS), rows::objects_end(SECRETS));
        for row in self.inner.range(&from, &to) {
            *usage.entry(encryption_keys::key_of(&row?.1)).or_default() += 1;
        }
        if let Some(id) = self
            .inner
            .get(PROOF_ROW)?
            .as_deref()
            .and_then(encryption_keys::key_of)
        {
            usage.entry(Some(id)).or_default();
        }
        Ok(usage)
    }

    /// Encrypts up to `limit` rows from `from` on with the current key, unless they are; returns the key to continue
    /// at. There must be no concurrent writes.
    pub fn reencrypt(&self, from: &[u8], limit: usize) -> Result<Option<Vec<u8>>, EngineError> {
        let first = rows::object_key(SECRETS);
        let from = if from < first.as_slice() {
            first
        } else {
            from.to_vec()
        };
        let current = self.keys.current()?.0;
        let mut batch = Batch::default();
        let mut next = None;
        let to = rows::objects_end(SECRETS);
        for row in self.inner.range(&from, &to).take(limit) {
            let (key, value) = row?;
            if encryption_keys::key_of(&value) != Some(current) {
                let plain = self.keys.decrypt(&key, value)?;
                batch.put(key.to_vec(), self.keys.encrypt(&key, &plain)?);
            }
            let mut after = key.to_vec();
            after.push(0);
            next = Some(after);
            if batch.is_full() {
                break;
            }
        }
        if !batch.rows.is_empty() {
            self.inner.write(batch)?;
        }
        Ok(next)
    }
}

/// Whether the row of `key` is a Secret.
fn is_secret(key: &[u8]) -> bool {
    let (space, name) = key.split_at_checked(1).unwrap_or_default();
    space == [rows::OBJECT] && name.starts_with(SECRETS.as_bytes())
}

impl Engine for EncryptedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.inner.get(key)? {
            Some(value) if is_secret(key) => self.keys.decrypt(key, value).map(Some),
            other => Ok(other),
        }
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        self.inner.may_contain(key)
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        Box::new(self.inner.range(from, to).map(|row| {
            let (key, value) = row?;
            if !is_secret(&key) {
                return Ok((key, value));
            }
            let value = self.keys.decrypt(&key, value)?;
            Ok((key, value))
        }))
    }

    fn write(&self, mut batch: Batch) -> Result<(), EngineError> {
        for (key, value) in &mut batch.rows {
            if let Some(value) = value
                && is_secret(key)
            {
                *value = self.keys.encrypt(key, value)?;
            }
        }
        self.inner.write(batch)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.inner.flush()
    }

    fn has_space(&self, extra_bytes: u64) -> bool {
        self.inner.has_space(extra_bytes)
    }

    fn has_own_file(&self, value_bytes: usize) -> bool {
        self.inner.has_own_file(value_bytes)
    }

    fn reload(&self) -> Result<(), EngineError> {
        self.inner.reload()
    }

    fn shrink(&self) -> Result<(), EngineError> {
        self.inner.shrink()
    }

    fn size_on_disk(&self) -> Result<u64, EngineError> {
        self.inner.size_on_disk()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SledEngine, StdDisk};

    const VALUE: &[u8] = b"\x07\x05\x1ethe-value-that-nobody-may-see";

    fn sled(dir: &Path) -> Arc<dyn Engine> {
        Arc::new(SledEngine::open(&dir.join("db"), 1 << 20).unwrap())
    }

    fn open(dir: &Path) -> Result<EncryptedEngine, EngineError> {
        EncryptedEngine::open(sled(dir), &disk(), dir)
    }

    fn disk() -> Arc<dyn Disk> {
        Arc::new(StdDisk)
    }

    fn put(engine: &dyn Engine, key: &str) {
        let mut batch = Batch::default();
        batch.put(rows::object_key(key), VALUE.to_vec());
        engine.write(batch).unwrap();
        engine.flush().unwrap();
    }

    fn holds(dir: &Path, needle: &[u8]) -> bool {
        std::fs::read_dir(dir).unwrap().any(|entry| {
            let path = entry.unwrap().path();
            if path.is_dir() {
                return holds(&path, needle);
            }
            let bytes = std::fs::read(path).unwrap();
            bytes.windows(needle.len()).any(|window| window == needle)
        })
    }

    #[test]
    fn only_secrets_are_sealed_and_all_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        {
            let sealed = open(dir.path()).unwrap();
            put(&sealed, "secrets/default/a");
            assert!(!holds(dir.path(), &VALUE[4..]));
            put(&sealed, "secrets.example.com/default/a");
            assert!(holds(dir.path(), &VALUE[4..]));
        }
        let sealed = open(dir.path()).unwrap();
        for key in ["secrets/default/a", "secrets.example.com/default/a"] {
            let row = sealed.get(&rows::object_key(key)).unwrap();
            assert_eq!(row.as_deref(), Some(VALUE), "{key}");
        }
        let (from, to) = (rows::object_key(""), rows::objects_end(""));
        let all: Vec<_> = sealed.range(&from, &to).collect::<Result<_, _>>().unwrap();
        assert!(all.len() == 2 && all.iter().all(|(_, value)| value == VALUE));
    }

    #[test]
    fn what_was_plain_is_read_and_sealed_when_asked() {
        let dir = tempfile::tempdir().unwrap();
        let inner = sled(dir.path());
        for name in 0..5 {
            put(&*inner, &format!("secrets/default/{name}"));
        }
        let sealed = EncryptedEngine::open(inner, &disk(), dir.path()).unwrap();
        let first = sealed.keys().ids();
        assert_eq!(sealed.usage().unwrap().get(&None), Some(&5));
        let second = sealed.keys().rotate().unwrap();
        let mut from = Vec::new();
        while let Some(next) = sealed.reencrypt(&from, 2).unwrap() {
            from = next;
        }
        sealed.write_proof().unwrap();
        assert_eq!(sealed.usage().unwrap(), BTreeMap::from([(Some(second), 5)]));
        let used: Vec<u32> = sealed.usage().unwrap().into_keys().flatten().collect();
        assert_eq!(sealed.keys().remove_unused(&used).unwrap(), first.len());
        let row = sealed.get(&rows::object_key("secrets/default/3")).unwrap();
        assert_eq!(row.as_deref(), Some(VALUE));
        // Values cannot be moved to another row.
        let mut batch = Batch::default();
        let moved = sealed.inner.get(&rows::object_key("secrets/default/3"));
        batch.put(
            rows::object_key("secrets/default/4"),
            moved.unwrap().unwrap().to_vec(),
        );
        sealed.inner.write(batch).unwrap();
        let row = sealed.get(&rows::object_key("secrets/default/4"));
        assert!(row.unwrap_err().0.contains("secrets/default/4"));
    }

    #[test]
    fn keys_that_are_lost_damaged_or_foreign_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        put(&open(dir.path()).unwrap(), "secrets/default/a");
        let original = std::fs::read(&path).unwrap();
        let refused = |expected: &str| {
            let error = open(dir.path()).unwrap_err().0;
            assert!(error.contains(expected), "{error}");
            assert!(error.contains("secrets.keys"), "{error}");
            assert!(error.contains("coracle snapshot restore"), "{error}");
        };
        std::fs::remove_file(&path).unwrap();
        open(dir.path()).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), original);
        std::fs::remove_file(&path).unwrap();
        std::fs::remove_file(dir.path().join(encryption_keys::COPY)).unwrap();
        refused("is missing");
        for at in 0..original.len() {
            let mut bytes = original.clone();
            bytes[at] ^= 1;
            std::fs::write(&path, &bytes).unwrap();
            assert!(
                EncryptionKeys::read(&disk(), dir.path()).is_err(),
                "byte {at}"
            );
        }
        refused("are damaged");
        std::fs::remove_file(&path).unwrap();
        EncryptionKeys::create(&disk(), dir.path()).unwrap();
        refused("does not contain key");
        std::fs::write(&path, &original).unwrap();
        open(dir.path()).unwrap();
    }
}
