//! Keeps the count of flushes on the card, without a write or a flush of its own.

use super::Regions;
use crate::protocol::disk::{Disk, File};
use crate::protocol::entries::{self, EMPTY, RegionEntry, Stamp};
use coracle_replication::History;
use std::io;

impl<D: Disk> Regions<D> {
    /// Advances the history to the newest stamp of these regions. Closed ones are read only if `is_in_doubt`.
    pub fn restore_position(
        &mut self,
        count: u64,
        history: &mut History,
        is_in_doubt: bool,
    ) -> io::Result<()> {
        let position = self.read_stamp(File::Position, 0)?;
        entries::apply_stamp(history, position);

        let reads_all = is_in_doubt || !entries::is_valid_stamp(position);
        let mut has_advanced = false;
        for region in 0..count {
            let entry = self.entry(region)?;
            if entry == RegionEntry::Open || reads_all && entry != RegionEntry::Closed(EMPTY) {
                let stamp = self.read_stamp(File::Blocks, Self::stamp_offset(region))?;
                has_advanced |= entries::apply_stamp(history, stamp);
            }
        }
        if has_advanced {
            self.save_position(entries::stamp(history))?;
        }
        Ok(())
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
    /// Returns `false` if there is no such slot.
    pub fn sync_at(&mut self, history: &History) -> io::Result<bool> {
        let stamp = entries::stamp(history);
        let last = self.recent.last().map(|(region, _)| *region);
        match last {
            Some(region) if self.entry(region)? == RegionEntry::Open => {
                let offset = Self::stamp_offset(region);
                self.disk
                    .write(File::Blocks, offset, stamp.as_flattened())?;
                self.stamped = Some((region, stamp));
                self.is_dirty = true;
                self.sync().map(|()| true)
            }
            _ => {
                self.stamped = None;
                self.sync().map(|()| false)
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

    pub(super) fn save_position(&mut self, stamp: Stamp) -> io::Result<()> {
        self.disk.write(File::Position, 0, stamp.as_flattened())?;
        self.disk.sync(File::Position)
    }
}
