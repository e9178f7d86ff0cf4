//! The signed list of a channel's releases. Sites of other versions read it, so fields may only be added.

use anyhow::Context;
use data_encoding::{BASE64, HEXLOWER};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// In a channel's directory, which is also an OCI image layout.
pub const INDEX: &str = "channel.json";
pub const INDEX_BYTES_MAX: usize = 1 << 20;
pub const BLOBS: &str = "blobs/sha256";
/// Keeps a signature for something else from counting.
const PURPOSE: &[u8] = b"coracle release channel\n";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    /// Grows with each change.
    pub serial: u64,
    /// The oldest first.
    pub releases: Vec<Release>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// For people.
    pub number: u64,
    /// The channel's, when it was built.
    pub serial: u64,
    /// The percentage of sites that take it.
    pub share: u8,
    pub ready_within_seconds: u64,
    pub stable_for_seconds: u64,
    pub files: Vec<File>,
    /// Images that a registry has, by digest.
    pub pulled_images: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    Objects,
    /// An archive with these names.
    Image(Vec<String>),
    /// Of Coracle, by its file's name.
    Binary(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    pub role: Role,
    pub content: Blob,
    /// The smallest first.
    pub encodings: Vec<Encoding>,
}

/// Chunks of `coracle_delta`, each after its length.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoding {
    /// A file of an earlier release; `None`: it is only compressed.
    pub base: Option<Blob>,
    pub blob: Blob,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    #[serde(serialize_with = "to_hex", deserialize_with = "from_hex")]
    pub sha256: [u8; 32],
    pub bytes: u64,
}

fn to_hex<S: serde::Serializer>(bytes: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&HEXLOWER.encode(bytes))
}

fn from_hex<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<[u8; 32], D::Error> {
    parse_hex(&String::deserialize(deserializer)?)
        .ok_or_else(|| serde::de::Error::custom("no SHA-256"))
}

fn parse_hex(text: &str) -> Option<[u8; 32]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

impl Blob {
    pub fn name(&self) -> String {
        HEXLOWER.encode(&self.sha256)
    }
}

impl Release {
    pub fn objects(&self) -> Result<&File, anyhow::Error> {
        self.files
            .iter()
            .find(|file| file.role == Role::Objects)
            .context("a release has no objects")
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    /// As text, because the signature is of its bytes.
    channel: String,
    signature: String,
}

impl Channel {
    /// The release for a site at this place, from 0 to 99.
    pub fn release_for(&self, place: u8) -> Option<&Release> {
        self.releases.iter().rfind(|release| place < release.share)
    }

    pub fn sign(&self, key: &SigningKey) -> Result<Vec<u8>, anyhow::Error> {
        let channel = serde_json::to_string(self)?;
        let signature = BASE64.encode(key.0.sign(&[PURPOSE, channel.as_bytes()].concat()).as_ref());
        Ok(serde_json::to_vec(&Envelope { channel, signature })?)
    }

    /// `None`: it is a channel, but none of these keys has signed it.
    pub fn verify(text: &[u8], keys: &[PublicKey]) -> Result<Option<Channel>, anyhow::Error> {
        let Envelope { channel, signature } =
            serde_json::from_slice(text).context("it is no channel")?;
        let (message, signature) = (
            [PURPOSE, channel.as_bytes()].concat(),
            BASE64.decode(signature.as_bytes()).unwrap_or_default(),
        );
        let is_signed = keys.iter().any(|key| {
            UnparsedPublicKey::new(&ED25519, key.0)
                .verify(&message, &signature)
                .is_ok()
        });
        is_signed
            .then(|| serde_json::from_str(&channel).context("a later version has built it"))
            .transpose()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey([u8; 32]);

impl std::str::FromStr for PublicKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PublicKey, &'static str> {
        let bytes = text.trim().strip_prefix("ed25519:").and_then(parse_hex);
        bytes
            .map(PublicKey)
            .ok_or("it is not what `coracle release keygen` has printed")
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "ed25519:{}", HEXLOWER.encode(&self.0))
    }
}

pub struct SigningKey(Ed25519KeyPair);

impl SigningKey {
    /// Never replaces a file.
    pub fn create(path: &Path) -> Result<SigningKey, anyhow::Error> {
        use std::io::Write;
        use std::os::unix::fs::OpenOptionsExt;
        let document = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new())
            .ok()
            .context("there are no random numbers")?;
        let mut file = std::fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
            .with_context(|| path.display().to_string())?;
        writeln!(
            file,
            "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----",
            BASE64.encode(document.as_ref())
        )?;
        file.sync_all()?;
        SigningKey::read(path)
    }

    pub fn read(path: &Path) -> Result<SigningKey, anyhow::Error> {
        use std::io::Read;
        /// A key has about 170 bytes.
        const BYTES_MAX: u64 = 64 << 10;
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
            .with_context(|| path.display().to_string())?;
        let text = coracle_object::text::decode(bytes)?;
        let body: String = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with('-'))
            .collect();
        let pair = BASE64
            .decode(body.as_bytes())
            .ok()
            .and_then(|bytes| Ed25519KeyPair::from_pkcs8_maybe_unchecked(&bytes).ok());
        pair.map(SigningKey)
            .with_context(|| format!("{} is no key from `coracle release keygen`", path.display()))
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_what_was_signed_is_read(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            let key = SigningKey(Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap());
            let (channel, keys) = (Channel { serial: 7, releases: Vec::new() }, [key.public().to_string().parse().unwrap()]);
            let mut text = channel.sign(&key).unwrap();
            prop_assert_eq!(Channel::verify(&text, &keys).unwrap(), Some(channel.clone()));
            prop_assert_eq!(Channel::verify(&text, &[PublicKey([2; 32])]).unwrap(), None);
            *at.get_mut(&mut text) = byte;
            prop_assert!(Channel::verify(&text, &keys).ok().flatten().is_none_or(|read| read == channel));
        }
    }

    #[test]
    fn an_endless_file_is_no_key() {
        assert!(SigningKey::read(Path::new("/dev/zero")).is_err());
    }
}
