//! Opens regions for writes, several with one sync if the writes are sequential.

use super::{BLOCKS_MAX, RECENT_MAX, Regions};
use crate::protocol::disk::{Disk, File};
use crate::protocol::entries::{BlockEntry, EMPTY, RegionEntry};
use std::io;
use std::time::Duration;

/// A sequential write opens up to this many regions with one sync.
const BATCH_MAX: u64 = 32;
/// Of these, so many may need to be read, because the write waits for that.
const BATCH_READS_MAX: usize = 4;

impl<D: Disk> Regions<D> {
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
    pub(super) fn open_region(&mut self, region: u64, now: Duration) -> io::Result<bool> {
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
}
