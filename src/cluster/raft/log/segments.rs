//! The log's files: appended to, synced, truncated at the end, and removed from the front.
//!
//! Records are `u32 length, u32 CRC-32 of index and payload, u64 index, payload`, little-endian, in files named by
//! their first index. A synced append writes only the last page or two of a file, where an ordered storage engine
//! writes its pages several times. The newest file may end in zeros, which the next records overwrite: their sync then
//! changes no metadata, and so needs no commit of the file system's journal.

use coracle_host::mirror::is_damage;
use coracle_store::disk::{Disk, DiskFile};
use coracle_store::engine::EngineError;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const HEADER_BYTES: usize = 16;
/// Size at which a new file is started: the log is purged file by file.
const FILE_BYTES: u64 = 4 * 1024 * 1024;
/// Zeros written after a short append that makes the file longer. Longer appends would gain little and wear the disk twice.
const PADDING_BYTES: u64 = 128 * 1024;
const PADDED_APPEND_BYTES_MAX: usize = 8 * 1024;
/// Zeros are written page by page. The kernel would cache a longer write as one large folio, and each later sync would
/// walk all of it and charge it to this process.
const PAGE_BYTES: usize = 4096;
/// Longest valid record: a group of proposals and one more.
const RECORD_BYTES_MAX: u32 = 32 * 1024 * 1024;

/// All files, oldest first.
#[derive(Debug)]
pub struct Segments {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: VecDeque<Segment>,
    file_bytes: u64,
}

#[derive(Debug)]
struct Segment {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    first: u64,
    /// Offset and length of each payload; record `first + i` is at index `i`.
    records: Vec<(u64, u32)>,
    bytes: u64,
    /// The length of the file: the records and the zeros after them.
    length: u64,
    /// Whether preallocation was tried.
    reserved: bool,
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOutcome {
    /// Everything is on stable storage.
    Flushed,
    /// The disk is full; the same records can be appended again later.
    DiskFull,
}

/// The log's files as they are on disk, unchanged so far.
#[derive(Debug)]
pub struct LogFiles(Segments);

impl LogFiles {
    /// Each file counts only from behind its last record that `is_readable` rejects.
    pub fn read(
        disk: Arc<dyn Disk>,
        dir: &Path,
        is_readable: &dyn Fn(&[u8]) -> bool,
    ) -> Result<LogFiles, EngineError> {
        let failed = |e: io::Error| error(dir, &e);
        disk.make_dir(dir).map_err(failed)?;
        let mut paths = Vec::new();
        for path in disk.list(dir).map_err(failed)? {
            let stem = path.file_stem().and_then(|stem| stem.to_str());
            if let Some(first) = stem.and_then(|stem| stem.parse::<u64>().ok()) {
                paths.push((first, path));
            }
        }
        paths.sort();
        let files = paths
            .into_iter()
            .map(|(first, path)| Segment::read(&*disk, path, first, is_readable));
        Ok(LogFiles(Segments {
            files: files.collect::<Result<_, _>>()?,
            disk,
            dir: dir.to_owned(),
            file_bytes: FILE_BYTES,
        }))
    }

    /// The entries of each file, up to its first invalid record.
    pub fn entries(&self) -> Vec<Range<u64>> {
        self.0
            .files
            .iter()
            .map(|file| file.first..file.next())
            .collect()
    }

    /// The index after the last entry.
    pub fn end(&self) -> u64 {
        self.0.files.back().map_or(0, Segment::next)
    }

    /// The files that the next one does not continue.
    pub fn damaged(&self) -> impl Iterator<Item = &Path> {
        let pairs = self.0.files.iter().zip(self.0.files.iter().skip(1));
        pairs
            .filter(|(file, next)| file.next() != next.first)
            .map(|(file, _)| &*file.path)
    }

    /// Leaves out all files but those at these positions, and returns their paths.
    pub fn keep_only(&mut self, keep: Range<usize>) -> Vec<PathBuf> {
        let files = std::mem::take(&mut self.0.files).into_iter().enumerate();
        let (kept, others): (Vec<_>, Vec<_>) = files.partition(|(at, _)| keep.contains(at));
        self.0.files = kept.into_iter().map(|(_, file)| file).collect();
        others.into_iter().map(|(_, file)| file.path).collect()
    }

    /// A record cut off by a crash ends the log and is removed.
    pub fn open(mut self) -> Result<Segments, EngineError> {
        if let Some(path) = self.damaged().next() {
            return Err(EngineError(format!(
                "{}: the log has a gap after this file",
                path.display()
            )));
        }
        if let Some(file) = self.0.files.back_mut() {
            let cut = if file.length > file.bytes {
                file.file.set_len(file.bytes)
            } else {
                Ok(())
            };
            // A killed process may have written records without syncing them. From now on they count as durable.
            cut.and_then(|()| file.file.sync_all())
                .map_err(|e| error(&file.path, &e))?;
            file.length = file.bytes;
        }
        Ok(self.0)
    }
}

impl Segments {
    /// Opens or creates an undamaged log.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Segments, EngineError> {
        LogFiles::read(disk, dir, &|_| true)?.open()
    }

    /// Checks that all files still have their names, and makes the next reads reach the disk.
    pub fn check_on_disk(&self) -> Result<(), EngineError> {
        for Segment { path, .. } in &self.files {
            self.disk
                .open(path)
                .map_err(|e| error(path, &e))?
                .drop_cached_pages();
        }
        Ok(())
    }

    /// Starts new files at `bytes`, for a short log.
    pub fn limit_files(&mut self, bytes: u64) {
        self.file_bytes = bytes.min(FILE_BYTES);
    }

    /// The index of the first record.
    pub fn first(&self) -> Option<u64> {
        self.files.front().map(|file| file.first)
    }

    /// The index of the newest record.
    pub fn last(&self) -> Option<u64> {
        let newest = self
            .files
            .iter()
            .rev()
            .find(|file| !file.records.is_empty())?;
        Some(newest.next() - 1)
    }

    /// Appends consecutive records; returns once they are on stable storage or the disk is full.
    pub fn append(&mut self, records: &[(u64, Vec<u8>)]) -> Result<AppendOutcome, EngineError> {
        let Some((first, _)) = records.first() else {
            return Ok(AppendOutcome::Flushed);
        };
        let fits = self
            .files
            .back()
            .is_some_and(|file| file.bytes < self.file_bytes && file.next() == *first);
        if !fits && self.begin(*first)? == AppendOutcome::DiskFull {
            return Ok(AppendOutcome::DiskFull);
        }
        let Some(file) = self.files.back_mut() else {
            return Ok(AppendOutcome::Flushed);
        };
        file.reserve(self.file_bytes);
        let done = file.append(records, self.file_bytes);
        outcome(&file.path, done)
    }

    fn begin(&mut self, first: u64) -> Result<AppendOutcome, EngineError> {
        if let Some(next) = self.files.back().map(Segment::next)
            && next != first
        {
            // The existing records are older than an installed snapshot; nothing follows them.
            self.purge(u64::MAX)?;
        }
        if let Some(file) = self
            .files
            .back_mut()
            .filter(|file| file.length > file.bytes)
        {
            file.cut(file.bytes).map_err(|e| error(&file.path, &e))?;
        }
        let path = self.dir.join(format!("{first:020}.log"));
        let created = self.disk.create(&path);
        let file = match created.and_then(|file| self.disk.sync_dir(&self.dir).map(|()| file)) {
            Ok(file) => file,
            Err(e) => return outcome(&path, Err(e)),
        };
        self.files.push_back(Segment {
            path,
            file,
            first,
            records: Vec::new(),
            bytes: 0,
            length: 0,
            reserved: false,
        });
        Ok(AppendOutcome::Flushed)
    }

    /// The payloads with `from <= index < to`, in order.
    pub fn read(&self, from: u64, to: u64) -> Result<Vec<Vec<u8>>, EngineError> {
        let mut payloads = Vec::new();
        for file in &self.files {
            for (index, (offset, _)) in (file.first..).zip(&file.records) {
                if index < from || index >= to {
                    continue;
                }
                let payload = read_record(&*file.file, offset - HEADER_BYTES as u64, index);
                let damaged =
                    || EngineError(format!("{}: entry {index} is damaged", file.path.display()));
                payloads.push(
                    payload
                        .map_err(|e| error(&file.path, &e))?
                        .ok_or_else(damaged)?,
                );
            }
        }
        Ok(payloads)
    }

    /// Size of the payloads from record `first` on.
    pub fn bytes_from(&self, first: u64) -> u64 {
        let records = self
            .files
            .iter()
            .flat_map(|file| (file.first..).zip(&file.records));
        let counted = records.filter(|(index, _)| *index >= first);
        counted.map(|(_, (_, length))| u64::from(*length)).sum()
    }

    /// The first of the newest records with at most `bytes` together.
    pub fn first_of_newest(&self, bytes: u64) -> u64 {
        let mut left = bytes;
        let mut first = self.files.back().map_or(0, Segment::next);
        for file in self.files.iter().rev() {
            for (_, length) in file.records.iter().rev() {
                let Some(rest) = left.checked_sub(u64::from(*length)) else {
                    return first;
                };
                left = rest;
                first -= 1;
            }
        }
        first
    }

    /// The end of the records from `from` on with at most `bytes` together; at least one record, and never past `to`.
    pub fn end_within(&self, from: u64, to: u64, bytes: u64) -> u64 {
        let mut left = bytes;
        let mut end = from;
        for file in &self.files {
            for (index, (_, length)) in (file.first..).zip(&file.records) {
                if index < from {
                    continue;
                }
                let length = u64::from(*length);
                if index >= to || (index > from && length > left) {
                    return end.max(from + 1).min(to);
                }
                left = left.saturating_sub(length);
                end = index + 1;
            }
        }
        end.max(from + 1).min(to)
    }

    /// Durably removes the records from `index` on.
    pub fn truncate(&mut self, index: u64) -> Result<(), EngineError> {
        while let Some(file) = self.files.pop_back_if(|file| file.first >= index) {
            self.remove(file)?;
        }
        if let Some(file) = self.files.back_mut()
            && file.next() > index
        {
            let keep = (index - file.first) as usize;
            let end = file
                .records
                .get(keep)
                .map_or(file.bytes, |(offset, _)| offset - HEADER_BYTES as u64);
            file.cut(end).map_err(|e| error(&file.path, &e))?;
            file.records.truncate(keep);
        }
        Ok(())
    }

    /// Whether the oldest file has no records after `index`.
    pub fn can_purge(&self, index: u64) -> bool {
        self.files.front().is_some_and(|file| file.ends_by(index))
    }

    /// Durably removes the files without records after `index`.
    pub fn purge(&mut self, index: u64) -> Result<(), EngineError> {
        while let Some(file) = self.files.pop_front_if(|file| file.ends_by(index)) {
            self.remove(file)?;
        }
        Ok(())
    }

    /// Files go one at a time, from an end of the log inwards, so that a crash leaves no gap.
    fn remove(&self, Segment { path, .. }: Segment) -> Result<(), EngineError> {
        let removed = self.disk.remove(&path);
        let synced = removed.and_then(|()| self.disk.sync_dir(&self.dir));
        synced.map_err(|e| error(&path, &e))
    }
}

impl Segment {
    fn read(
        disk: &dyn Disk,
        path: PathBuf,
        mut first: u64,
        is_readable: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Segment, EngineError> {
        let failed = |e: io::Error| error(&path, &e);
        let file = disk.open(&path).map_err(failed)?;
        let length = file.len().map_err(failed)?;
        let mut positions = Vec::new();
        let mut offset = 0;
        while let Some(payload) =
            read_record(&*file, offset, first + positions.len() as u64).map_err(failed)?
        {
            positions.push((offset + HEADER_BYTES as u64, payload.len() as u32));
            offset += (HEADER_BYTES + payload.len()) as u64;
            if !is_readable(&payload) {
                first += positions.len() as u64;
                positions.clear();
            }
        }
        Ok(Segment {
            path,
            file,
            first,
            records: positions,
            bytes: offset,
            length,
            reserved: false,
        })
    }

    /// The index after the newest record.
    fn next(&self) -> u64 {
        self.first + self.records.len() as u64
    }

    fn ends_by(&self, index: u64) -> bool {
        self.next() <= index.saturating_add(1)
    }

    /// Preallocates the file up to `upto` bytes, so that this member can still follow for a while when the disk fills
    /// up.
    fn reserve(&mut self, upto: u64) {
        if !self.reserved {
            // If this fails, a later append may report a full disk.
            let _ = self.file.reserve(upto.saturating_sub(self.length));
            self.reserved = true;
        }
    }

    /// Durably ends the file at `bytes`.
    fn cut(&mut self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)?;
        self.file.sync_all()?;
        (self.bytes, self.length, self.reserved) = (bytes, bytes, false);
        Ok(())
    }

    /// Zeros never make the file longer than `file_bytes`.
    fn append(&mut self, records: &[(u64, Vec<u8>)], file_bytes: u64) -> io::Result<()> {
        let mut out = Vec::new();
        let mut positions = Vec::with_capacity(records.len());
        for (index, payload) in records {
            let length = payload.len() as u32;
            out.write_all(&length.to_le_bytes())?;
            out.write_all(&checksum(*index, payload).to_le_bytes())?;
            out.write_all(&index.to_le_bytes())?;
            positions.push((self.bytes + out.len() as u64, length));
            out.write_all(payload)?;
        }
        let end = self.bytes + out.len() as u64;
        let padded_end = if end > self.length && out.len() <= PADDED_APPEND_BYTES_MAX {
            (end + PADDING_BYTES).min(file_bytes).max(end)
        } else {
            end
        };
        self.length = self.length.max(padded_end);
        self.file.write_all_at(&out, self.bytes)?;
        for offset in (end..padded_end).step_by(PAGE_BYTES) {
            let bytes = PAGE_BYTES.min((padded_end - offset) as usize);
            self.file.write_all_at(&vec![0; bytes], offset)?;
        }
        // fdatasync(2) also syncs the file's length, which is needed to read the data back.
        self.file.sync_data()?;
        self.bytes = end;
        self.records.extend(positions);
        Ok(())
    }
}

/// The payload, if a complete and valid record starts here.
fn read_record(file: &dyn DiskFile, offset: u64, expected: u64) -> io::Result<Option<Vec<u8>>> {
    let mut header = [0; HEADER_BYTES];
    if !read_whole(file, &mut header, offset)? {
        return Ok(None);
    }
    let (length, rest) = header
        .split_first_chunk::<4>()
        .map_or((0, &header[..]), |(length, rest)| {
            (u32::from_le_bytes(*length), rest)
        });
    let (sum, rest) = rest
        .split_first_chunk::<4>()
        .map_or((0, rest), |(sum, rest)| (u32::from_le_bytes(*sum), rest));
    let index = rest
        .first_chunk::<8>()
        .map(|index| u64::from_le_bytes(*index));
    if index != Some(expected) || length > RECORD_BYTES_MAX {
        return Ok(None);
    }
    let mut payload = vec![0; length as usize];
    let sound = read_whole(file, &mut payload, offset + HEADER_BYTES as u64)?
        && checksum(expected, &payload) == sum;
    Ok(sound.then_some(payload))
}

fn read_whole(file: &dyn DiskFile, into: &mut [u8], offset: u64) -> io::Result<bool> {
    match file.read_exact_at(into, offset) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof || is_damage(&e) => Ok(false),
        Err(e) => Err(e),
    }
}

fn checksum(index: u64, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&index.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

fn outcome(path: &Path, done: io::Result<()>) -> Result<AppendOutcome, EngineError> {
    match done {
        Ok(()) => Ok(AppendOutcome::Flushed),
        Err(e) if matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            Ok(AppendOutcome::DiskFull)
        }
        Err(e) => Err(error(path, &e)),
    }
}

fn error(path: &Path, error: &io::Error) -> EngineError {
    EngineError(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_store::StdDisk;

    #[test]
    fn short_appends_overwrite_zeros_that_no_reader_takes_for_damage() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Segments::open(Arc::new(StdDisk), dir.path()).unwrap();
        let mut segments = open();
        let append = |segments: &mut Segments, index: u64| {
            segments.append(&[(index, vec![7; 100])]).unwrap();
            segments.files[0].file.len().unwrap()
        };
        assert_eq!(append(&mut segments, 0), append(&mut segments, 1));
        // The first file is closed while it ends in zeros.
        segments.limit_files(200);
        assert_eq!(append(&mut segments, 2), 2 * 116);
        drop(segments);
        assert_eq!(open().read(0, 10).unwrap(), vec![vec![7; 100]; 3]);
    }

    #[test]
    fn an_interrupted_truncation_keeps_the_start_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let mut segments = Segments::open(Arc::new(StdDisk), dir.path()).unwrap();
        segments.limit_files(1);
        for index in 5..8 {
            segments.append(&[(index, vec![7])]).unwrap();
        }
        // Stops the truncation at the file in the middle.
        std::fs::remove_file(&segments.files[1].path).unwrap();
        segments.truncate(5).unwrap_err();
        let left = Segments::open(Arc::new(StdDisk), dir.path()).unwrap();
        assert_eq!((left.first(), left.last()), (Some(5), Some(5)));
    }
}
