//! Compresses, encrypts and authenticates one file.
//!
//! A file has the format's version (one byte), a random salt (32 bytes), and a message of ChaCha20-Poly1305 with a zero nonce.
//! HKDF-SHA256 derives its key, which is used once, from the repository's key, the salt and the file's folder. The message is the
//! content with one more byte, which says whether it is deflated. The file's name is the SHA-256 of all this, so damage can be told
//! from a wrong password.

use crate::Error;
use crate::backend::Folder;
use coracle_records::cluster_backup::Key;
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::{hkdf, hmac};
use std::io::Read;

const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
const PURPOSE: &str = "cluster files";
const STORED: u8 = 0;
const DEFLATED: u8 = 1;
/// Higher levels take minutes for an image on a small board.
const LEVEL: Compression = Compression::new(2);
/// The largest record lists the chunks of an image of 40 GiB.
pub const FILE_BYTES_MAX: usize = 4 << 20;

#[derive(Clone)]
pub struct Sealer(hmac::Tag);

impl Sealer {
    pub fn new(key: &Key) -> Sealer {
        Sealer(key.derive(PURPOSE))
    }

    pub fn seal(&self, folder: Folder, content: Vec<u8>) -> Result<Vec<u8>, Error> {
        let too_large = || Error::source_of("it is too large");
        if content.len() > FILE_BYTES_MAX {
            return Err(too_large());
        }
        let mut deflated = Vec::new();
        let compressed = DeflateEncoder::new(content.as_slice(), LEVEL).read_to_end(&mut deflated);
        let (mut message, method) = if compressed.is_ok() && deflated.len() < content.len() {
            (deflated, DEFLATED)
        } else {
            (content, STORED)
        };
        message.reserve_exact(2 + SALT_BYTES + CHACHA20_POLY1305.tag_len());
        message.push(method);

        let salt: [u8; SALT_BYTES] = rand::random();
        let sealed = self.file_key(folder, &salt).seal_in_place_append_tag(
            nonce(),
            Aad::from([VERSION]),
            &mut message,
        );
        sealed.map_err(|_| too_large())?;
        message.splice(..0, [VERSION].into_iter().chain(salt));
        Ok(message)
    }

    /// The caller has checked the file against its name.
    pub fn open(&self, folder: Folder, mut file: Vec<u8>) -> Result<Vec<u8>, Error> {
        let (version, rest) = file.split_first_mut().ok_or(Error::WrongPassword)?;
        if *version > VERSION {
            return Err(Error::NewerFormat);
        }
        let (salt, message) = rest.split_first_chunk_mut().ok_or(Error::WrongPassword)?;

        let key = self.file_key(folder, salt);
        let opened = key.open_in_place(nonce(), Aad::from([*version]), message);
        match opened.map_err(|_| Error::WrongPassword)?.split_last() {
            Some((&STORED, content)) => Ok(content.to_vec()),
            Some((&DEFLATED, content)) => {
                let mut inflated = Vec::new();
                let mut decoder = DeflateDecoder::new(content).take(FILE_BYTES_MAX as u64 + 1);
                match decoder.read_to_end(&mut inflated) {
                    Ok(..=FILE_BYTES_MAX) => Ok(inflated),
                    _ => Err(Error::NewerFormat),
                }
            }
            _ => Err(Error::NewerFormat),
        }
    }

    fn file_key(&self, folder: Folder, salt: &[u8; SALT_BYTES]) -> LessSafeKey {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.0.as_ref());
        let info = [folder.name().as_bytes()];
        let key = secret.expand(&info, &CHACHA20_POLY1305);
        LessSafeKey::new(UnboundKey::from(
            key.expect("HKDF can make a key of 32 bytes"),
        ))
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key(Default::default())
}
