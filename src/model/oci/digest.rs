//! SHA-256 digests: parsing, and computing them while data is streamed. They use ring, whose assembly is several times
//! as fast as portable code on processors without SHA instructions, such as those of the Pi 3 and 4.

use super::ImageError;
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use std::fmt;
use std::io::{self, Read};

/// A SHA-256 digest in the form `sha256:<64 lower-case hex digits>`.
///
/// The OCI image-spec also registers sha512, but no registry we know uses it for images.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest {
    hex: String,
}

impl Digest {
    /// Parses `sha256:…`; `what` names the digest's owner in the error.
    pub fn parse(text: &str, what: &str) -> Result<Digest, ImageError> {
        text.strip_prefix("sha256:")
            .and_then(Digest::from_hex)
            .ok_or_else(|| ImageError::Malformed {
                what: what.to_owned(),
                why: format!("{text:?} is not a sha256 digest"),
            })
    }

    /// From 64 lower-case hex digits.
    pub fn from_hex(hex: &str) -> Option<Digest> {
        let fits = hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        fits.then(|| Digest {
            hex: hex.to_owned(),
        })
    }

    pub fn of(bytes: &[u8]) -> Digest {
        Digest::from_hash(ring::digest::digest(&SHA256, bytes))
    }

    pub fn from_hash(hash: ring::digest::Digest) -> Digest {
        let hex = HEXLOWER.encode(hash.as_ref());
        Digest { hex }
    }

    /// The 64 hex digits.
    pub fn hex(&self) -> &str {
        &self.hex
    }

    /// Fails unless `found` equals this digest.
    pub fn verify(&self, found: &Digest, what: &str) -> Result<(), ImageError> {
        if self == found {
            return Ok(());
        }
        Err(ImageError::DigestMismatch {
            what: what.to_owned(),
            expected: self.to_string(),
            found: found.to_string(),
        })
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex)
    }
}

/// A reader that hashes and counts the bytes read.
pub struct HashingReader<R> {
    inner: R,
    hasher: Context,
    bytes: u64,
}

impl<R: Read> HashingReader<R> {
    pub fn new(inner: R) -> HashingReader<R> {
        HashingReader {
            inner,
            hasher: Context::new(&SHA256),
            bytes: 0,
        }
    }

    /// Reads to the end and returns the digest and length of everything read. Fails with `io::ErrorKind::FileTooLarge`
    /// after more than `bytes_max` bytes in total.
    pub fn drain(mut self, bytes_max: u64) -> io::Result<(Digest, u64)> {
        let mut buffer = vec![0; 16 * 1024];
        while self.read(&mut buffer)? > 0 {
            if self.bytes > bytes_max {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
        }
        Ok((Digest::from_hash(self.hasher.finish()), self.bytes))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let data = super::buffers::read_some(&mut self.inner, buf)?;
        self.hasher.update(data);
        self.bytes += data.len() as u64;
        Ok(data.len())
    }
}
