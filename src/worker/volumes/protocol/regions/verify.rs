//! Compares what the card returns with the checksums.

use super::{BLOCKS_MAX, Regions};
use crate::protocol::disk::Disk;
use crate::protocol::entries::{
    BlockEntry, EMPTY, RegionEntry, RegionHasher, UNKNOWN, Verdict, block_sum,
};
use crate::protocol::safeguard::Safeguard;
use std::io;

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

impl<D: Disk> Regions<D> {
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
}
