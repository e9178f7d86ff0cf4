//! Lower bounds for the log's end and the vote's term, in a file of their own. A start that finds less knows that
//! something is lost: without them, a damaged log looks like one that a power cut has ended.
//!
//! Raising the end costs no sync, so after a power cut it may be some seconds old. Lowering it is durable.

use coracle_store::disk::{Disk, DiskFile};
use parking_lot::Mutex;
use std::io;
use std::path::Path;

pub const FILE: &str = "watermark";
/// Three numbers and their CRC-32, little-endian; less than a sector, which a disk writes whole.
const BYTES: usize = 28;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Mark {
    /// The index after the newest synced entry.
    pub log_end: u64,
    pub term: u64,
    /// Unix time of the newest append, by the board's clock.
    pub written: u64,
}

impl Mark {
    /// `None`: the file is missing or damaged, and proves nothing.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Option<Mark> {
        let mut bytes = [0; BYTES];
        disk.open(&dir.join(FILE))
            .ok()?
            .read_exact_at(&mut bytes, 0)
            .ok()?;
        let number = |at: usize| Some(u64::from_le_bytes(*bytes.get(at * 8..)?.first_chunk()?));
        let mark = Mark {
            log_end: number(0)?,
            term: number(1)?,
            written: number(2)?,
        };
        (mark.encode() == bytes).then_some(mark)
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = [self.log_end, self.term, self.written]
            .map(u64::to_le_bytes)
            .concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    pub fn last_write(self) -> String {
        let seconds = i64::try_from(self.written)
            .ok()
            .filter(|seconds| *seconds > 0);
        let time = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
        time.map_or_else(|| "unknown".to_owned(), |time| time.to_string())
    }
}

#[derive(Debug)]
pub struct Watermark {
    /// `None`: the disk was too full to create it.
    file: Option<Box<dyn DiskFile>>,
    mark: Mutex<Mark>,
}

impl Watermark {
    pub fn open(disk: &dyn Disk, dir: &Path) -> io::Result<Watermark> {
        let path = dir.join(FILE);
        let file = if disk.exists(&path)? {
            Some(disk.open(&path)?)
        } else {
            disk.create(&path).ok()
        };
        let mark = Mutex::new(Mark::read(disk, dir).unwrap_or_default());
        Ok(Watermark { file, mark })
    }

    pub fn get(&self) -> Mark {
        *self.mark.lock()
    }

    fn change(&self, change: impl FnOnce(&mut Mark), is_durable: bool) -> io::Result<()> {
        let mut mark = self.mark.lock();
        change(&mut mark);
        let Some(file) = &self.file else {
            return Ok(());
        };
        // An empty file is better than a wrong one, and needs no space.
        file.write_all_at(&mark.encode(), 0)
            .or_else(|_| file.set_len(0))?;
        if is_durable { file.sync_data() } else { Ok(()) }
    }

    /// Call it after the entries are synced. A failure leaves a lower bound.
    pub fn raise_end(&self, log_end: u64) {
        let written = jiff::Timestamp::now().as_second().try_into().unwrap_or(0);
        let _ = self.change(
            |mark| {
                *mark = Mark {
                    log_end,
                    written,
                    ..*mark
                }
            },
            false,
        );
    }

    /// Call it before the entries are removed.
    pub fn lower_end(&self, log_end: u64) -> io::Result<()> {
        self.change(|mark| mark.log_end = mark.log_end.min(log_end), true)
    }

    /// Call it after the vote is durable.
    pub fn set_term(&self, term: u64) -> io::Result<()> {
        if self.get().term == term {
            return Ok(());
        }
        self.change(|mark| mark.term = term, true)
    }
}
