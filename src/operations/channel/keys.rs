//! The Ed25519 keys that sign a channel.

use crate::channel::parse_hex;
use data_encoding::{BASE64, HEXLOWER};
use pem::{EncodeConfig, LineEnding, Pem};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A key's file has about 170 bytes.
const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("{path}: {cause}")]
    File { path: PathBuf, cause: io::Error },
    #[error("{0} is no key from `coracle release keygen`")]
    NotPrivate(PathBuf),
    #[error("it is not what `coracle release keygen` has printed")]
    NotPublic,
    #[error("there are no random numbers")]
    Random,
}

/// Is signed with each text, so that a signature for one purpose does not count for another.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    /// Only for reading stored channels.
    FirstIndex,
    Index,
    KeyChange,
    HubKey,
}

impl Purpose {
    fn message(self, text: &str) -> Vec<u8> {
        let prefix = match self {
            Purpose::FirstIndex => "coracle release channel\n",
            Purpose::Index => "coracle release index\n",
            Purpose::KeyChange => "coracle release key change\n",
            Purpose::HubKey => "coracle hub key\n",
        };
        [prefix, text].concat().into_bytes()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signed {
    /// JSON as text, because the signature is of its bytes.
    pub text: String,
    pub signature: String,
}

impl Signed {
    pub fn is_from(&self, keys: &[PublicKey], purpose: Purpose) -> bool {
        let message = purpose.message(&self.text);
        BASE64
            .decode(self.signature.as_bytes())
            .is_ok_and(|signature| {
                keys.iter().any(|key| {
                    UnparsedPublicKey::new(&ED25519, key.0)
                        .verify(&message, &signature)
                        .is_ok()
                })
            })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PublicKey([u8; 32]);

impl std::str::FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<PublicKey, KeyError> {
        let bytes = text.trim().strip_prefix("ed25519:").and_then(parse_hex);
        bytes.map(PublicKey).ok_or(KeyError::NotPublic)
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "ed25519:{}", HEXLOWER.encode(&self.0))
    }
}

impl TryFrom<String> for PublicKey {
    type Error = KeyError;

    fn try_from(text: String) -> Result<PublicKey, KeyError> {
        text.parse()
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> String {
        key.to_string()
    }
}

#[derive(Clone)]
pub struct SigningKey(Arc<Ed25519KeyPair>);

impl SigningKey {
    /// Never replaces a file.
    pub fn create(path: &Path) -> Result<SigningKey, KeyError> {
        let document = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new())
            .map_err(|_| KeyError::Random)?;
        let text = pem::encode_config(
            &Pem::new("PRIVATE KEY", document.as_ref()),
            EncodeConfig::new().set_line_ending(LineEnding::LF),
        );

        let write = || {
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write().map_err(|cause| KeyError::File {
            path: path.to_owned(),
            cause,
        })?;
        SigningKey::read(path)
    }

    pub fn read(path: &Path) -> Result<SigningKey, KeyError> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(|cause| KeyError::File {
                path: path.to_owned(),
                cause,
            })?;
        SigningKey::from_pem(bytes).ok_or_else(|| KeyError::NotPrivate(path.to_owned()))
    }

    fn from_pem(bytes: Vec<u8>) -> Option<SigningKey> {
        let text = coracle_object::text::decode(bytes).ok()?;
        Ed25519KeyPair::from_pkcs8_maybe_unchecked(pem::parse(text).ok()?.contents())
            .ok()
            .map(|pair| SigningKey(pair.into()))
    }

    pub fn from_seed(seed: &[u8; 32]) -> Option<SigningKey> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
        Some(SigningKey(pair.into()))
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().unwrap_or_default())
    }

    pub fn sign(
        &self,
        purpose: Purpose,
        content: &impl Serialize,
    ) -> Result<Signed, serde_json::Error> {
        let text = serde_json::to_string(content)?;
        let signature = BASE64.encode(self.0.sign(&purpose.message(&text)).as_ref());
        Ok(Signed { text, signature })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_no_key() {
        assert!(SigningKey::read(Path::new("/dev/zero")).is_err());
    }
}
