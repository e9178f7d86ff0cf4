//! Seals a secret to one site with HPKE (RFC 9180): base mode, X25519, HKDF-SHA256 and ChaCha20-Poly1305.
//!
//! The secret's name is the associated data. The channel's signature authenticates the sender.

use crate::channel::parse_hex;
use data_encoding::{BASE64, HEXLOWER};
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR, OpModeS, Serializable};

const INFO: &[u8] = b"coracle release secret";
const KEY_BYTES: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum SealError {
    #[error("it is not what `coracle release site-key` has printed")]
    InvalidKey,
    #[error("the secret {0} was not sealed for this site; seal it again")]
    CannotOpen(String),
}

/// The seed of a site's key pair.
#[derive(Clone)]
pub struct SiteKey([u8; KEY_BYTES]);

impl SiteKey {
    pub fn generate() -> SiteKey {
        SiteKey(rand::random())
    }

    pub fn from_bytes(bytes: [u8; KEY_BYTES]) -> SiteKey {
        SiteKey(bytes)
    }

    pub fn to_bytes(&self) -> [u8; KEY_BYTES] {
        self.0
    }

    pub fn public(&self) -> SitePublicKey {
        let (_, public) = X25519::derive_keypair(&self.0);
        SitePublicKey(public.to_bytes().into())
    }

    pub fn open(&self, name: &str, sealed: &str) -> Result<Vec<u8>, SealError> {
        let (private, _) = X25519::derive_keypair(&self.0);
        let open = || {
            let bytes = BASE64.decode(sealed.as_bytes()).ok()?;
            let (encapsulated, ciphertext) = bytes.split_at_checked(KEY_BYTES)?;
            let encapsulated = <X25519 as Kem>::EncappedKey::from_bytes(encapsulated).ok()?;
            hpke::single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519>(
                &OpModeR::Base,
                &private,
                &encapsulated,
                INFO,
                ciphertext,
                name.as_bytes(),
            )
            .ok()
        };
        open().ok_or_else(|| SealError::CannotOpen(name.to_owned()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SitePublicKey([u8; KEY_BYTES]);

impl SitePublicKey {
    /// Returns the encapsulated key and the ciphertext, in Base64.
    pub fn seal(&self, name: &str, secret: &[u8]) -> Result<String, SealError> {
        let key =
            <X25519 as Kem>::PublicKey::from_bytes(&self.0).map_err(|_| SealError::InvalidKey)?;
        let (encapsulated, ciphertext) =
            hpke::single_shot_seal_with_rng::<ChaCha20Poly1305, HkdfSha256, X25519>(
                &OpModeS::Base,
                &key,
                INFO,
                secret,
                name.as_bytes(),
                &mut rand::rng(),
            )
            .map_err(|_| SealError::InvalidKey)?;
        Ok(BASE64.encode(&[encapsulated.to_bytes().to_vec(), ciphertext].concat()))
    }
}

impl std::str::FromStr for SitePublicKey {
    type Err = SealError;

    fn from_str(text: &str) -> Result<SitePublicKey, SealError> {
        let bytes = text.trim().strip_prefix("x25519:").and_then(parse_hex);
        bytes.map(SitePublicKey).ok_or(SealError::InvalidKey)
    }
}

impl std::fmt::Display for SitePublicKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "x25519:{}", HEXLOWER.encode(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key pair is that of RFC 9180, A.2.1. Another implementation has sealed the secret.
    #[test]
    fn stored_keys_and_secrets_stay_valid() {
        let seed = "1ac01f181fdf9f352797655161c58b75c656a6cc2716dcb66372da835542e1df";
        let public = "x25519:4310ee97d88cc1f088a5576c77ab0cf5c3ac797f3d95139c6c84b5429c59662a";
        let sealed = "zf0YjsDz+ASPGY1NUknTpGYz6mLnFB1+uTK8XmJBNmAFi2Wc7FUH9hFozi8GOz5AzAn66LqA";

        let key = SiteKey::from_bytes(parse_hex(seed).unwrap());
        assert_eq!(key.public().to_string(), public);
        assert_eq!(key.open("TOKEN", sealed).unwrap(), b"secret");
    }

    #[test]
    fn a_secret_is_bound_to_its_site_and_name() {
        let key = SiteKey::generate();
        let public: SitePublicKey = key.public().to_string().parse().unwrap();
        let sealed = public.seal("TOKEN", b"\xff secret").unwrap();

        let stored = SiteKey::from_bytes(key.to_bytes());
        assert_eq!(stored.open("TOKEN", &sealed).unwrap(), b"\xff secret");
        assert!(key.open("OTHER", &sealed).is_err());
        assert!(key.open("TOKEN", "AAAA").is_err());
        assert!(SiteKey::generate().open("TOKEN", &sealed).is_err());
        assert!(
            SitePublicKey([0; KEY_BYTES])
                .seal("TOKEN", b"secret")
                .is_err()
        );
    }
}
