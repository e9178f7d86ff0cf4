//! sled on a disk that refuses its writes.

use super::StdDisk;
use super::digest_engine::{DigestEngine, Trust};
use super::engine::{Batch, Engine, EngineError};
use std::path::Path;
use std::process::Command;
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

/// Rows of 100 kB are blobs by themselves. Smaller ones get into a blob when their page is rewritten or split.
#[test]
fn after_a_refused_blob_no_call_and_no_drop_hangs() {
    let fails = |written, bytes| {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        for key in 0..written {
            put(&engine, key, bytes).unwrap();
        }
        engine.flush().unwrap();
        coracle_host::remove_dir_all(dir.path().join("blobs")).unwrap();
        assert!(engine.has_space());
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

#[test]
#[ignore = "needs root"]
fn an_error_of_a_background_write_shows_without_another_call() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    put(&engine, 1, 1).unwrap();
    engine.flush().unwrap();
    let chattr = |mode| {
        let ended = Command::new("chattr")
            .arg(mode)
            .arg(dir.path().join("db"))
            .status();
        assert!(ended.unwrap().success());
    };
    chattr("+i");
    // Whether this sees the error depends on sled's threads.
    let _ = put(&engine, 2, 1);
    let began = Instant::now();
    while engine.failure().is_none() && began.elapsed() < PATIENCE {
        std::thread::yield_now();
    }
    chattr("-i");
    assert!(engine.failure().unwrap().0.contains("not permitted"));
    assert!(engine.flush().is_err());
    assert_eq!(engine.get(&[1]).unwrap().unwrap(), [1][..]);
}
