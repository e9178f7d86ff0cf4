//! The file system interface of the log, snapshots and the storage engine.
//!
//! Everything that must survive a power cut uses this trait, so that a simulated disk can lose or tear unsynced data,
//! run full, or stall. As in POSIX, [`DiskFile::sync_data`] makes a file's contents durable, and [`Disk::sync_dir`] its
//! name.

use super::engine::{Engine, EngineError};
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

/// A file system.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates `dir` and missing parents, and syncs their names.
    fn make_dir(&self, dir: &Path) -> io::Result<()>;

    /// The paths in `dir`, unordered.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;

    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Creates an empty file, replacing an existing one.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Creates an empty file for an incoming stream.
    fn receive(&self, path: &Path) -> io::Result<Box<dyn IncomingFile>>;

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Free space for files in `dir`; none if no file can be created.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;

    /// Locks `path` for this process until the result is dropped; `WouldBlock` while another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;

    /// Opens or creates the storage engine in `dir`.
    fn engine(&self, dir: &Path, cache_bytes: u64) -> Result<Arc<dyn Engine>, EngineError>;

    /// Durably moves the closed engine in `dir`, if there is one, to `aside`. An earlier one there is removed.
    fn set_engine_aside(&self, dir: &Path, aside: &Path) -> Result<(), EngineError>;

    /// Where to run blocking work on this disk.
    fn pool(&self) -> DiskPool {
        DiskPool::Threads
    }
}

/// An open file. It has no cursor: offsets are explicit.
#[allow(clippy::len_without_is_empty)] // a length on a disk, which may fail
pub trait DiskFile: Debug + Send + Sync {
    fn len(&self) -> io::Result<u64>;

    /// Reads some bytes at `offset`; 0: end of file.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    fn set_len(&self, length: u64) -> io::Result<()>;

    /// Preallocates `bytes` after the end of the file without changing its length. [`DiskFile::set_len`] releases them.
    /// Does nothing if the file system does not support it.
    fn reserve(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Makes the contents and the necessary length durable (fdatasync(2)).
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the contents and all metadata except the name durable (fsync(2)).
    fn sync_all(&self) -> io::Result<()>;

    /// Makes the next reads reach the disk.
    fn drop_cached_pages(&self) {}

    /// Fills `into`, or returns `UnexpectedEof`.
    fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while let Some(rest @ [_, ..]) = into.get_mut(done..) {
            match self.read_at(rest, offset + done as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => done += read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

/// A file for an incoming stream. Once flushed, [`Disk::open`] returns the complete file.
pub trait IncomingFile: AsyncRead + AsyncWrite + AsyncSeek + Debug + Send + Sync + Unpin {}

/// A lock on a path, held until dropped.
pub trait Lock: Debug + Send + Sync {}

/// Where to run blocking work on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskPool {
    /// On a pool of blocking threads.
    Threads,
    /// Immediately in the calling task, with these delays around it, for a disk with simulated time.
    Here { before: Duration, after: Duration },
}

/// Runs `work`, which waits for `disk`, without blocking asynchronous tasks.
pub async fn blocking<T: Send + 'static>(
    disk: &dyn Disk,
    work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T, EngineError> {
    match disk.pool() {
        DiskPool::Threads => coracle_containment::spawn_reserved(work)
            .await
            .unwrap_or_else(|e| Err(EngineError(format!("the disk task failed: {e}")))),
        DiskPool::Here { before, after } => {
            tokio::time::sleep(before).await;
            let done = work();
            tokio::time::sleep(after).await;
            done
        }
    }
}

/// Reads a file from start to end.
#[derive(Debug)]
pub struct Reader {
    file: Box<dyn DiskFile>,
    offset: u64,
}

impl Reader {
    pub fn new(file: Box<dyn DiskFile>) -> Reader {
        Reader { file, offset: 0 }
    }
}

impl io::Read for Reader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(into, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}
