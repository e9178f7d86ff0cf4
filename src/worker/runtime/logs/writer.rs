//! Writes and rotates a container's log.

use super::format::{TEXT_BYTES_MAX, timestamp};
use super::memory;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Stdout = 0,
    Stderr = 1,
}

/// Maximum bytes of lines written at once; the prefixes make very short lines twenty times longer.
const BATCH_BYTES: usize = 64 * 1024;
/// How often a writer looks whether its file was deleted, as people do to free a card.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Writes a container's log file. It never syncs and never waits; lines that cannot be written are counted and dropped.
#[derive(Debug)]
pub struct LogWriter {
    path: PathBuf,
    file: Option<File>,
    bytes: u64,
    bytes_max: u64,
    files_max: u32,
    /// Text since the last newline, per stream.
    pending: [Vec<u8>; 2],
    dropped: u64,
    checked: Instant,
}

impl Stream {
    /// This stream's half of a pair for standard output and error.
    pub fn of<T>(self, [stdout, stderr]: &mut [T; 2]) -> &mut T {
        match self {
            Stream::Stdout => stdout,
            Stream::Stderr => stderr,
        }
    }
}

impl LogWriter {
    /// With `files_max` 0, the file stays empty.
    pub fn open(path: &Path, bytes_max: u64, files_max: u32) -> io::Result<LogWriter> {
        let file = create(path)?;
        let bytes = file.metadata()?.len();
        Ok(LogWriter {
            path: path.to_owned(),
            file: Some(file),
            bytes,
            bytes_max,
            files_max,
            pending: [Vec::new(), Vec::new()],
            dropped: 0,
            checked: Instant::now(),
        })
    }

    /// Appends output of a stream, in chunks of any size. Lines of one chunk get the same time and are written
    /// together.
    pub fn write(&mut self, stream: Stream, mut data: &[u8]) {
        if self.files_max == 0 {
            return;
        }
        if self.checked.elapsed() >= CHECK_INTERVAL {
            self.checked = Instant::now();
            self.reopen_if_deleted();
        }
        let time = timestamp(jiff::Timestamp::now());
        let mut pending = std::mem::take(stream.of(&mut self.pending));
        let mut batch = Vec::new();
        while !data.is_empty() {
            let room = TEXT_BYTES_MAX - pending.len();
            let head = data.get(..room).unwrap_or(data);
            let line = head.split(|b| *b == b'\n').next().unwrap_or(head);
            let (text, used, tag) = match (line.len() < head.len()).then_some(line) {
                Some(line) => (line, line.len() + 1, b'F'),
                None if head.len() == room => (head, room, b'P'),
                None => {
                    pending.extend_from_slice(head);
                    break;
                }
            };
            self.append_line(&mut batch, &time, stream, tag, [&pending, text]);
            pending = Vec::new();
            data = data.get(used..).unwrap_or_default();
        }
        self.flush(&mut batch);
        *stream.of(&mut self.pending) = pending;
    }

    /// Writes unfinished lines after the streams' end.
    pub fn finish(&mut self) {
        let time = timestamp(jiff::Timestamp::now());
        let mut batch = Vec::new();
        for stream in [Stream::Stdout, Stream::Stderr] {
            let text = std::mem::take(stream.of(&mut self.pending));
            if !text.is_empty() {
                self.append_line(&mut batch, &time, stream, b'P', [&text, &[]]);
            }
        }
        self.flush(&mut batch);
        // If this fails, the log stays readable in memory.
        if memory::is_in_memory(&self.path) && memory::move_to_disk(&self.path, &self.path).is_ok()
        {
            self.file = None;
        }
    }

    fn reopen_if_deleted(&mut self) {
        let Some(Ok(open)) = self.file.as_ref().map(File::metadata) else {
            return;
        };
        if !fs::metadata(&self.path)
            .is_ok_and(|named| (named.dev(), named.ino()) == (open.dev(), open.ino()))
        {
            self.file = create(&self.path).ok();
            self.bytes = fs::metadata(&self.path).map_or(0, |new| new.len());
        }
    }

    fn append_line(
        &mut self,
        batch: &mut Vec<u8>,
        time: &str,
        stream: Stream,
        tag: u8,
        text: [&[u8]; 2],
    ) {
        let name = match stream {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        };
        // Time, stream and tag with a space after each, and the newline.
        let length = time.len() + name.len() + text[0].len() + text[1].len() + 5;
        self.flush_if_full(batch, length);
        batch.extend_from_slice(time.as_bytes());
        batch.push(b' ');
        batch.extend_from_slice(name.as_bytes());
        batch.extend_from_slice(&[b' ', tag, b' ']);
        batch.extend_from_slice(text[0]);
        batch.extend_from_slice(text[1]);
        batch.push(b'\n');
    }

    /// Writes the batch if a further line of `length` exceeds the limit of the batch or of the file.
    fn flush_if_full(&mut self, batch: &mut Vec<u8>, length: usize) {
        let bytes = self.bytes + batch.len() as u64;
        let full = self.bytes_max > 0 && bytes > 0 && bytes + length as u64 > self.bytes_max;
        if full || batch.len() + length > BATCH_BYTES {
            self.flush(batch);
        }
        // If a log on disk cannot be rotated, let it grow instead of losing lines. A log in memory must not grow, so
        // empty it.
        if full && self.bytes > 0 && self.rotate().is_err() && memory::is_in_memory(&self.path) {
            self.clear();
        }
    }

    fn flush(&mut self, batch: &mut Vec<u8>) {
        if self.dropped > 0 && !batch.is_empty() {
            let note = format!(
                "{} stderr F [coracle: {} log lines were lost, the disk was full]\n",
                timestamp(jiff::Timestamp::now()),
                self.dropped
            );
            if self.write_lines(note.as_bytes()).is_ok() {
                self.dropped = 0;
            }
        }
        if let Err(lost) = self.write_lines(batch) {
            self.dropped += lost;
        }
        batch.clear();
    }

    /// Appends complete lines. The error is the number of lines that could not be written.
    fn write_lines(&mut self, lines: &[u8]) -> Result<(), u64> {
        if lines.is_empty() {
            return Ok(());
        }
        let Ok(mut file) = self
            .file
            .take()
            .map_or_else(|| open_for_append(&self.path), Ok)
        else {
            return Err(count_lines(lines));
        };
        let written = file.write(lines).unwrap_or(0);
        let kept = if written == lines.len() {
            written
        } else {
            // Remove a partial line, which would corrupt the next one.
            let last_newline = lines.iter().take(written).rposition(|b| *b == b'\n');
            let kept = last_newline.map_or(0, |at| at + 1);
            let _ = file.set_len(self.bytes + kept as u64);
            kept
        };
        self.file = Some(file);
        self.bytes += kept as u64;
        match lines.get(kept..).map_or(0, count_lines) {
            0 => Ok(()),
            lost => Err(lost),
        }
    }

    /// Empties the log and counts its lines as lost.
    fn clear(&mut self) {
        let lost = fs::read(&self.path).unwrap_or_default();
        self.dropped += count_lines(&lost);
        let emptied = self
            .file
            .take()
            .map_or_else(|| open_for_append(&self.path), Ok);
        if emptied.and_then(|file| file.set_len(0)).is_ok() {
            self.bytes = 0;
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        let stamp = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S").to_string();
        let old = rotated_files(&self.path)?;
        let last = old.last().and_then(|path| {
            let front = self.path.file_name()?.len() + 1;
            path.file_name()?.to_str()?.get(front..)
        });
        let rotated = with_suffix(&self.path, &next_suffix(last, &stamp));
        let moved = if memory::is_in_memory(&self.path) {
            memory::move_to_disk(&self.path, &rotated)
        } else {
            fs::rename(&self.path, rotated)
        };
        match moved {
            // Ignore a deleted log, and create a new one.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.file = None;
        self.bytes = 0;
        // Besides `old` there are the current and the just rotated file. Delete the oldest first, so that the rest has
        // no gap.
        let keep = (self.files_max.saturating_sub(1) as usize).max(1) - 1;
        for path in old.iter().take(old.len().saturating_sub(keep)) {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

/// The rotated file's suffix: the time, or a suffix that sorts after `last` if that is not earlier. This keeps the
/// files in order after several rotations in one second, or if the clock was set back.
fn next_suffix(last: Option<&str>, stamp: &str) -> String {
    match last {
        Some(last) if last >= stamp => {
            let (second, number) = last.split_once('.').unwrap_or((last, "0"));
            let number: u32 = number.parse().unwrap_or(0);
            format!("{second}.{:06}", number.saturating_add(1))
        }
        _ => stamp.to_owned(),
    }
}

/// Counts complete lines.
fn count_lines(bytes: &[u8]) -> u64 {
    bytes.split(|b| *b == b'\n').skip(1).count() as u64
}

/// Opens a log for appending, and creates it with its directory if needed.
pub fn create(path: &Path) -> io::Result<File> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    open_for_append(path)
}

fn open_for_append(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o640)
        .open(path)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    PathBuf::from(name)
}

/// Rotated files of `path`, oldest first.
pub fn rotated_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(Vec::new());
    };
    let prefix = format!("{}.", name.to_string_lossy());
    let mut found: Vec<PathBuf> = fs::read_dir(directory)?
        .flatten()
        .filter(|entry| {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            // A rotated file's suffix is a time: `20160102-030405`.
            name.strip_prefix(&prefix)
                .is_some_and(|rest| rest.len() >= 15 && rest.as_bytes().get(8) == Some(&b'-'))
        })
        .map(|entry| entry.path())
        .collect();
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::string_slice, clippy::format_collect)]
    use super::*;

    #[test]
    fn suffixes_sort_by_rotation() {
        for (last, stamp, next) in [
            (None, "20160102-030405", "20160102-030405"),
            (
                Some("20160102-030405"),
                "20160102-030406",
                "20160102-030406",
            ),
            (
                Some("20160102-030405"),
                "20160102-030405",
                "20160102-030405.000001",
            ),
            (
                Some("20160102-030405.000009"),
                "20160102-030405",
                "20160102-030405.000010",
            ),
            // The clock was set back.
            (
                Some("20260102-030405"),
                "19700101-000000",
                "20260102-030405.000001",
            ),
        ] {
            assert_eq!(next_suffix(last, stamp), next);
            assert!(last.is_none_or(|last| last < next));
        }
    }

    #[test]
    fn many_rotations_in_a_second_leave_the_newest_lines_without_a_gap() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let mut log = LogWriter::open(&path, 1_000, 3).unwrap();
        let text: String = (0..5_000).map(|n| format!("{n}\n")).collect();
        // Chunks that split lines anywhere.
        for piece in text.as_bytes().chunks(997) {
            log.write(Stream::Stdout, piece);
        }
        let mut files = rotated_files(&path).unwrap();
        assert_eq!(files.len(), 2);
        files.push(path);
        let mut numbers = Vec::new();
        for file in files {
            let text = fs::read_to_string(file).unwrap();
            assert!(text.len() <= 1_000, "{}", text.len());
            numbers.extend(text.lines().map(|l| {
                let number = l.rsplit(' ').next().unwrap();
                number.parse::<u32>().unwrap()
            }));
        }
        let first = numbers[0];
        assert_eq!(numbers, (first..5_000).collect::<Vec<_>>());
    }

    #[test]
    fn a_log_in_memory_goes_to_the_disk_when_it_is_full_and_when_it_ends() {
        let (disk, memory) = (
            tempfile::tempdir().unwrap(),
            tempfile::tempdir_in("/dev/shm").unwrap(),
        );
        let path = disk.path().join("0.log");
        let fast = memory.path().join("below").join("0.log");
        memory::create_in_memory(&fast, &path).unwrap();
        let mut log = LogWriter::open(&path, 1_000, 3).unwrap();
        log.write(Stream::Stdout, b"one\n");
        assert_eq!(fs::metadata(&fast).unwrap().len(), log.bytes);
        assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 1);
        for _ in 0..20 {
            log.write(Stream::Stdout, &[b"x".repeat(40), b"\n".to_vec()].concat());
        }
        assert_eq!(rotated_files(&path).unwrap().len(), 1);
        assert!(fast.exists() && memory::is_in_memory(&path));
        log.finish();
        assert!(!fast.exists() && !memory::is_in_memory(&path));
        let text: String = [rotated_files(&path).unwrap(), vec![path]]
            .concat()
            .iter()
            .map(|file| fs::read_to_string(file).unwrap())
            .collect();
        assert_eq!(text.lines().count(), 21);
    }

    #[test]
    fn lines_are_cut_and_rotated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let mut log = LogWriter::open(&path, 2_000, 3).unwrap();
        log.write(Stream::Stdout, b"hel");
        log.write(Stream::Stderr, b"oops\n");
        log.write(Stream::Stdout, b"lo\nrest");
        log.finish();
        let text = fs::read_to_string(&path).unwrap();
        let ends: Vec<&str> = text.lines().map(|l| &l[31..]).collect();
        assert_eq!(ends, ["stderr F oops", "stdout F hello", "stdout P rest"]);
        for _ in 0..100 {
            log.write(Stream::Stdout, &[b'x'; 100]);
            log.write(Stream::Stdout, b"\n");
        }
        assert_eq!(rotated_files(&path).unwrap().len(), 2);
        assert!(fs::metadata(&path).unwrap().len() <= 2_000);
        log.write(Stream::Stdout, &vec![b'y'; TEXT_BYTES_MAX + 1]);
        log.write(Stream::Stdout, b"\n");
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.ends_with(" stdout F y\n"), "{}", text.len());
    }
}
