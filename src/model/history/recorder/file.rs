//! The record's files: a version, a CRC-32, a generation, and the content in LZ4.
//!
//! A file that the card gets several times a day has two copies, and the older is overwritten in place. Replacing it would
//! cost ext4 more for its journal than the file has.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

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

/// A file's content, compressed.
pub(super) struct Packed(Vec<u8>);

/// A file whose checksum is right.
pub(super) struct Checked {
    /// Counts the writes to both copies.
    pub generation: u64,
    packed: Packed,
}

impl Packed {
    pub fn of(content: &impl Content) -> io::Result<Packed> {
        Ok(Packed::of_bytes(&content.encode()?))
    }

    pub fn of_bytes(encoded: &[u8]) -> Packed {
        Packed(lz4_flex::block::compress_prepend_size(encoded))
    }

    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// The length is there because a copy keeps the end of a longer predecessor.
    pub fn into_file(self, generation: u64) -> Vec<u8> {
        let length = (self.0.len() as u32).to_le_bytes();
        let checksum = checksum(generation, &self.0).to_le_bytes();
        [
            MAGIC,
            &checksum,
            &generation.to_le_bytes(),
            &length,
            &self.0,
        ]
        .concat()
    }
}

fn checksum(generation: u64, packed: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&generation.to_le_bytes());
    hasher.update(packed);
    hasher.finalize()
}

impl Checked {
    pub fn read(path: &Path) -> Result<Checked, ReadError> {
        let read = || {
            let file = File::open(path)?;
            let size = file.metadata()?.len().min(BYTES_MAX as u64);
            let mut bytes = Vec::with_capacity(size as usize);
            file.take(size).read_to_end(&mut bytes).map(|_| bytes)
        };
        match read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ReadError::Missing),
            Err(error) => Err(ReadError::Io(error)),
            Ok(bytes) => Checked::parse(bytes).ok_or(ReadError::Damaged),
        }
    }

    fn parse(mut bytes: Vec<u8>) -> Option<Checked> {
        let (stored_checksum, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (generation, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let generation = u64::from_le_bytes(*generation);
        let length = u32::from_le_bytes(*length) as usize;
        if checksum(generation, rest.get(..length)?).to_le_bytes() != *stored_checksum {
            return None;
        }

        bytes.drain(..bytes.len() - rest.len());
        bytes.truncate(length);
        let packed = Packed(bytes);
        Some(Checked { generation, packed })
    }

    pub fn decode<T: Content>(&self) -> Result<T, ReadError> {
        let unpack = || {
            let (size, block) = lz4_flex::block::uncompressed_size(&self.packed.0).ok()?;
            lz4_flex::block::decompress(block, Some(size).filter(|size| *size <= BYTES_MAX)?).ok()
        };
        (unpack().as_deref().and_then(T::decode)).ok_or(ReadError::Damaged)
    }
}

pub(super) fn read<T: Content>(path: &Path) -> Result<T, ReadError> {
    Checked::read(path)?.decode()
}

/// The two copies of a file on the card, the newest whole one first.
pub(super) fn copies(directory: &Path, name: &str) -> [(PathBuf, Result<Checked, ReadError>); 2] {
    let mut copies = ["a", "b"].map(|suffix| {
        let path = directory.join(format!("{name}-{suffix}"));
        let checked = Checked::read(&path);
        (path, checked)
    });
    copies.sort_by_key(|(_, copy)| std::cmp::Reverse(copy.as_ref().ok().map(|it| it.generation)));
    copies
}

/// A power cut during this leaves the other copy.
pub(super) fn overwrite_older_copy(directory: &Path, name: &str, packed: Packed) -> io::Result<()> {
    let generations =
        copies(directory, name).map(|(path, copy)| (path, copy.ok().map(|it| it.generation)));
    let [(_, newer), (path, older)] = generations;
    let bytes = packed.into_file(newer.map_or(0, |newer| newer.saturating_add(1)));
    if older.is_none() {
        // New blocks also mend a bad sector.
        return coracle_host::replace_private(&path, &bytes);
    }

    let mut file = File::options().write(true).open(path)?;
    file.write_all(&bytes)?;
    file.sync_data()
}
