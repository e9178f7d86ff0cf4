//! XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha, section 2.3) on ring's ChaCha20-Poly1305, which has code in assembly.
//!
//! This is a crate of its own so that every build optimises it: generic code gets the level of the crate that uses it.

mod stream;

pub use stream::KeyStream;

use chacha20::R20;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

pub const KEY_BYTES: usize = 32;
pub const NONCE_BYTES: usize = 24;
pub const TAG_BYTES: usize = 16;

/// Appends the ciphertext and its tag to `out`. `None`: the text is too long.
pub fn seal(
    key: &[u8; KEY_BYTES],
    nonce: &[u8; NONCE_BYTES],
    context: &[u8],
    text: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    let (key, nonce) = derive(key, nonce)?;
    let start = out.len();
    out.reserve_exact(text.len() + TAG_BYTES);
    out.extend_from_slice(text);
    let tag = key.seal_in_place_separate_tag(nonce, Aad::from(context), out.get_mut(start..)?);
    out.extend_from_slice(tag.ok()?.as_ref());
    Some(())
}

/// `None`: it is damaged, or has another key or context.
pub fn open(
    key: &[u8; KEY_BYTES],
    nonce: &[u8; NONCE_BYTES],
    context: &[u8],
    sealed: &[u8],
) -> Option<Vec<u8>> {
    let (key, nonce) = derive(key, nonce)?;
    let mut text = sealed.to_vec();
    let length = key
        .open_in_place(nonce, Aad::from(context), &mut text)
        .ok()?
        .len();
    text.truncate(length);
    Some(text)
}

fn derive(key: &[u8; KEY_BYTES], nonce: &[u8; NONCE_BYTES]) -> Option<(LessSafeKey, Nonce)> {
    let (first, rest) = nonce.split_first_chunk::<16>()?;
    let subkey = chacha20::hchacha::<R20>(key.into(), first.into());
    let subkey = UnboundKey::new(&CHACHA20_POLY1305, &subkey).ok()?;
    let nonce = Nonce::try_assume_unique_for_key(&[&[0; 4], rest].concat()).ok()?;
    Some((LessSafeKey::new(subkey), nonce))
}

#[cfg(test)]
mod tests {
    use super::*;
    use chacha20poly1305::XChaCha20Poly1305;
    use chacha20poly1305::aead::{Aead, KeyInit, Payload};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_bytes_are_those_of_earlier_releases(key: [u8; 32], nonce: [u8; 24], context: Vec<u8>, text: Vec<u8>) {
            let payload = Payload { msg: &text, aad: &context };
            let earlier = XChaCha20Poly1305::new(&key.into()).encrypt(&nonce.into(), payload).unwrap();
            let mut sealed = Vec::new();
            seal(&key, &nonce, &context, &text, &mut sealed).unwrap();
            prop_assert_eq!(&sealed, &earlier);
            prop_assert_eq!(open(&key, &nonce, &context, &earlier), Some(text));

            sealed[0] ^= 1;
            prop_assert_eq!(open(&key, &nonce, &context, &sealed), None);
        }
    }
}
