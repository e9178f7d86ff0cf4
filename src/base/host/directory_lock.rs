//! Lets only one process use a data directory.

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const LOCK_FILE: &str = "lock";

/// Far longer than a child needs from its fork to its exec, even on a busy board.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(5);
const UNLOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub type DirectoryLock = Flock<File>;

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

    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
        Errno::EWOULDBLOCK => LockError::InUse(data_dir.to_owned()),
        errno => failed(errno.into()),
    })
}

/// Waits a few seconds at most while another process has the lock. A child shares its parent's locks until it executes
/// its program, so those of a crashed node can outlive it.
///
/// It creates nothing, and leaves all errors to [`lock_directory`].
pub fn wait_until_unlocked(data_dir: &Path) {
    let is_locked = || {
        File::open(data_dir.join(LOCK_FILE)).is_ok_and(|file| {
            let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock);
            matches!(lock, Err((_, Errno::EWOULDBLOCK)))
        })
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
