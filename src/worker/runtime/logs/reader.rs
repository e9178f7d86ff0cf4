//! Reads a container's log: the last lines, lines since a time, and new lines across rotations.

use super::directory_watch::DirectoryWatch;
use super::format::parse;
use super::memory::is_same_log;
use super::tail::tail_start;
use super::writer::rotated_files;
use bytes::Bytes;
use futures::Stream;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;

/// Bytes read at a time.
const BLOCK_BYTES: usize = 16 * 1024;
/// Maximum length of an incomplete line that is kept: the longest text with its prefix, with some margin.
const LINE_BYTES_MAX: usize = 2 * BLOCK_BYTES;

/// The options of `GET …/pods/<name>/log`.
#[derive(Debug, Clone, Default)]
pub struct LogOptions {
    pub follow: bool,
    pub tail_lines: Option<u64>,
    pub since: Option<jiff::Timestamp>,
    pub limit_bytes: Option<u64>,
    pub timestamps: bool,
    /// Only `stdout` or `stderr`.
    pub stream: Option<String>,
    /// The logs of earlier runs, oldest first. They come before the log itself, if they exist.
    pub earlier: Vec<PathBuf>,
}

/// Whether the log at `path` or one of its rotated files exists.
pub fn exists(path: &Path) -> bool {
    path.exists() || rotated_files(path).is_ok_and(|parts| !parts.is_empty())
}

/// Streams the log at `path` without the CRI prefixes. With `follow`, the stream ends when `ended` resolves, which
/// means that the container has exited, and everything is read.
pub fn read(
    path: PathBuf,
    options: LogOptions,
    ended: impl Future<Output = ()> + Send + 'static,
) -> impl Stream<Item = io::Result<Bytes>> {
    let follower = Follower {
        // Start watching before the first read, so that no later write is missed.
        watch: options.follow.then(|| DirectoryWatch::for_log(&path)),
        reader: Reader::new(path, options),
        ended: Box::pin(ended),
        has_ended: false,
    };
    futures::stream::unfold(Some(follower), |follower| async move {
        let mut follower = follower?;
        match follower.next().await {
            Ok(Some(bytes)) => Some((Ok(bytes), Some(follower))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    })
}

struct Follower {
    reader: Reader,
    watch: Option<DirectoryWatch>,
    ended: Pin<Box<dyn Future<Output = ()> + Send>>,
    has_ended: bool,
}

impl Follower {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            if self.reader.left == 0 {
                return Ok(None);
            }
            // Check this before reading, so that everything written before the container's exit is read.
            self.has_ended = self.has_ended || futures::poll!(&mut self.ended).is_ready();
            let mut reader = std::mem::take(&mut self.reader);
            let (reader, step) = tokio::task::spawn_blocking(move || {
                let step = reader.step();
                (reader, step)
            })
            .await
            .map_err(io::Error::other)?;
            self.reader = reader;
            match step? {
                Some(bytes) if bytes.is_empty() => {}
                Some(bytes) => return Ok(Some(bytes)),
                None => match &mut self.watch {
                    Some(changes) if !self.has_ended => tokio::select! {
                        () = changes.changed() => {}
                        () = &mut self.ended => self.has_ended = true,
                    },
                    _ => return Ok(None),
                },
            }
        }
    }
}

#[derive(Default)]
struct Reader {
    path: PathBuf,
    options: LogOptions,
    left: u64,
    /// Files to read after `current`.
    files: VecDeque<File>,
    current: Option<File>,
    /// Bytes of an incomplete line.
    buffer: Vec<u8>,
    /// The last returned part had the tag `P`.
    line_open: bool,
    opened: bool,
}

impl Reader {
    fn new(path: PathBuf, options: LogOptions) -> Reader {
        Reader {
            path,
            left: options.limit_bytes.unwrap_or(u64::MAX),
            options,
            ..Reader::default()
        }
    }

    /// Reads some bytes (maybe none that match the options); `None` at the current end.
    fn step(&mut self) -> io::Result<Option<Bytes>> {
        if !self.opened {
            self.open()?;
        }
        loop {
            let Some(file) = &mut self.current else {
                return Ok(None);
            };
            let mut block = vec![0; BLOCK_BYTES];
            let count = file.read(&mut block)?;
            if count > 0 {
                block.truncate(count);
                return Ok(Some(self.convert(&block)));
            }
            if let Some(next) = self.files.pop_front() {
                self.current = Some(next);
            } else if !(self.options.follow && self.queue_newer_files()?) {
                return Ok(None);
            }
        }
    }

    fn open(&mut self) -> io::Result<()> {
        // Open the current file first. If it is rotated meanwhile, it is found twice instead of never.
        let current = match File::open(&self.path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let newest = current.as_ref().map(File::metadata).transpose()?;
        let mut files = Vec::new();
        let mut older = Vec::new();
        for log in &self.options.earlier {
            older.extend(rotated_files(log)?);
            older.push(log.clone());
        }
        older.extend(rotated_files(&self.path)?);
        for file in open_existing(older) {
            let file = file?;
            let data = file.metadata()?;
            let is_newest = newest
                .as_ref()
                .is_some_and(|newest| is_same_log(newest, &data));
            if !is_newest && !self.is_too_old(&data) {
                files.push(file);
            }
        }
        if current.is_none() && files.is_empty() && rotated_files(&self.path)?.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        files.extend(current);
        if let Some(lines) = self.options.tail_lines {
            let mut remaining = lines;
            let mut selected = VecDeque::new();
            while let Some(mut file) = files.pop() {
                let (start, found) = tail_start(&file, remaining)?;
                file.seek(SeekFrom::Start(start))?;
                remaining -= found;
                selected.push_front(file);
                if remaining == 0 {
                    break;
                }
            }
            self.files = selected;
        } else {
            self.files = files.into();
        }
        self.current = self.files.pop_front();
        self.opened = true;
        Ok(())
    }

    /// Whether a rotated file's last line is older than the requested time, so that the file can be skipped.
    fn is_too_old(&self, data: &std::fs::Metadata) -> bool {
        let Some(since) = self.options.since else {
            return false;
        };
        data.modified()
            .ok()
            .and_then(|time| jiff::Timestamp::try_from(time).ok())
            .is_some_and(|time| time < since)
    }

    /// If `path` is now another file, queues the files after the current one. The current file is then read to its end
    /// once more, because it may have grown between the last read and the rotation; now it cannot grow any more.
    fn queue_newer_files(&mut self) -> io::Result<bool> {
        let Some(held) = &self.current else {
            return Ok(false);
        };
        let held = held.metadata()?;
        let mut paths = rotated_files(&self.path)?;
        paths.push(self.path.clone());
        let mut newer = VecDeque::new();
        // The current file was deleted, so all remaining files are newer.
        let mut found = held.nlink() == 0;
        for file in open_existing(paths) {
            let file = file?;
            if is_same_log(&file.metadata()?, &held) {
                found = true;
                newer.clear();
            } else {
                newer.push_back(file);
            }
        }
        // If it was not found, it was rotated between listing and opening; the next call finds it.
        if !found || newer.is_empty() {
            return Ok(false);
        }
        self.files = newer;
        Ok(true)
    }

    fn convert(&mut self, block: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(block.len());
        self.buffer.extend_from_slice(block);
        let buffer = std::mem::take(&mut self.buffer);
        let mut lines = buffer.split(|b| *b == b'\n');
        let rest = lines.next_back().unwrap_or_default();
        for line in lines {
            self.append_line(line, &mut out);
        }
        // Drop an overlong line, so that a file without newlines does not fill the memory.
        if rest.len() <= LINE_BYTES_MAX {
            self.buffer = rest.to_vec();
        }
        let keep = usize::try_from(self.left)
            .unwrap_or(usize::MAX)
            .min(out.len());
        out.truncate(keep);
        self.left -= keep as u64;
        Bytes::from(out)
    }

    fn append_line(&mut self, line: &[u8], out: &mut Vec<u8>) {
        let Some(parts) = parse(line) else { return };
        if let Some(stream) = &self.options.stream
            && stream.as_bytes() != parts.stream
        {
            return;
        }
        if let Some(since) = self.options.since {
            let time = std::str::from_utf8(parts.time)
                .ok()
                .and_then(|t| t.parse().ok());
            if time.is_none_or(|time: jiff::Timestamp| time < since) {
                return;
            }
        }
        if self.options.timestamps && !self.line_open {
            out.extend_from_slice(parts.time);
            out.push(b' ');
        }
        out.extend_from_slice(parts.text);
        self.line_open = parts.partial;
        if !parts.partial {
            out.push(b'\n');
        }
    }
}

/// Opens those of `paths` that still exist.
fn open_existing(paths: Vec<PathBuf>) -> impl Iterator<Item = io::Result<File>> {
    paths.into_iter().filter_map(|path| match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => Some(opened),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::format_collect)]
    use super::super::writer::{LogWriter, Stream as Output};
    use super::*;
    use futures::StreamExt;

    async fn text(path: PathBuf, options: LogOptions) -> String {
        let chunks: Vec<_> = read(path, options, std::future::pending()).collect().await;
        let bytes: Vec<u8> = chunks
            .into_iter()
            .flat_map(|c| c.unwrap().to_vec())
            .collect();
        String::from_utf8(bytes).unwrap()
    }

    fn written(directory: &std::path::Path, lines: u32, bytes_max: u64) -> (PathBuf, LogWriter) {
        let path = directory.join("0.log");
        let mut log = LogWriter::open(&path, bytes_max, 100).unwrap();
        for number in 0..lines {
            log.write(Output::Stdout, format!("line {number}\n").as_bytes());
        }
        (path, log)
    }

    #[tokio::test]
    async fn rotated_files_are_read_in_order_and_tailed() {
        let directory = tempfile::tempdir().unwrap();
        let (path, _log) = written(directory.path(), 100, 500);
        let all = text(path.clone(), LogOptions::default()).await;
        let expected: String = (0..100).map(|n| format!("line {n}\n")).collect();
        assert_eq!(all, expected);
        for count in [0, 1, 3, 50, 100, 1000] {
            let options = LogOptions {
                tail_lines: Some(count),
                ..LogOptions::default()
            };
            let first = 100u64.saturating_sub(count);
            let expected: String = (first..100).map(|n| format!("line {n}\n")).collect();
            assert_eq!(text(path.clone(), options).await, expected, "tail {count}");
        }
        let options = LogOptions {
            limit_bytes: Some(9),
            ..LogOptions::default()
        };
        assert_eq!(text(path, options).await, "line 0\nli");
    }

    #[tokio::test]
    async fn following_crosses_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        follow_across_rotations(directory.path()).await;
    }

    #[tokio::test]
    async fn following_a_log_in_memory_shows_each_line_once() {
        let directory = tempfile::tempdir().unwrap();
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let path = directory.path().join("0.log");
        super::super::memory::create_in_memory(&memory.path().join("0.log"), &path).unwrap();
        follow_across_rotations(directory.path()).await;
    }

    async fn follow_across_rotations(directory: &std::path::Path) {
        let (path, mut log) = written(directory, 3, 500);
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let options = LogOptions {
            follow: true,
            ..LogOptions::default()
        };
        let stream = read(path, options, async {
            let _ = ended.await;
        });
        futures::pin_mut!(stream);
        let mut received = stream.next().await.unwrap().unwrap().to_vec();
        for number in 3..60 {
            log.write(Output::Stdout, format!("line {number}\n").as_bytes());
        }
        drop(end);
        while let Some(chunk) = stream.next().await {
            received.extend_from_slice(&chunk.unwrap());
        }
        let expected: String = (0..60).map(|n| format!("line {n}\n")).collect();
        assert_eq!(String::from_utf8(received).unwrap(), expected);
    }

    fn follower(path: PathBuf) -> Reader {
        let options = LogOptions {
            follow: true,
            ..LogOptions::default()
        };
        Reader::new(path, options)
    }

    /// Reads to the current end.
    fn numbers(reader: &mut Reader) -> Vec<u32> {
        let mut text = Vec::new();
        while let Some(bytes) = reader.step().unwrap() {
            text.extend_from_slice(&bytes);
        }
        let text = String::from_utf8(text).unwrap();
        text.lines()
            .map(|l| l.strip_prefix("line ").unwrap().parse().unwrap())
            .collect()
    }

    #[test]
    fn a_slow_follower_continues_with_the_oldest_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let mut log = LogWriter::open(&path, 500, 3).unwrap();
        log.write(Output::Stdout, b"line 0\n");
        let mut reader = follower(path.clone());
        assert_eq!(numbers(&mut reader), [0]);
        for number in 1..1_000 {
            log.write(Output::Stdout, format!("line {number}\n").as_bytes());
        }
        let received = numbers(&mut reader);
        // First the rest of its file, then from the oldest remaining file on without a gap.
        let gap = received.windows(2).position(|w| w[1] != w[0] + 1).unwrap();
        assert_eq!(received[..=gap], (1..=received[gap]).collect::<Vec<_>>());
        assert_eq!(
            received[gap + 1..],
            (received[gap + 1]..1_000).collect::<Vec<_>>()
        );
        assert_eq!(numbers(&mut reader), [0u32; 0]);
    }

    #[test]
    fn lines_written_right_before_a_rotation_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        let mut log = LogWriter::open(&path, 500, 100).unwrap();
        log.write(Output::Stdout, b"line 0\n");
        let mut reader = follower(path);
        let held = reader.step().unwrap().unwrap();
        assert_eq!(held, "line 0\n");
        // The reader is at the end; now the file grows and is rotated before the next read.
        for number in 1..60 {
            log.write(Output::Stdout, format!("line {number}\n").as_bytes());
        }
        assert!(reader.queue_newer_files().unwrap());
        assert_eq!(numbers(&mut reader), (1..60).collect::<Vec<_>>());
    }
}
