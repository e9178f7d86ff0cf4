//! A copy's data with its checksums: one for each block, to verify reads, and one for each closed region, to compare copies.
//!
//! Invariants: a block's checksum is made from what was written, and is durable with the next sync of the data. A region
//! is opened durably before a write, so only open regions can have interrupted writes after a crash.

use super::disk::{Disk, File};
use super::entries::{
    self, BlockEntry, EMPTY, ENTRY_BYTES, RegionEntry, RegionHasher, Stamp, UNKNOWN, Verdict,
    block_sum,
};
use super::safeguard::Safeguard;
use coracle_object::replication::History;
use std::io;
use std::ops::Range;
use std::time::Duration;

/// The regions whose last write is remembered. Others count as long unused.
const RECENT_MAX: usize = 64;
/// A sequential write opens up to this many regions with one sync.
const BATCH_MAX: u64 = 32;
/// Of these, so many may need to be read, because the write waits for that.
const BATCH_READS_MAX: usize = 4;
/// The most blocks of a region, for buffers on the stack.
const BLOCKS_MAX: usize = 256;

/// What reading a whole region has found.
#[derive(Debug, Clone, Copy)]
pub struct Check {
    /// Of the data as it is. Unknown if a sector cannot be read.
    pub checksum: u64,
    pub has_doubt: bool,
    pub has_damage: bool,
}

impl Check {
    pub fn is_good(self) -> bool {
        !self.has_doubt && !self.has_damage
    }

    /// The checksum, if the data can be trusted.
    pub fn verified(self) -> u64 {
        if self.is_good() {
            self.checksum
        } else {
            UNKNOWN
        }
    }
}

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

        let Some(history) = history else {
            return Ok(regions);
        };
        let position = regions.read_stamp(File::Position, 0)?;
        entries::apply_stamp(history, position);
        let mut has_advanced = false;
        for region in 0..count {
            if regions.entry(region)? == RegionEntry::Open {
                let stamp = regions.read_stamp(File::Blocks, Self::stamp_offset(region))?;
                has_advanced |= entries::apply_stamp(history, stamp);
            }
        }
        if has_advanced {
            regions.save_position(entries::stamp(history))?;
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

    /// Reads blocks of one region. Returns whether all match their checksums; if not, [`Self::check`] says more.
    pub fn read_verified(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<bool> {
        if !Self::read_data(&mut self.disk, offset, buffer)? {
            return Ok(false);
        }
        let first = offset / D::BLOCK_BYTES;
        let slot = self.block_entries(first..first + buffer.len() as u64 / D::BLOCK_BYTES)?;
        let is_empty = self.entry(offset / D::REGION_BYTES)? == RegionEntry::Closed(EMPTY);

        let blocks = (first..).zip(buffer.chunks(D::BLOCK_BYTES as usize));
        let is_good = blocks.zip(slot).all(|((block, data), entry)| {
            let expected = if is_empty {
                BlockEntry::good(EMPTY)
            } else {
                entry
            };
            expected == BlockEntry::good(block_sum(block, data))
        });
        Ok(is_good || !Safeguard::VerifiedReads.is_on())
    }

    /// Calls `take` with the offset and the data of each run of blocks, and whether they match their checksums.
    pub fn read_region(
        &mut self,
        region: u64,
        mut take: impl FnMut(u64, &[u8], bool),
    ) -> io::Result<()> {
        let mut chunk = std::mem::take(&mut self.chunk);
        let start = region * D::REGION_BYTES;
        for offset in (start..start + D::REGION_BYTES).step_by(D::CHUNK_BYTES) {
            if self.read_verified(offset, &mut chunk)? {
                take(offset, &chunk, true);
                continue;
            }
            let offsets = (offset..).step_by(D::BLOCK_BYTES as usize);
            for (data, offset) in chunk.chunks_mut(D::BLOCK_BYTES as usize).zip(offsets) {
                let is_verified = self.read_verified(offset, data)?;
                take(offset, data, is_verified);
            }
        }
        self.chunk = chunk;
        Ok(())
    }

    /// The checksums of a region and of its blocks, as the card returns them.
    fn hash(&mut self, region: u64) -> io::Result<(u64, [u64; BLOCKS_MAX])> {
        let mut hasher = RegionHasher::default();
        let mut sums = [UNKNOWN; BLOCKS_MAX];
        let mut blocks = Self::blocks_of(region).zip(&mut sums);
        let mut is_readable = true;
        let start = region * D::REGION_BYTES;
        for offset in (start..start + D::REGION_BYTES).step_by(D::CHUNK_BYTES) {
            let is_read = Self::read_data(&mut self.disk, offset, &mut self.chunk)?;
            let parts = self.chunk.chunks_mut(D::BLOCK_BYTES as usize);
            for (data, (block, sum)) in parts.zip(&mut blocks) {
                if is_read || Self::read_data(&mut self.disk, block * D::BLOCK_BYTES, data)? {
                    *sum = block_sum(block, data);
                } else {
                    is_readable = false;
                }
            }
            hasher.add(offset, &self.chunk);
        }
        let checksum = if is_readable {
            hasher.finish()
        } else {
            UNKNOWN
        };
        Ok((checksum, sums))
    }

    /// Reads a whole region, and durably notes a verdict for each block.
    pub fn check(&mut self, region: u64) -> io::Result<Check> {
        let entry = self.entry(region)?;
        let stored = self.block_entries(Self::blocks_of(region))?;
        let (checksum, sums) = self.hash(region)?;
        let is_intact = checksum != UNKNOWN && checksum == entry.checksum();
        let may_be_interrupted = entry == RegionEntry::Open && !self.is_checked(region);

        let mut slot = stored;
        let used = slot.iter_mut().take(D::BLOCKS_PER_REGION as usize);
        for (block, sum) in used.zip(sums) {
            if entry == RegionEntry::Closed(EMPTY) && block.sum == UNKNOWN {
                block.sum = EMPTY;
            }
            block.verdict = match block.verdict {
                _ if sum == UNKNOWN => Verdict::Damaged,
                _ if is_intact || sum == block.sum => {
                    block.sum = sum;
                    Verdict::Good
                }
                Verdict::Good if may_be_interrupted => Verdict::Doubtful,
                // Nothing says that this block is wrong.
                Verdict::Good if block.sum == UNKNOWN && entry.checksum() == UNKNOWN => {
                    Verdict::Doubtful
                }
                Verdict::Good => Verdict::Damaged,
                verdict => verdict,
            };
        }
        let has = |verdict| slot.iter().any(|block| block.verdict == verdict);
        let check = Check {
            checksum,
            has_doubt: has(Verdict::Doubtful),
            has_damage: has(Verdict::Damaged),
        };

        self.set_checked(region);
        if is_intact && entry == RegionEntry::Closed(EMPTY) {
            return Ok(check);
        }
        if slot != stored {
            self.set_slot(region, &slot)?;
            if !check.is_good() {
                self.sync()?;
            }
        }
        let next = match entry {
            RegionEntry::Open => entry,
            _ if check.is_good() => RegionEntry::Closed(checksum),
            _ => RegionEntry::Damaged(entry.checksum()),
        };
        if next != entry {
            self.set_entry(region, next)?;
        }
        Ok(check)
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

    /// Whether a region was never written, as far as its entries know. That needs no read of the data.
    fn is_unused(&mut self, region: u64) -> io::Result<bool> {
        if self.entry(region)? != RegionEntry::Closed(EMPTY) {
            return Ok(false);
        }
        let slot = self.block_entries(Self::blocks_of(region))?;
        Ok(slot.iter().all(|entry| entry.sum <= EMPTY))
    }

    /// Whether a region is open, or can be opened without leaving bad blocks behind.
    pub fn is_ready_for_write(&mut self, region: u64) -> io::Result<bool> {
        if self.entry(region)? == RegionEntry::Open || self.is_unused(region)? {
            return Ok(true);
        }
        let is_good = self.check(region)?.is_good();
        self.just_checked = is_good.then_some(region);
        Ok(is_good)
    }

    /// Prepares a region for writes. Returns whether that has found bad blocks.
    ///
    /// It is checked first: after a crash, old rot in an open region would look like an interrupted write.
    fn open_region(&mut self, region: u64, now: Duration) -> io::Result<bool> {
        let mut has_bad_blocks = false;
        if self.entry(region)? != RegionEntry::Open {
            let is_sequential = region == self.batch.0 || self.follows_recent(region);
            let length = if is_sequential {
                (self.batch.1 * 4).clamp(2, BATCH_MAX)
            } else {
                1
            };
            has_bad_blocks = self.open_batch(region, length, now)?;
        } else if !self.is_checked(region) {
            has_bad_blocks = !self.check(region)?.is_good();
        }
        self.touch(region, now);
        Ok(has_bad_blocks)
    }

    fn follows_recent(&self, region: u64) -> bool {
        self.recent
            .last()
            .is_some_and(|(last, _)| last + 1 == region)
    }

    /// Opens `first`, and the closed regions that follow it. Returns whether `first` has bad blocks.
    fn open_batch(&mut self, first: u64, length: u64, now: Duration) -> io::Result<bool> {
        let mut has_bad_blocks = false;
        let mut reads = 0;
        let mut end = first;
        while end == first || end < self.used.min(first + length) && reads < BATCH_READS_MAX {
            if end > first && !matches!(self.entry(end)?, RegionEntry::Closed(_)) {
                break;
            }
            if self.is_unused(end)? {
                self.set_slot(end, &[BlockEntry::good(EMPTY); BLOCKS_MAX])?;
                self.set_checked(end);
            } else if self.just_checked.take() == Some(end) || self.check(end)?.is_good() {
                reads += 1;
            } else if end == first {
                has_bad_blocks = true;
            } else {
                break;
            }
            end += 1;
        }

        // An open region's blocks have nothing but their own checksums.
        if std::mem::take(&mut self.has_new_slot) {
            self.disk.sync(File::Blocks)?;
        }
        for region in first..end {
            self.set_entry(region, RegionEntry::Open)?;
            self.touch(region, now);
        }
        self.disk.sync(File::Regions)?;
        self.batch = (end, end - first);
        Ok(has_bad_blocks)
    }

    fn touch(&mut self, region: u64, now: Duration) {
        let known = self.recent.iter().position(|(recent, _)| *recent == region);
        if let Some(index) = known.or((self.recent.len() == RECENT_MAX).then_some(0)) {
            self.recent.remove(index);
        }
        self.recent.push((region, now));
    }

    pub fn written_at(&self, region: u64) -> Option<Duration> {
        self.recent
            .iter()
            .find(|(recent, _)| *recent == region)
            .map(|(_, time)| *time)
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

    fn stamp_offset(region: u64) -> u64 {
        region * D::SLOT_BYTES + D::SLOT_BYTES / 2
    }

    fn read_stamp(&mut self, file: File, offset: u64) -> io::Result<Stamp> {
        let mut stamp = Stamp::default();
        self.disk.read(file, offset, stamp.as_flattened_mut())?;
        Ok(stamp)
    }

    /// Syncs, and with that the history's position. The stamp goes into a slot that has to be written anyway.
    pub fn sync_at(&mut self, history: &History) -> io::Result<()> {
        let stamp = entries::stamp(history);
        let last = self.recent.last().map(|(region, _)| *region);
        match last {
            Some(region) if self.entry(region)? == RegionEntry::Open => {
                let offset = Self::stamp_offset(region);
                self.disk
                    .write(File::Blocks, offset, stamp.as_flattened())?;
                self.stamped = Some((region, stamp));
                self.is_dirty = true;
                self.sync()
            }
            _ => {
                self.sync()?;
                self.stamped = None;
                self.save_position(stamp)
            }
        }
    }

    /// Notes a later acknowledgement. The kernel writes it to the card in its own time.
    pub fn note_position(&mut self, history: &History) -> io::Result<()> {
        let stamp = entries::stamp(history);
        if let Some((_, newest)) = &mut self.stamped {
            *newest = stamp;
        }
        self.disk.write(File::Position, 0, stamp.as_flattened())
    }

    fn save_position(&mut self, stamp: Stamp) -> io::Result<()> {
        self.disk.write(File::Position, 0, stamp.as_flattened())?;
        self.disk.sync(File::Position)
    }
}

/// Splits an access at the end of its first region.
pub fn length_in_region<D: Disk>(offset: u64, length: usize) -> usize {
    length.min((D::REGION_BYTES - offset % D::REGION_BYTES) as usize)
}
