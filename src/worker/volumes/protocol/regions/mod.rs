//! A copy's data with its checksums: one for each block, to verify reads, and one for each closed region, to compare copies.
//!
//! Invariants: a block's checksum is made from what was written, and is durable with the next sync of the data. A region
//! is opened durably before a write, so only open regions can have interrupted writes after a crash.

mod opening;
mod position;
mod verify;

use super::disk::{Disk, File};
use super::entries::{
    BlockEntry, EMPTY, ENTRY_BYTES, RegionEntry, Stamp, UNKNOWN, Verdict, block_sum,
};
use coracle_replication::History;
use std::io;
use std::ops::Range;
use std::time::Duration;
use verify::Check;

/// The regions whose last write is remembered. Others count as long unused.
const RECENT_MAX: usize = 64;
/// The most blocks of a region, for buffers on the stack.
const BLOCKS_MAX: usize = 256;

/// The entries of one region's blocks.
type Slot = [BlockEntry; BLOCKS_MAX];

pub struct Regions<D> {
    pub disk: D,
    /// The regions that the file system may write. No others are opened in advance.
    pub used: u64,
    chunk: Box<[u8]>,
    /// Regions and their last writes, the newest last.
    recent: Vec<(u64, Duration)>,
    /// A bit for each region that this process has checked or opened. In those, no write was interrupted.
    checked: Vec<u64>,
    /// The end of the last batch of opened regions, and its length.
    batch: (u64, u64),
    /// A closed region that was found good for the write that is under way.
    just_checked: Option<u64>,
    is_dirty: bool,
    /// The file may have to allocate a slot, which a sync of the data would not cover.
    has_new_slot: bool,
    /// The open region that has the newest stamp.
    stamped: Option<(u64, Stamp)>,
    /// The blocks that were taken as they are, for the simulation.
    #[cfg(test)]
    pub believed: Vec<(u64, Verdict)>,
}

impl<D: Disk> Regions<D> {
    /// Also advances the history to the newest stamp.
    pub fn open(mut disk: D, count: u64, history: Option<&mut History>) -> io::Result<Regions<D>> {
        // A process that was killed may have left writes that only caches have.
        for file in [File::Regions, File::Blocks, File::Data] {
            disk.sync(file)?;
        }
        let mut regions = Regions {
            disk,
            used: count,
            chunk: vec![0; D::CHUNK_BYTES].into(),
            recent: Vec::with_capacity(RECENT_MAX),
            checked: Vec::new(),
            batch: (0, 0),
            just_checked: None,
            is_dirty: false,
            has_new_slot: false,
            stamped: None,
            #[cfg(test)]
            believed: Vec::new(),
        };

        if let Some(history) = history {
            regions.restore_position(count, history, false)?;
        }
        Ok(regions)
    }

    pub fn blocks_of(region: u64) -> Range<u64> {
        region * D::BLOCKS_PER_REGION..(region + 1) * D::BLOCKS_PER_REGION
    }

    pub fn entry(&mut self, region: u64) -> io::Result<RegionEntry> {
        let mut bytes = [0; ENTRY_BYTES as usize];
        self.disk
            .read(File::Regions, region * ENTRY_BYTES, &mut bytes)?;
        Ok(RegionEntry::decode(bytes))
    }

    fn set_entry(&mut self, region: u64, entry: RegionEntry) -> io::Result<()> {
        self.disk
            .write(File::Regions, region * ENTRY_BYTES, &entry.encode())
    }

    fn entry_offset(block: u64) -> u64 {
        block / D::BLOCKS_PER_REGION * D::SLOT_BYTES + block % D::BLOCKS_PER_REGION * ENTRY_BYTES
    }

    pub fn block_entry(&mut self, block: u64) -> io::Result<BlockEntry> {
        let mut bytes = [0; ENTRY_BYTES as usize];
        self.disk
            .read(File::Blocks, Self::entry_offset(block), &mut bytes)?;
        Ok(BlockEntry::decode(bytes))
    }

    /// The entries of these blocks, which are in one region, from index 0 on.
    fn block_entries(&mut self, blocks: Range<u64>) -> io::Result<Slot> {
        let mut bytes = [[0; ENTRY_BYTES as usize]; BLOCKS_MAX];
        let used = bytes.split_at_mut((blocks.end - blocks.start) as usize).0;
        let offset = Self::entry_offset(blocks.start);
        self.disk
            .read(File::Blocks, offset, used.as_flattened_mut())?;

        let mut slot = [BlockEntry::default(); BLOCKS_MAX];
        for (entry, bytes) in slot.iter_mut().zip(used) {
            *entry = BlockEntry::decode(*bytes);
        }
        Ok(slot)
    }

    /// The blocks are in one region.
    fn set_block_entries(
        &mut self,
        first: u64,
        entries: impl Iterator<Item = BlockEntry>,
    ) -> io::Result<()> {
        let mut bytes = [[0; ENTRY_BYTES as usize]; BLOCKS_MAX];
        let mut count = 0;
        for (bytes, entry) in bytes.iter_mut().zip(entries) {
            *bytes = entry.encode();
            count += 1;
        }
        self.is_dirty = true;
        let used = bytes.split_at(count).0.as_flattened();
        self.disk
            .write(File::Blocks, Self::entry_offset(first), used)
    }

    fn set_slot(&mut self, region: u64, slot: &Slot) -> io::Result<()> {
        self.has_new_slot = true;
        let entries = slot.iter().copied().take(D::BLOCKS_PER_REGION as usize);
        self.set_block_entries(Self::blocks_of(region).start, entries)
    }

    /// Whether one of these blocks, which are in one region, has this verdict.
    pub fn has_verdict(&mut self, blocks: Range<u64>, verdict: Verdict) -> io::Result<bool> {
        let slot = self.block_entries(blocks)?;
        Ok(slot.iter().any(|entry| entry.verdict == verdict))
    }

    pub fn sync(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_new_slot) {
            self.disk.sync(File::Blocks)?;
        }
        if std::mem::take(&mut self.is_dirty) {
            self.disk.sync(File::Data)?;
        }
        Ok(())
    }

    /// Returns `false` for a bad sector: the card may still take a write there.
    fn read_data(disk: &mut D, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        match disk.read(File::Data, offset, buffer) {
            Err(error) if coracle_host::mirror::is_damage(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn is_checked(&self, region: u64) -> bool {
        let bits = self.checked.get((region / 64) as usize);
        bits.is_some_and(|bits| bits >> (region % 64) & 1 == 1)
    }

    fn set_checked(&mut self, region: u64) {
        let index = (region / 64) as usize;
        if self.checked.len() <= index {
            self.checked.resize(index + 1, 0);
        }
        if let Some(bits) = self.checked.get_mut(index) {
            *bits |= 1 << (region % 64);
        }
    }

    /// Writes blocks of one region. Returns whether bad blocks were found in it before.
    pub fn write(&mut self, offset: u64, data: &[u8], now: Duration) -> io::Result<bool> {
        let has_bad_blocks = self.open_region(offset / D::REGION_BYTES, now)?;
        let first = offset / D::BLOCK_BYTES;
        let blocks = (first..).zip(data.chunks(D::BLOCK_BYTES as usize));
        let entries = blocks.map(|(block, data)| BlockEntry::good(block_sum(block, data)));
        self.set_block_entries(first, entries)?;
        self.disk.write(File::Data, offset, data)?;
        Ok(has_bad_blocks)
    }

    /// Notes that a block should have this checksum. Its data stays, and may well match.
    pub fn expect(&mut self, block: u64, sum: u64, now: Duration) -> io::Result<()> {
        self.open_region(block / D::BLOCKS_PER_REGION, now)?;
        let verdict = if sum != UNKNOWN && self.sum_on_card(block)? == sum {
            Verdict::Good
        } else {
            Verdict::Damaged
        };
        self.set_block_entries(block, [BlockEntry { sum, verdict }].into_iter())
    }

    /// Unknown for a bad sector.
    pub fn sum_on_card(&mut self, block: u64) -> io::Result<u64> {
        let data = self.chunk.split_at_mut(D::BLOCK_BYTES as usize).0;
        if Self::read_data(&mut self.disk, block * D::BLOCK_BYTES, data)? {
            return Ok(block_sum(block, data));
        }
        data.fill(0);
        Ok(UNKNOWN)
    }

    /// Takes the blocks with this verdict as they are, and bad sectors as zeros. Returns whether there were any.
    pub fn believe(
        &mut self,
        blocks: Range<u64>,
        verdict: Verdict,
        now: Duration,
    ) -> io::Result<bool> {
        let slot = self.block_entries(blocks.clone())?;
        let mut has_changed = false;
        for (block, _) in blocks
            .zip(slot)
            .filter(|(_, entry)| entry.verdict == verdict)
        {
            #[cfg(test)]
            self.believed.push((block, verdict));
            self.sum_on_card(block)?;
            let data = self.chunk.split_at(D::BLOCK_BYTES as usize).0.to_vec();
            self.write(block * D::BLOCK_BYTES, &data, now)?;
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// Gives an open region a checksum of its own.
    pub fn close(&mut self, region: u64) -> io::Result<Check> {
        let check = self.check(region)?;
        self.sync()?;
        if let Some((_, stamp)) = self.stamped.take_if(|(stamped, _)| *stamped == region) {
            self.save_position(stamp)?;
        }

        // If this is lost, the region is still open.
        let entry = match check.verified() {
            UNKNOWN => RegionEntry::Damaged(UNKNOWN),
            checksum => RegionEntry::Closed(checksum),
        };
        self.set_entry(region, entry)?;
        Ok(check)
    }

    /// The checksums from region `first` on. It stops early after a few open regions, because those have to be read.
    pub fn checksums(&mut self, first: u64, count: u64) -> io::Result<Vec<u64>> {
        const READS_MAX: usize = 4;
        let mut checksums = Vec::new();
        let mut reads = 0;
        for region in first..first + count {
            checksums.push(match self.entry(region)? {
                RegionEntry::Closed(checksum) => checksum,
                RegionEntry::Damaged(_) => UNKNOWN,
                RegionEntry::Open => {
                    reads += 1;
                    self.check(region)?.verified()
                }
            });
            if reads == READS_MAX {
                break;
            }
        }
        Ok(checksums)
    }

    /// Whether all of these regions are as they were made.
    pub fn are_empty(&mut self, regions: Range<u64>) -> io::Result<bool> {
        for region in regions {
            if self.entry(region)? != RegionEntry::Closed(EMPTY) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Splits an access at the end of its first region.
pub fn length_in_region<D: Disk>(offset: u64, length: usize) -> usize {
    length.min((D::REGION_BYTES - offset % D::REGION_BYTES) as usize)
}
