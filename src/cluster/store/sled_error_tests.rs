//! sled on a disk that refuses its writes.

use super::StdDisk;
use super::database::{Database, Layout};
use super::digest_engine::{DigestEngine, Trust};
use super::engine::{Batch, Engine, EngineError};
use std::fs;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_mins(1);

fn open(dir: &Path) -> DigestEngine {
    DigestEngine::open(&StdDisk, dir, 1 << 20, Trust::Never).unwrap()
}

fn put(engine: &dyn Engine, key: u8, bytes: usize) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    batch.put(vec![key], vec![key; bytes]);
    engine.write(batch)
}

fn must_end(test: impl FnOnce() + Send + 'static) {
    let (done, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        test();
        done.send(()).unwrap();
    });
    ended.recv_timeout(PATIENCE).unwrap();
}

/// In the layout of format 3, rows of 100 kB are blobs by themselves. Smaller ones get into a blob when their page is
/// rewritten or split.
#[test]
fn after_a_refused_blob_no_call_and_no_drop_hangs() {
    let fails = |written, bytes| {
        let dir = tempfile::tempdir().unwrap();
        drop(Database::open(dir.path(), 1 << 20, Layout::Pages).unwrap());
        let engine = open(dir.path());
        for key in 0..written {
            put(&engine, key, bytes).unwrap();
        }
        engine.flush().unwrap();
        coracle_host::remove_dir_all(dir.path().join("blobs")).unwrap();
        assert!(engine.has_space(0));
        let has_failed = put(&engine, written, bytes).is_err();
        assert!(engine.flush().is_err());
        assert_eq!(
            engine.range(&[], &[0xff]).any(|row| row.is_err()),
            has_failed
        );
        has_failed
    };
    for (bytes, rows) in [(100_000, 1), (10_000, 18)] {
        must_end(move || assert_ne!((0..rows).filter(|row| fails(*row, bytes)).count(), 0));
    }
}

/// Replaces this process's descriptors of a file by read-only ones.
fn refuse_writes(path: &Path) {
    let path = path.canonicalize().unwrap();
    let read_only = fs::File::open(&path).unwrap();
    for entry in fs::read_dir("/proc/self/fd").unwrap() {
        let entry = entry.unwrap();
        // Other tests close their descriptors meanwhile.
        if entry.path().read_link().is_ok_and(|target| target == path) {
            let descriptor = entry.file_name().to_str().unwrap().parse().unwrap();
            // Not nix's `dup2`, which needs to own the target.
            // SAFETY: the descriptor stays open, and its owner still closes it once.
            #[expect(unsafe_code)]
            let result = unsafe { libc::dup2(read_only.as_raw_fd(), descriptor) };
            nix::errno::Errno::result(result).unwrap();
        }
    }
}

#[test]
fn an_error_of_a_background_write_shows_without_another_call() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put(&engine, 1, 1).unwrap();
    engine.flush().unwrap();
    refuse_writes(&dir.path().join("db"));
    // Whether this sees the error depends on sled's threads.
    let _ = put(&engine, 2, 1);
    let began = Instant::now();
    while engine.failure().is_none() && began.elapsed() < PATIENCE {
        std::thread::yield_now();
    }
    assert!(engine.failure().unwrap().0.contains("Bad file descriptor"));
    assert!(engine.flush().is_err());
    assert_eq!(engine.get(&[1]).unwrap().unwrap(), [1][..]);
}
