//! Writes all events of this process to a file, one per line, if the node is configured so.
//!
//! A full file is renamed to `FILE.1`, which replaces the previous one, and a new file begins.

use anyhow::Context;
use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// Size of each of the two files.
const BYTES_MAX: u64 = 4 << 20;
/// Events queued for a slow disk. Further ones are dropped with a warning.
const WAITING_MAX: usize = 256;

static EVENT_SENDER: OnceLock<SyncSender<Box<str>>> = OnceLock::new();

/// Starts to write all events to `path`.
///
/// # Errors
/// The file cannot be written.
pub fn start(path: PathBuf) -> Result<(), anyhow::Error> {
    let failed = || format!("cannot write the audit log {}", path.display());
    let log = Log::open(path.clone(), BYTES_MAX).with_context(failed)?;
    let (sender, events) = sync_channel(WAITING_MAX);
    std::thread::Builder::new()
        .name("audit".to_owned())
        .spawn(move || log.run(&events))?;
    // Called once, when the node starts.
    let _ = EVENT_SENDER.set(sender);
    Ok(())
}

pub(super) fn write(event: &str) {
    if let Some(writer) = EVENT_SENDER.get()
        && writer.try_send(event.into()).is_err()
    {
        tracing::warn!("the audit log's disk is too slow: dropped an event");
    }
}

struct Log {
    path: PathBuf,
    file: File,
    bytes: u64,
    bytes_max: u64,
}

impl Log {
    fn open(path: PathBuf, bytes_max: u64) -> io::Result<Log> {
        let file = open(&path)?;
        Ok(Log {
            bytes: file.metadata()?.len(),
            path,
            file,
            bytes_max,
        })
    }

    fn run(mut self, events: &Receiver<Box<str>>) {
        while let Ok(event) = events.recv() {
            if let Err(error) = self.append(&event) {
                let path = self.path.display();
                tracing::warn!("cannot write an event to the audit log {path}: {error}");
            }
        }
    }

    fn append(&mut self, event: &str) -> io::Result<()> {
        let line = format!("{event}\n");
        if self.bytes > 0 && self.bytes + line.len() as u64 > self.bytes_max {
            std::fs::rename(&self.path, rotated_path(&self.path))?;
            self.file = open(&self.path)?;
            self.bytes = 0;
        }
        self.file.write_all(line.as_bytes())?;
        self.bytes += line.len() as u64;
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600).open(path)
}

fn rotated_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".1");
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_files_are_rotated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        let read = |path: &Path| std::fs::read_to_string(path).unwrap();
        for (event, now, older) in [
            ("one", "one\n", None),
            ("two", "one\ntwo\n", None),
            ("three", "three\n", Some("one\ntwo\n")),
            (
                "longer than it may be",
                "longer than it may be\n",
                Some("three\n"),
            ),
        ] {
            // Also after a restart.
            let mut log = Log::open(path.clone(), 10).unwrap();
            log.append(event).unwrap();
            assert_eq!(read(&path), now);
            let older = older.map(str::to_owned);
            assert_eq!(std::fs::read_to_string(rotated_path(&path)).ok(), older);
        }
        assert!(Log::open(directory.path().to_owned(), 10).is_err());
    }
}
