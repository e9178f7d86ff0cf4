//! The record's files: a version, a CRC-32, and the content in LZ4. Each is replaced as a whole.

use std::io::{self, Read};
use std::path::Path;

const MAGIC: &[u8] = b"coracle history 1\n";
/// Several times what the limits of the record allow, packed or not.
const BYTES_MAX: usize = 4 << 20;

/// How the content of a file is encoded.
pub(super) trait Content: Sized {
    fn encode(&self) -> io::Result<Vec<u8>>;
    fn decode(bytes: &[u8]) -> Option<Self>;
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("it is missing")]
    Missing,
    #[error("it is damaged")]
    Damaged,
    /// The file may be whole.
    #[error(transparent)]
    Io(io::Error),
}

pub(super) fn pack(content: &impl Content) -> io::Result<Vec<u8>> {
    let packed = lz4_flex::block::compress_prepend_size(&content.encode()?);
    Ok([MAGIC, &crc32fast::hash(&packed).to_le_bytes(), &packed].concat())
}

fn unpack(bytes: &[u8]) -> Option<Vec<u8>> {
    let (checksum, packed) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (size, block) = lz4_flex::block::uncompressed_size(packed).ok()?;
    if crc32fast::hash(packed).to_le_bytes() != *checksum || size > BYTES_MAX {
        return None;
    }
    lz4_flex::block::decompress(block, size).ok()
}

pub(super) fn read<T: Content>(path: &Path) -> Result<T, ReadError> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    match file.and_then(|file| file.take(BYTES_MAX as u64).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ReadError::Missing),
        Err(error) => Err(ReadError::Io(error)),
        Ok(_) => (unpack(&bytes).as_deref())
            .and_then(T::decode)
            .ok_or(ReadError::Damaged),
    }
}
