//! XChaCha20 without a tag, for a stream that has a checksum of its own.

use crate::{KEY_BYTES, NONCE_BYTES};
use chacha20::XChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};
use std::io;

pub struct KeyStream(XChaCha20);

impl KeyStream {
    pub fn new(key: &[u8; KEY_BYTES], nonce: &[u8; NONCE_BYTES]) -> KeyStream {
        KeyStream(XChaCha20::new(key.into(), nonce.into()))
    }

    /// Encrypts or decrypts the bytes that are at `position` in the stream.
    pub fn apply(&mut self, position: u64, bytes: &mut [u8]) -> io::Result<()> {
        let too_long = |_| io::Error::other("the stream is too long for its cipher");
        self.0.try_seek(position).map_err(too_long)?;
        self.0.try_apply_keystream(bytes).map_err(too_long)
    }
}
