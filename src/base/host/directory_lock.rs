//! Lets only one process use a data directory.

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

pub const LOCK_FILE: &str = "lock";

pub type DirectoryLock = Flock<File>;

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("{0}: another process uses this directory; stop it or choose another data directory")]
    InUse(PathBuf),
    #[error("{path}")]
    Io { path: PathBuf, source: io::Error },
}

/// Locks the data directory for this process. The lock ends with the process in any case.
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
