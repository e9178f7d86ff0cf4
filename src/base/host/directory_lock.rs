//! Lets only one process use a directory.

use crate::system;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const LOCK_FILE: &str = "lock";

/// Far longer than a child needs from its fork to its exec, even on a busy board.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const UNLOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub struct DirectoryLock(File);

impl DirectoryLock {
    fn acquire(file: File) -> Result<DirectoryLock, TryLockError> {
        file.try_lock().map(|()| DirectoryLock(file))
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough while a forked child shares the descriptor.
        let _ = self.0.unlock();
    }
}

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("{0}: another process uses this directory; stop it or choose another data directory")]
    InUse(PathBuf),
    #[error("{path}")]
    Io { path: PathBuf, source: io::Error },
}

/// Locks the data directory for this process. After a crash, the lock may last a moment longer: see [`wait_until_unlocked`].
pub fn lock_directory(data_dir: &Path) -> Result<DirectoryLock, LockError> {
    let path = data_dir.join(LOCK_FILE);
    let failed = |source| LockError::Io {
        path: path.clone(),
        source,
    };
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(failed)?;

    DirectoryLock::acquire(file).map_err(|error| match error {
        TryLockError::WouldBlock => LockError::InUse(data_dir.to_owned()),
        TryLockError::Error(error) => failed(error),
    })
}

/// Locks a directory that others copy or serve, and so leaves no file in it.
pub fn lock_in_place(directory: &Path) -> Result<DirectoryLock, TryLockError> {
    DirectoryLock::acquire(system::open_for_lock(directory)?)
}

/// Waits a few seconds at most while another process has the lock. A child shares its parent's locks until it executes
/// its program, so those of a crashed node can outlive it.
///
/// It creates nothing, and leaves all errors to [`lock_directory`].
pub fn wait_until_unlocked(data_dir: &Path) {
    let is_locked = || {
        File::open(data_dir.join(LOCK_FILE))
            .is_ok_and(|file| matches!(DirectoryLock::acquire(file), Err(TryLockError::WouldBlock)))
    };
    if !is_locked() {
        return;
    }

    tracing::info!("waiting for another process to unlock the data directory");
    let started = Instant::now();
    while is_locked() && started.elapsed() < UNLOCK_TIMEOUT {
        std::thread::sleep(UNLOCK_POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_in_place_excludes_others_and_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let first = lock_in_place(directory.path()).unwrap();
        let second = lock_in_place(directory.path());
        assert!(
            matches!(second, Err(TryLockError::WouldBlock)),
            "{second:?}"
        );

        drop(first);
        drop(lock_in_place(directory.path()).unwrap());
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
