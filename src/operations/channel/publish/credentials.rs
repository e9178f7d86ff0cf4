//! Recognises private keys and kubeconfigs by their content, also in Base64. No I/O.

use crate::{PublicKey, SigningKey};
use data_encoding::BASE64;
use memchr::memmem;

/// The Base64 of an Ed25519 key in PKCS #8 has this text after [`HEADER_CHARS`] characters.
const ED25519_TEXT: &[u8] = b"BQYDK2VwBCIEI";
const HEADER_CHARS: usize = 8;
/// These hold the header and the seed. They are also the first line of the PEM form.
pub(super) const KEY_CHARS: usize = 64;
/// How `release keygen` begins a key. OpenSSL writes version 1 of PKCS #8, and we write version 2.
const KEYGEN_HEADER: &[u8] = b"MFECAQEw";
/// In DER, these bytes precede the seed of an Ed25519 key.
const ED25519_DER: &[u8] = b"\x2b\x65\x70\x04\x22\x04\x20";
/// A Secret encodes a kubeconfig, which encodes a key.
const ENCODINGS_MAX: usize = 2;

/// From the least to the most harmful.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Credential {
    PrivateKey,
    Kubeconfig,
    /// From `release keygen`, or one that signs the channel.
    SigningKey,
}

/// The texts that begin an Ed25519 private key, each with its public half.
fn ed25519_keys(bytes: &[u8]) -> impl Iterator<Item = (&[u8], PublicKey)> {
    memmem::find_iter(bytes, ED25519_TEXT).filter_map(|position| {
        let start = position.checked_sub(HEADER_CHARS)?;
        let text = bytes.get(start..start + KEY_CHARS)?;
        let document = BASE64.decode(text).ok()?;
        Some((
            text,
            SigningKey::from_seed(document.last_chunk()?)?.public(),
        ))
    })
}

/// Whether `bytes` have the private half of one of `keys`, as text or in DER.
pub(super) fn has_key_of(bytes: &[u8], keys: &[PublicKey]) -> bool {
    let in_der = memmem::find_iter(bytes, ED25519_DER).filter_map(|position| {
        let seed = bytes.get(position + ED25519_DER.len()..)?.first_chunk()?;
        Some(SigningKey::from_seed(seed)?.public())
    });
    let in_text = ed25519_keys(bytes).map(|(_, public)| public);
    in_text.chain(in_der).any(|public| keys.contains(&public))
}

/// The most harmful credential in `bytes`.
pub fn find(bytes: &[u8], channel_keys: &[PublicKey]) -> Option<Credential> {
    find_within(bytes, channel_keys, ENCODINGS_MAX)
}

fn find_within(bytes: &[u8], channel_keys: &[PublicKey], encodings: usize) -> Option<Credential> {
    if has_key_of(bytes, channel_keys) {
        return Some(Credential::SigningKey);
    }

    // UTF-16 has a zero beside each ASCII character.
    let text: Vec<u8> = bytes.iter().copied().filter(|byte| *byte != 0).collect();
    let plain = find_in_text(&text, channel_keys);
    let Some(encodings) = encodings.checked_sub(1) else {
        return plain;
    };

    let encoded = base64_runs(&text).filter_map(|run| find_within(&run, channel_keys, encodings));
    encoded.chain(plain).max()
}

fn find_in_text(text: &[u8], channel_keys: &[PublicKey]) -> Option<Credential> {
    let has = |word: &str| memmem::find(text, word.as_bytes()).is_some();
    let is_signing_key = |(text, public): (&[u8], PublicKey)| {
        text.starts_with(KEYGEN_HEADER) || channel_keys.contains(&public)
    };

    if ed25519_keys(text).any(is_signing_key) {
        Some(Credential::SigningKey)
    } else if has("current-context")
        && ["client-key-data", "token"]
            .iter()
            .any(|key| has_value(text, key))
    {
        Some(Credential::Kubeconfig)
    } else {
        has_pem_key(text).then_some(Credential::PrivateKey)
    }
}

fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+/".contains(&byte)
}

/// Whether YAML or JSON gives the key a value that is no placeholder.
fn has_value(text: &[u8], key: &str) -> bool {
    memmem::find_iter(text, key.as_bytes()).any(|position| {
        let after = text.iter().skip(position + key.len());
        let mut after = after.filter(|byte| !b" \"'".contains(byte));
        after.next() == Some(&b':') && after.next().is_some_and(u8::is_ascii_alphanumeric)
    })
}

/// A program that reads or writes keys has their first and last line too, but no line of Base64 between them.
fn has_pem_key(text: &[u8]) -> bool {
    memmem::find_iter(text, b"PRIVATE KEY-----").any(|position| {
        let after = text.get(position..).unwrap_or_default();
        let body = memmem::find(after, b"-----END").and_then(|end| after.get(..end));
        body.is_some_and(|body| {
            body.split(|byte| !is_base64(*byte))
                .any(|line| line.len() >= KEY_CHARS)
        })
    })
}

/// Decodes whatever may be Base64, and is long enough for a key.
fn base64_runs(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let runs = text.split(|byte| !is_base64(*byte) && !b"\r\n".contains(byte));
    runs.filter(|run| run.len() >= KEY_CHARS).filter_map(|run| {
        let mut digits: Vec<u8> = run
            .iter()
            .copied()
            .filter(|byte| is_base64(*byte))
            .collect();
        digits.resize(digits.len().next_multiple_of(4), b'A');
        BASE64.decode(&digits).ok()
    })
}
