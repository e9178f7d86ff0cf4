//! The Ed25519 key that is the identity of a hub or of a site.

use data_encoding::BASE32_NOPAD;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("the kernel returned no random numbers")]
    Random,
    #[error("it holds no Ed25519 key")]
    Damaged,
}

#[derive(Clone)]
pub struct Key {
    pkcs8: Vec<u8>,
    /// SHA-256 of its SubjectPublicKeyInfo.
    digest: [u8; 32],
    pub tls: Arc<CertifiedKey>,
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.digest == other.digest
    }
}

impl Key {
    pub fn generate() -> Result<Key, KeyError> {
        let pkcs8 =
            Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| KeyError::Random)?;
        Key::from_pkcs8(pkcs8.as_ref())
    }

    pub(crate) fn from_pkcs8(pkcs8: &[u8]) -> Result<Key, KeyError> {
        let signer = any_eddsa_type(&pkcs8.into()).map_err(|_| KeyError::Damaged)?;
        let public = signer.public_key().ok_or(KeyError::Damaged)?.to_vec();
        Ok(Key {
            pkcs8: pkcs8.to_vec(),
            digest: Sha256::digest(&public).into(),
            tls: Arc::new(CertifiedKey::new(vec![public.into()], signer)),
        })
    }

    pub fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// As in `spec.key` of a Site.
    pub fn fingerprint(&self) -> String {
        fingerprint_of(&self.digest)
    }

    /// A secret for one purpose, which only holders of this key can compute.
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.pkcs8);
        Sha256::digest(hmac::sign(&key, purpose.as_bytes())).into()
    }

    /// This hub's proof that it has once approved the site with this name and fingerprint.
    pub fn receipt(&self, name: &str, site_key: &str) -> String {
        format!(
            "{name}.{}",
            fingerprint_of(&self.derive(&format!("receipt {site_key} {name}")))
        )
    }

    /// The name in a receipt, if this hub has made it for this site.
    pub fn name_in_receipt<'a>(&self, receipt: &'a str, site_key: &str) -> Option<&'a str> {
        let (name, _) = receipt.rsplit_once('.')?;
        // Comparing digests keeps the timing from revealing the expected text.
        (Sha256::digest(self.receipt(name, site_key)) == Sha256::digest(receipt)).then_some(name)
    }
}

pub fn fingerprint_of(digest: &[u8]) -> String {
    BASE32_NOPAD.encode(digest).to_ascii_lowercase()
}

/// The inverse of [`fingerprint_of`].
pub fn digest_of(fingerprint: &str) -> Option<[u8; 32]> {
    let digest = BASE32_NOPAD
        .decode(fingerprint.to_ascii_uppercase().as_bytes())
        .ok()?;
    <[u8; 32]>::try_from(digest)
        .ok()
        .filter(|digest| fingerprint_of(digest) == fingerprint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_holds_for_one_hub_one_key_and_one_name() {
        let hub = Key::generate().unwrap();
        let receipt = hub.receipt("shop", "key");

        let restored = Key::from_pkcs8(hub.pkcs8()).unwrap();
        assert_eq!(restored.name_in_receipt(&receipt, "key"), Some("shop"));
        assert_eq!(hub.name_in_receipt(&receipt, "other"), None);
        assert_eq!(hub.name_in_receipt(&format!("my{receipt}"), "key"), None);
        assert_eq!(
            Key::generate().unwrap().name_in_receipt(&receipt, "key"),
            None
        );
    }
}
