//! The files of a copy, as the protocol sees them.

use super::State;
use std::io;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum File {
    /// The volume's image.
    Data,
    /// An entry for each region.
    Regions,
    /// A slot for each region: an entry for each of its blocks, and a stamp.
    Blocks,
    /// One stamp.
    Position,
}

/// After a power cut, each sector that was not synced may be old or new.
pub trait Disk {
    const REGION_BYTES: u64;
    /// The longest read or write. It divides a region.
    const CHUNK_BYTES: usize;
    /// Data is read and written in whole blocks.
    const BLOCK_BYTES: u64;
    const BLOCKS_PER_REGION: u64 = Self::REGION_BYTES / Self::BLOCK_BYTES;
    /// The entries fill the first half of a slot.
    const SLOT_BYTES: u64 = 2 * Self::BLOCKS_PER_REGION * super::entries::ENTRY_BYTES;

    fn read(&mut self, file: File, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    fn write(&mut self, file: File, offset: u64, data: &[u8]) -> io::Result<()>;
    /// A sync of the data also covers the slots that [`File::Blocks`] has synced before, with no further flush of the card.
    fn sync(&mut self, file: File) -> io::Result<()>;
    /// Durably adds regions of zeros, each with the [`super::initial_entry`], or removes regions.
    fn resize(&mut self, bytes: u64) -> io::Result<()>;
    /// Up to here, a full disk does not affect the volume.
    fn reserved_bytes(&self) -> u64;
    /// Atomic and durable.
    fn save(&mut self, state: &State) -> io::Result<()>;
}
