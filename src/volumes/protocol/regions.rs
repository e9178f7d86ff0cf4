//! A copy's data, with a table that has an entry for each region.
//!
//! Invariant: an entry is open, or has the checksum of what was last written to its region, also after a power cut. So an
//! entry is opened durably before a write, and is closed only after the data is synced.

use super::State;
use ring::digest::{Context, SHA256};
use std::io;
use std::time::Duration;

/// The regions whose last write is remembered. Others count as long unused.
const RECENT_MAX: usize = 64;
const ENTRY_BYTES: u64 = 8;
const DAMAGED: u64 = 1 << 63;
/// No region has this checksum.
pub const UNKNOWN: u64 = 0;
/// The checksum of a region of zeros.
pub const EMPTY: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum File {
    Data,
    Table,
}

/// The files of a copy. After a power cut, each block that was not synced may be old or new.
pub trait Disk {
    const REGION_BYTES: u64;
    /// The longest read or write. It divides a region.
    const CHUNK_BYTES: usize;
    /// Data is read and written in whole blocks.
    const BLOCK_BYTES: u64;
    fn read(&mut self, file: File, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    fn write(&mut self, file: File, offset: u64, data: &[u8]) -> io::Result<()>;
    fn sync(&mut self, file: File) -> io::Result<()>;
    /// Durably adds regions of zeros, each with the [`initial_entry`].
    fn grow(&mut self, bytes: u64) -> io::Result<()>;
    /// Atomic and durable.
    fn save(&mut self, state: &State) -> io::Result<()>;
}

pub fn initial_entry() -> [u8; ENTRY_BYTES as usize] {
    EMPTY.to_le_bytes()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry {
    /// Stored as zeros, so a table that was lost claims nothing.
    Open,
    Closed(u64),
    /// With the checksum that it should have, if that is known.
    Damaged(u64),
}

pub struct Regions<D> {
    pub disk: D,
    chunk: Box<[u8]>,
    /// Regions and their last writes, the newest last.
    recent: Vec<(u64, Duration)>,
}

impl<D: Disk> Regions<D> {
    pub fn open(mut disk: D) -> io::Result<Regions<D>> {
        // A process that was killed may have left entries that only the page cache has.
        disk.sync(File::Table)?;
        Ok(Regions {
            disk,
            chunk: vec![0; D::CHUNK_BYTES].into(),
            recent: Vec::with_capacity(RECENT_MAX),
        })
    }

    pub fn entry(&mut self, region: u64) -> io::Result<Entry> {
        let mut bytes = [0; ENTRY_BYTES as usize];
        self.disk
            .read(File::Table, region * ENTRY_BYTES, &mut bytes)?;
        Ok(match u64::from_le_bytes(bytes) {
            0 => Entry::Open,
            value if value & DAMAGED == 0 => Entry::Closed(value),
            value => Entry::Damaged(value & !DAMAGED),
        })
    }

    pub fn set(&mut self, region: u64, entry: Entry) -> io::Result<()> {
        let value = match entry {
            Entry::Open => 0,
            Entry::Closed(checksum) => checksum,
            Entry::Damaged(checksum) => checksum | DAMAGED,
        };
        self.disk
            .write(File::Table, region * ENTRY_BYTES, &value.to_le_bytes())?;
        match entry {
            // If this is lost, the region is still open or damaged.
            Entry::Closed(_) => Ok(()),
            _ => self.disk.sync(File::Table),
        }
    }

    /// Calls `take` with the offset and the data of each chunk of a region.
    pub fn read(&mut self, region: u64, mut take: impl FnMut(u64, &[u8])) -> io::Result<()> {
        for offset in
            (region * D::REGION_BYTES..(region + 1) * D::REGION_BYTES).step_by(D::CHUNK_BYTES)
        {
            self.disk.read(File::Data, offset, &mut self.chunk)?;
            take(offset, &self.chunk);
        }
        Ok(())
    }

    /// 63 bits of SHA-256 over the chunks that are not empty. A CRC would be equal for all data that ends with its own CRC.
    pub fn checksum(&mut self, region: u64) -> io::Result<u64> {
        let mut context: Option<Context> = None;
        self.read(region, |offset, chunk| {
            if !chunk.chunks(4096).all(|block| [0; 4096].starts_with(block)) {
                let context = context.get_or_insert_with(|| Context::new(&SHA256));
                context.update(&offset.to_le_bytes());
                context.update(chunk);
            }
        })?;
        let first = context.and_then(|context| context.finish().as_ref().first_chunk().copied());
        Ok(first.map_or(EMPTY, |bytes| {
            (u64::from_le_bytes(bytes) & !DAMAGED).max(EMPTY + 1)
        }))
    }

    /// Like [`Self::checksum`], but a bad sector makes it unknown: the card may still take a write there.
    pub fn checksum_if_readable(&mut self, region: u64) -> io::Result<u64> {
        match self.checksum(region) {
            Err(error) if error.raw_os_error() == Some(libc::EIO) => Ok(UNKNOWN),
            result => result,
        }
    }

    /// Checks a closed region against its checksum, and returns its entry after that.
    pub fn verify(&mut self, region: u64) -> io::Result<Entry> {
        match self.entry(region)? {
            Entry::Closed(checksum) if self.checksum_if_readable(region)? != checksum => {
                self.set(region, Entry::Damaged(checksum))?;
                Ok(Entry::Damaged(checksum))
            }
            entry => Ok(entry),
        }
    }

    /// Prepares a region for writes, unless it is damaged. Without the check, its next checksum would cover the damage.
    pub fn open_for_write(&mut self, region: u64, now: Duration) -> io::Result<Entry> {
        let entry = self.verify(region)?;
        if let Entry::Closed(_) = entry {
            self.set(region, Entry::Open)?;
        }
        let known = self.recent.iter().position(|(recent, _)| *recent == region);
        if let Some(index) = known.or((self.recent.len() == RECENT_MAX).then_some(0)) {
            self.recent.remove(index);
        }
        self.recent.push((region, now));
        Ok(entry)
    }

    pub fn written_at(&self, region: u64) -> Option<Duration> {
        self.recent
            .iter()
            .find(|(recent, _)| *recent == region)
            .map(|(_, time)| *time)
    }

    pub fn close(&mut self, region: u64) -> io::Result<()> {
        self.disk.sync(File::Data)?;
        let checksum = self.checksum(region)?;
        self.set(region, Entry::Closed(checksum))
    }

    /// The checksums from region `first` on. It stops early after a few open regions, because those have to be read.
    pub fn checksums(&mut self, first: u64, count: u64) -> io::Result<Vec<u64>> {
        const READS_MAX: usize = 4;
        let (mut checksums, mut reads) = (Vec::new(), 0);
        for region in first..first + count {
            checksums.push(match self.entry(region)? {
                Entry::Closed(checksum) => checksum,
                Entry::Damaged(_) => UNKNOWN,
                Entry::Open => {
                    reads += 1;
                    self.checksum_if_readable(region)?
                }
            });
            if reads == READS_MAX {
                break;
            }
        }
        Ok(checksums)
    }
}
