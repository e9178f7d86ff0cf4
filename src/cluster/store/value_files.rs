//! A directory with a file for each large value. A file is written once, and its number is not used again while a row
//! refers to it.

use super::StdDisk;
use super::disk::Disk;
use super::engine::EngineError;
use super::std_disk;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// Begins a reference. No other row begins so: it is neither a varint, nor JSON, nor the head of an encrypted value.
const MARK: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xfffile";
/// Files that are open while they wait for one commit of the file system's journal.
const FILES_PER_SYNC: usize = 32;

/// What sled stores in place of a large value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reference {
    pub number: u64,
    pub bytes: u64,
    /// The CRC-32 of the row's key and value.
    checksum: u32,
}

impl Reference {
    pub fn new(number: u64, key: &[u8], value: &[u8]) -> Reference {
        Reference {
            number,
            bytes: value.len() as u64,
            checksum: checksum(key, value),
        }
    }

    pub fn encode(self) -> Vec<u8> {
        let (number, bytes) = (self.number.to_le_bytes(), self.bytes.to_le_bytes());
        [MARK, &number, &bytes, &self.checksum.to_le_bytes()].concat()
    }

    /// `None`: the row has the value itself.
    pub fn decode(row: &[u8]) -> Option<Reference> {
        let (number, rest) = row.strip_prefix(MARK)?.split_first_chunk()?;
        let (bytes, checksum) = rest.split_first_chunk()?;
        Some(Reference {
            number: u64::from_le_bytes(*number),
            bytes: u64::from_le_bytes(*bytes),
            checksum: u32::from_le_bytes(checksum.try_into().ok()?),
        })
    }
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize()
}

#[derive(Debug)]
pub struct ValueFiles {
    dir: PathBuf,
}

impl ValueFiles {
    /// The files of the database in `dir`. Their directory need not exist.
    pub fn of_database(dir: &Path) -> ValueFiles {
        ValueFiles {
            dir: dir.join("values"),
        }
    }

    pub fn exists(&self) -> io::Result<bool> {
        self.dir.try_exists()
    }

    pub fn create_directory(&self) -> io::Result<()> {
        StdDisk.make_dir(&self.dir)
    }

    pub fn sync_directory(&self) -> io::Result<()> {
        StdDisk.sync_dir(&self.dir)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(number.to_string())
    }

    fn failed(&self, number: u64, cause: impl std::fmt::Display) -> EngineError {
        EngineError(format!("{}: {cause}", self.path(number).display()))
    }

    pub fn numbers(&self) -> io::Result<Vec<u64>> {
        let paths = StdDisk.list(&self.dir)?;
        let number = |path: &PathBuf| path.file_name()?.to_str()?.parse().ok();
        Ok(paths.iter().filter_map(number).collect())
    }

    /// Reads and verifies the value of the row with `key`.
    pub fn read(&self, key: &[u8], reference: Reference) -> Result<Bytes, EngineError> {
        let number = reference.number;
        let reading = || {
            let file = File::open(self.path(number))?;
            let length = file.metadata()?.len().min(reference.bytes);
            let mut value = Vec::with_capacity(length as usize);
            file.take(length).read_to_end(&mut value)?;
            Ok(value)
        };
        let value = reading().map_err(|error: io::Error| self.failed(number, error))?;

        if Reference::new(number, key, &value) != reference {
            return Err(self.failed(number, "this file is damaged"));
        }
        Ok(value.into())
    }

    /// Makes the files and their names durable.
    pub fn write(&self, values: &[(u64, Vec<u8>)]) -> Result<(), EngineError> {
        let write = |number, value| {
            let mut file = std_disk::create(&self.path(number))?;
            file.write_all(value)?;
            coracle_host::write_back(&file)?;
            Ok::<_, io::Error>(file)
        };

        for group in values.chunks(FILES_PER_SYNC) {
            let mut written = Vec::new();
            for (number, value) in group {
                let file = write(*number, value).map_err(|error| self.failed(*number, error))?;
                written.push((*number, file));
            }
            for (number, file) in written {
                file.sync_all()
                    .map_err(|error| self.failed(number, error))?;
            }
        }
        Ok(self.sync_directory()?)
    }

    /// Shares a file with another database, in place of a copy.
    pub fn link_from(&self, source: &ValueFiles, number: u64) -> Result<(), EngineError> {
        std::fs::hard_link(source.path(number), self.path(number))
            .map_err(|error| self.failed(number, error))
    }

    pub fn remove(&self, number: u64) -> Result<(), EngineError> {
        coracle_host::remove_if_present(self.path(number))
            .map_err(|error| self.failed(number, error))
    }

    /// Makes the next read of the file reach the disk. That read also reports a missing file.
    pub fn drop_cached_pages(&self, number: u64) {
        if let Ok(file) = File::open(self.path(number)) {
            coracle_host::drop_cached_pages(&file);
        }
    }
}
