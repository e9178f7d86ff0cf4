//! The keys that encrypt Secrets on this node's disk, in a file that only its owner may read (0600).
//!
//! An encrypted value consists of [`MARK`], the key's ID (u32, little-endian), a random nonce, and the output of
//! XChaCha20-Poly1305. It can only be decrypted in the context it was encrypted for. Plain `postcard` values that start
//! with a number never start with `MARK`, which is a number in a needlessly long encoding.

use super::disk::{Disk, Reader};
use super::engine::EngineError;
use super::key_encryption_key::KeyEncryptionKey;
use bytes::Bytes;
use coracle_cipher::{self as cipher, KEY_BYTES};
use coracle_node_health::storage::report_repair;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use parking_lot::RwLock;
use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file in the store's directory.
pub const FILE: &str = "secrets.keys";
/// The second copy, with the same content. It is written last.
pub const COPY: &str = ".secrets.keys.copy";
/// Zero as a two-byte varint, and the format's version.
const MARK: [u8; 3] = [0x80, 0x00, 1];
const ID_BYTES: usize = 4;
pub const NONCE_BYTES: usize = cipher::NONCE_BYTES;
const HEAD_BYTES: usize = MARK.len() + ID_BYTES + NONCE_BYTES;
/// Limit of old keys still in use; each is removed as soon as nothing needs it.
const KEYS_MAX: usize = 16;
/// Largest valid file.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// All keys in use. Shared, and changed by rotations.
#[derive(Debug)]
pub struct EncryptionKeys {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Encrypts the file.
    key_encryption_key: Option<KeyEncryptionKey>,
    ring: RwLock<KeyRing>,
}

/// Oldest first; the last one encrypts new values.
#[derive(Clone, PartialEq)]
struct KeyRing(Vec<Key>);

#[derive(Clone, PartialEq)]
struct Key {
    id: u32,
    bytes: [u8; KEY_BYTES],
}

impl std::fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|key| key.id))
            .finish()
    }
}

/// The file's contents: IDs and keys in hexadecimal, and a checksum that distinguishes a damaged file from another
/// store's.
#[derive(Serialize, Deserialize)]
struct KeyFile {
    keys: Vec<KeyEntry>,
    sha256: String,
}

/// The file's contents when they are encrypted with a key-encryption key, in hexadecimal.
#[derive(Serialize, Deserialize)]
struct EncryptedKeyFile {
    locked: String,
}

#[derive(Serialize, Deserialize)]
struct KeyEntry {
    id: String,
    key: String,
}

impl EncryptionKeys {
    /// Reads the keys in `dir`; `None` if there are none.
    pub fn read(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<EncryptionKeys>, EngineError> {
        EncryptionKeys::read_by(disk, dir, KeyEncryptionKey::of_process()?)
    }

    /// Encrypts a plain file if there is a key-encryption key.
    fn read_by(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        outer: Option<KeyEncryptionKey>,
    ) -> Result<Option<EncryptionKeys>, EngineError> {
        let path = dir.join(FILE);
        let [first, second] =
            [FILE, COPY].map(|name| read(&**disk, &dir.join(name), outer.as_ref()));
        let ((ring, was_locked), is_whole) = match (first, second) {
            (Ok(Some(first)), second) => {
                let is_same = matches!(&second, Ok(Some(second)) if *second == first);
                (first, is_same)
            }
            (_, Ok(Some(second))) => {
                report_repair(format!(
                    "{} was damaged, and is restored from its second copy",
                    path.display()
                ));
                (second, false)
            }
            (Ok(None), Ok(None)) => return Ok(None),
            (Err(error), _) | (_, Err(error)) => return Err(error),
        };
        if !is_whole || (outer.is_some() && !was_locked) {
            write(&**disk, &path, outer.as_ref(), &ring)?;
        }
        Ok(Some(EncryptionKeys {
            disk: Arc::clone(disk),
            path,
            key_encryption_key: outer,
            ring: RwLock::new(ring),
        }))
    }

    /// Whether the keys in `dir` are encrypted with a key-encryption key, and both copies agree. If they cannot be read
    /// then, the key is wrong and nothing is damaged.
    pub fn are_locked(disk: &dyn Disk, dir: &Path) -> bool {
        let [first, second] = [FILE, COPY].map(|name| read_text(disk, &dir.join(name)));
        let (Ok(Some(first)), Ok(second)) = (first, second) else {
            return false;
        };
        serde_json::from_slice::<EncryptedKeyFile>(&first).is_ok()
            && second.is_none_or(|second| second == first)
    }

    /// Writes both copies again if one is missing or damaged.
    pub fn repair(&self) -> Result<(), EngineError> {
        let (ring, outer) = (self.ring.write(), self.key_encryption_key.as_ref());
        let is_right = |name: &&str| {
            let found = read(&*self.disk, &self.path.with_file_name(name), outer);
            matches!(found, Ok(Some((found, _))) if found == *ring)
        };
        if [FILE, COPY].iter().all(is_right) {
            return Ok(());
        }
        write(&*self.disk, &self.path, outer, &ring)?;
        report_repair(format!(
            "{} or its second copy was damaged, and is written again",
            self.place()
        ));
        Ok(())
    }

    /// Creates the first key in `dir`, durable before it is used.
    pub fn create(disk: &Arc<dyn Disk>, dir: &Path) -> Result<EncryptionKeys, EngineError> {
        let (ring, outer) = (
            KeyRing(vec![generate_key(&[])?]),
            KeyEncryptionKey::of_process()?,
        );
        let path = dir.join(FILE);
        write(&**disk, &path, outer.as_ref(), &ring)?;
        Ok(EncryptionKeys {
            disk: Arc::clone(disk),
            path,
            key_encryption_key: outer,
            ring: RwLock::new(ring),
        })
    }

    /// Opens the keys in `dir`, or creates them.
    pub fn open(disk: &Arc<dyn Disk>, dir: &Path) -> Result<EncryptionKeys, EngineError> {
        EncryptionKeys::read(disk, dir)?.map_or_else(|| EncryptionKeys::create(disk, dir), Ok)
    }

    fn ring(&self) -> parking_lot::RwLockReadGuard<'_, KeyRing> {
        self.ring.read()
    }

    /// The key IDs, oldest first; the last one encrypts new values.
    pub fn ids(&self) -> Vec<u32> {
        self.ring().0.iter().map(|key| key.id).collect()
    }

    /// The key that encrypts new values.
    pub fn current(&self) -> Result<(u32, [u8; KEY_BYTES]), EngineError> {
        let ring = self.ring();
        let key = ring.0.last().ok_or_else(|| self.unknown_key(0))?;
        Ok((key.id, key.bytes))
    }

    pub fn find(&self, id: u32) -> Result<[u8; KEY_BYTES], EngineError> {
        let ring = self.ring();
        let key = ring.0.iter().find(|key| key.id == id);
        key.map(|key| key.bytes).ok_or_else(|| self.unknown_key(id))
    }

    /// Encrypts `value` for the context `place`.
    pub fn encrypt(&self, place: &[u8], value: &[u8]) -> Result<Vec<u8>, EngineError> {
        let (id, key) = self.current()?;
        let nonce: [u8; NONCE_BYTES] = random()?;
        let mut out = [&MARK[..], &id.to_le_bytes(), &nonce].concat();
        cipher::seal(&key, &nonce, place, value, &mut out)
            .ok_or_else(|| EngineError("a value is too long to be encrypted".to_owned()))?;
        Ok(out)
    }

    /// Decrypts a value for the context `place`; returns a plain value unchanged.
    pub fn decrypt(&self, place: &[u8], value: Bytes) -> Result<Bytes, EngineError> {
        let Some(id) = key_of(&value) else {
            return Ok(value);
        };
        let key = self.find(id)?;
        let wrong = || {
            EngineError(format!(
                "{}: cannot decrypt a value: it is damaged, or key {id:08x} of {} is not the one it was encrypted with. \
                 Restore the file from a backup of this node's directory, or restore a snapshot (coracle snapshot restore)",
                String::from_utf8_lossy(place),
                self.place()
            ))
        };
        let (head, sealed) = value.split_at_checked(HEAD_BYTES).ok_or_else(wrong)?;
        let nonce = head.last_chunk::<NONCE_BYTES>().ok_or_else(wrong)?;
        let text = cipher::open(&key, nonce, place, sealed);
        text.map(Bytes::from).ok_or_else(wrong)
    }

    /// Creates a new key for new values; returns its ID. The key is durable before it is used.
    pub fn rotate(&self) -> Result<u32, EngineError> {
        let mut ring = self.ring.write();
        if ring.0.len() >= KEYS_MAX {
            return Err(EngineError(format!(
                "{}: {KEYS_MAX} keys are still in use; wait until old values are rewritten (coracle encryption status)",
                self.place()
            )));
        }
        let key = generate_key(&ring.0)?;
        let id = key.id;
        let mut next = ring.clone();
        next.0.push(key);
        write(
            &*self.disk,
            &self.path,
            self.key_encryption_key.as_ref(),
            &next,
        )?;
        *ring = next;
        Ok(id)
    }

    /// Removes all keys except the current one and `used`; returns how many were removed.
    pub fn remove_unused(&self, used: &[u32]) -> Result<usize, EngineError> {
        let mut ring = self.ring.write();
        let current = ring.0.last().map(|key| key.id);
        let mut next = ring.clone();
        next.0
            .retain(|key| Some(key.id) == current || used.contains(&key.id));
        let removed = ring.0.len() - next.0.len();
        if removed > 0 {
            write(
                &*self.disk,
                &self.path,
                self.key_encryption_key.as_ref(),
                &next,
            )?;
            *ring = next;
        }
        Ok(removed)
    }

    fn place(&self) -> std::path::Display<'_> {
        self.path.display()
    }

    fn unknown_key(&self, id: u32) -> EngineError {
        EngineError(format!(
            "{}: the file does not contain key {id:08x}, which this store's values are encrypted with. Restore this store's \
             file from a backup of this node's directory, or restore a snapshot (coracle snapshot restore)",
            self.place()
        ))
    }
}

/// The ID of the key that encrypts `value`; `None`: it is not encrypted.
pub fn key_of(value: &[u8]) -> Option<u32> {
    let id = value.strip_prefix(&MARK)?.first_chunk::<ID_BYTES>()?;
    Some(u32::from_le_bytes(*id))
}

/// Random bytes from the kernel.
pub fn random<const N: usize>() -> Result<[u8; N], EngineError> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| EngineError("the kernel returned no random bytes".to_owned()))?;
    Ok(bytes)
}

fn generate_key(present: &[Key]) -> Result<Key, EngineError> {
    loop {
        let id = u32::from_le_bytes(random()?);
        if present.iter().all(|key| key.id != id) {
            return Ok(Key {
                id,
                bytes: random()?,
            });
        }
    }
}

fn sum(keys: &[KeyEntry]) -> String {
    let mut hasher = Sha256::new();
    for key in keys {
        hasher.update(&key.id);
        hasher.update(&key.key);
    }
    HEXLOWER.encode(&hasher.finalize())
}

/// Parses hexadecimal digits; `None` unless they are exactly `N` bytes.
pub fn parse_hexadecimal<const N: usize>(digits: &str) -> Option<[u8; N]> {
    bytes(digits)?.try_into().ok()
}

fn bytes(digits: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()
}

fn parse(text: &[u8]) -> Option<KeyRing> {
    let file: KeyFile = serde_json::from_slice(text).ok()?;
    if file.keys.is_empty() || file.sha256 != sum(&file.keys) {
        return None;
    }
    let keys = file.keys.iter().map(|on_disk| {
        Some(Key {
            id: u32::from_be_bytes(parse_hexadecimal(&on_disk.id)?),
            bytes: parse_hexadecimal(&on_disk.key)?,
        })
    });
    keys.collect::<Option<Vec<_>>>().map(KeyRing)
}

fn read_text(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, EngineError> {
    let failed = |e: io::Error| EngineError(format!("{}: {e}", path.display()));
    if !disk.exists(path).map_err(failed)? {
        return Ok(None);
    }
    let file = disk.open(path).map_err(failed)?;
    let mut text = Vec::new();
    Reader::new(file)
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut text)
        .map_err(failed)?;
    Ok(Some(text))
}

/// The keys, and whether their file was encrypted.
fn read(
    disk: &dyn Disk,
    path: &Path,
    outer: Option<&KeyEncryptionKey>,
) -> Result<Option<(KeyRing, bool)>, EngineError> {
    let Some(mut text) = read_text(disk, path)? else {
        return Ok(None);
    };
    let locked = serde_json::from_slice::<EncryptedKeyFile>(&text).ok();
    let was_locked = locked.is_some();
    if let Some(EncryptedKeyFile { locked }) = locked {
        let why = |why: &str| EngineError(format!("{}: {why}", path.display()));
        let outer = outer.ok_or_else(|| {
            why("these keys are encrypted with a key-encryption key; pass its file with --secrets-key")
        })?;
        let locked = bytes(&locked).ok_or_else(|| damaged(path))?;
        text = outer.decrypt(&locked).ok_or_else(|| {
            why("these keys are encrypted with another key than the one in --secrets-key")
        })?;
    }
    let ring = parse(&text).ok_or_else(|| damaged(path))?;
    Ok(Some((ring, was_locked)))
}

/// Replaces each copy atomically and durably.
fn write(
    disk: &dyn Disk,
    path: &Path,
    outer: Option<&KeyEncryptionKey>,
    ring: &KeyRing,
) -> Result<(), EngineError> {
    let keys: Vec<KeyEntry> = ring
        .0
        .iter()
        .map(|key| KeyEntry {
            id: HEXLOWER.encode(&key.id.to_be_bytes()),
            key: HEXLOWER.encode(&key.bytes),
        })
        .collect();
    let file = KeyFile {
        sha256: sum(&keys),
        keys,
    };
    let failed = |e: serde_json::Error| EngineError(e.to_string());
    let mut text = serde_json::to_vec(&file).map_err(failed)?;
    if let Some(outer) = outer {
        let locked = HEXLOWER.encode(&outer.encrypt(&text)?);
        text = serde_json::to_vec(&EncryptedKeyFile { locked }).map_err(failed)?;
    }
    let fresh = path.with_extension("new");
    let written = |path: &Path| {
        let file = disk.create(&fresh)?;
        file.write_all_at(&text, 0)?;
        file.sync_all()?;
        disk.rename(&fresh, path)?;
        disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
    };
    let both = written(path).and_then(|()| written(&path.with_file_name(COPY)));
    both.map_err(|e: io::Error| EngineError(format!("{}: {e}", path.display())))
}

fn damaged(path: &Path) -> EngineError {
    EngineError(format!(
        "{}: the encryption keys of this store's Secrets are damaged. Restore the file from a backup of this node's directory, or restore a \
         snapshot (coracle snapshot restore)",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StdDisk;

    #[test]
    fn a_locked_file_opens_with_its_outer_key_only() {
        let dir = tempfile::tempdir().unwrap();
        let outer = |byte: u8| {
            let path = dir.path().join(format!("outer-{byte}"));
            std::fs::write(&path, [byte; 32]).unwrap();
            Some(KeyEncryptionKey::read(&path).unwrap())
        };
        let disk: Arc<dyn Disk> = Arc::new(StdDisk);
        let open = |outer| EncryptionKeys::read_by(&disk, dir.path(), outer).map(Option::unwrap);
        let plain = EncryptionKeys::create(&disk, dir.path()).unwrap();
        let sealed = plain.encrypt(b"a", b"secret").unwrap();
        let (_, key) = plain.current().unwrap();
        let is_open = || {
            let text = std::fs::read_to_string(dir.path().join(FILE)).unwrap();
            text.contains(&HEXLOWER.encode(&key))
        };
        assert!(is_open());
        // Encrypted from the first start with a key-encryption key, and after each change.
        let keys = open(outer(1)).unwrap();
        assert!(!is_open());
        keys.rotate().unwrap();
        assert!(!is_open());
        let read = open(outer(1)).unwrap().decrypt(b"a", sealed.into());
        assert_eq!(read.unwrap(), b"secret"[..]);
        for (outer, why) in [(None, "--secrets-key"), (outer(2), "another key")] {
            let error = open(outer).unwrap_err().0;
            assert!(error.contains(why), "{error}");
        }
    }
}
