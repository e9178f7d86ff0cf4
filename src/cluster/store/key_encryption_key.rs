//! The key-encryption key: kept outside this node's disk, for example on a USB stick. It encrypts the file with the
//! keys of Secrets, so that the disk alone reveals none.

use super::encryption_keys::{NONCE_BYTES, random};
use super::engine::EngineError;
use coracle_cipher as cipher;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Shorter keys could be guessed.
const BYTES_MIN: usize = 32;
/// Far more than any key: a larger file is not a key.
const BYTES_MAX: u64 = 64 << 10;

/// One node has one key for all its stores.
static FILE: OnceLock<KeyFile> = OnceLock::new();

/// It is read once, because its medium may be removed after the start.
struct KeyFile {
    path: PathBuf,
    key: OnceLock<KeyEncryptionKey>,
}

impl KeyFile {
    fn new(path: PathBuf) -> KeyFile {
        KeyFile {
            path,
            key: OnceLock::new(),
        }
    }

    fn key(&self) -> Result<KeyEncryptionKey, EngineError> {
        if let Some(key) = self.key.get() {
            return Ok(key.clone());
        }
        let key = KeyEncryptionKey::read(&self.path)?;
        Ok(self.key.get_or_init(|| key).clone())
    }
}

#[derive(Clone)]
pub struct KeyEncryptionKey([u8; 32]);

impl std::fmt::Debug for KeyEncryptionKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OuterKey")
    }
}

/// Sets the path of this process's key, which is read when encryption keys are first opened. The first call wins.
pub fn set_key_file(path: PathBuf) {
    let _ = FILE.set(KeyFile::new(path));
}

pub fn key_file() -> Option<&'static Path> {
    FILE.get().map(|file| file.path.as_path())
}

impl KeyEncryptionKey {
    /// This process's key; `None` if it has none.
    pub fn of_process() -> Result<Option<KeyEncryptionKey>, EngineError> {
        FILE.get().map(KeyFile::key).transpose()
    }

    pub fn read(path: &Path) -> Result<KeyEncryptionKey, EngineError> {
        let failed = |why: &dyn std::fmt::Display| {
            EngineError(format!("--secrets-key {}: {why}", path.display()))
        };
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| failed(&error))?;
        if bytes.len() < BYTES_MIN {
            let why = format!(
                "the file has {} bytes, but a key needs at least {BYTES_MIN}; create one with `head -c 32 /dev/urandom > FILE`",
                bytes.len()
            );
            return Err(failed(&why));
        }
        if bytes.len() as u64 > BYTES_MAX {
            return Err(failed(&"the file is too large for a key"));
        }
        Ok(KeyEncryptionKey(Sha256::digest(&bytes).into()))
    }

    /// A passphrase that the key's owner can derive: what `sha256sum` prints for the key file.
    pub fn passphrase(&self) -> String {
        self.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Encrypts `text`; returns the nonce and the ciphertext.
    pub fn encrypt(&self, text: &[u8]) -> Result<Vec<u8>, EngineError> {
        let nonce: [u8; NONCE_BYTES] = random()?;
        let mut locked = nonce.to_vec();
        cipher::seal(&self.0, &nonce, &[], text, &mut locked)
            .ok_or_else(|| EngineError("the keys are too long to be encrypted".to_owned()))?;
        Ok(locked)
    }

    /// Decrypts; `None`: it was encrypted with another key, or is damaged.
    pub fn decrypt(&self, locked: &[u8]) -> Option<Vec<u8>> {
        let (nonce, locked) = locked.split_first_chunk()?;
        cipher::open(&self.0, nonce, &[], locked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_file_is_read_once() {
        let dir = tempfile::tempdir().unwrap();
        let file = KeyFile::new(dir.path().join("key"));
        std::fs::write(&file.path, [1; 32]).unwrap();
        let first = file.key().unwrap();

        std::fs::remove_file(&file.path).unwrap();
        assert_eq!(file.key().unwrap().0, first.0);
    }

    #[test]
    fn a_key_is_long_enough_and_the_only_one_that_opens() {
        let dir = tempfile::tempdir().unwrap();
        let key = |name: &str, bytes: &[u8]| {
            let path = dir.path().join(name);
            std::fs::write(&path, bytes).unwrap();
            KeyEncryptionKey::read(&path)
        };
        for (bytes, why) in [
            (&b"hunter2"[..], "at least 32"),
            (&vec![7; 70_000], "too large"),
        ] {
            let error = key("bad", bytes).unwrap_err().0;
            assert!(error.contains(why), "{error}");
        }
        let said = KeyEncryptionKey::read(&dir.path().join("none"))
            .unwrap_err()
            .0;
        assert!(said.contains("--secrets-key"), "{said}");
        let (one, other) = (key("a", &[1; 32]).unwrap(), key("b", &[2; 32]).unwrap());
        let locked = one.encrypt(b"keys").unwrap();
        assert_eq!(one.decrypt(&locked).unwrap(), b"keys");
        assert_eq!(other.decrypt(&locked), None);
        assert_eq!(one.decrypt(&locked[..5]), None);
    }
}
